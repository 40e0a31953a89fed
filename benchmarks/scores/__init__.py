"""Whether scores are right and what they cost: against retraining, for wrong labels, for single predictions."""

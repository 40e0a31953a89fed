"""Measure the quality and cost of scores: against retraining, for wrong labels, for single predictions."""

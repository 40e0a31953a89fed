"""Score the training samples of a run, and audit the scores. The formulas of the methods are in `attribution`, and
pruning is in `pruning`."""

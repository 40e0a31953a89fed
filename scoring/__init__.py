"""Score the training samples of a run, audit the scores, and explain predictions. The formulas of the methods are in
`attribution`, and pruning is in `pruning`."""

"""Train, finish and score the run of a team. Owners that are all in one process use the same functions."""

"""Score the training samples of a run, audit the scores, and explain predictions. The formulas of the methods are in
`attribution`, and pruning is in `training.stage2`.

    stage1.py        the run that is scored: it is trained or opened, and its samples get scores
    recorded_run.py  its states and derivatives, by replay
    audit.py         compare scores with real retraining (retrain.py)
    reliability.py   whether scores will predict retraining, before any are computed
    explain.py       the samples behind single predictions
    edges.py         the edges of the graph that helped

``main_pruned.py`` calls them in this order.
"""

"""What training samples did to the models of a run, and what is done with that: pruning, audits, explanations. The
formulas of the methods are in `attribution`.

    stage1.py        the run that is scored: it is trained or opened, and its samples get scores
    recorded_run.py  its states and derivatives, by replay
    prune.py         train again without the lowest scores, and compare
    audit.py         compare scores with real retraining (retrain.py)
    reliability.py   whether scores will predict retraining, before any are computed
    explain.py       the samples behind single predictions
    edges.py         the edges of the graph that helped
    across_seeds.py  summaries of several seeds

``decentralized/main_pruned.py`` calls them in this order.
"""

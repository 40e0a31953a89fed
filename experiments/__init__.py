"""Compare prunings over several settings, methods, shares and seeds.

    pruning_grid.py   plan and run an experiment
    cell_prunings.py  all prunings of one of its runs
    reused_runs.py    where such a run already is
"""

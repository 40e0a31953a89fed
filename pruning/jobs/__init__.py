"""Do what the pruning script or a program asks of a run.

    seed_loop.py     each seed of the script; publishing.py: print and draw its result
    prune.py         a program's pruning
    cleaned_run.py   --wrong_labels; correcting.py: its command
    dropped_workers.py   --drop_workers
    inspections.py   audits and explanations; scoring_only.py: scores without a stage 2
"""

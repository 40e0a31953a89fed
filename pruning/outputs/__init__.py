"""Write the files and the lines that a user gets of a stage 2.

    training_plan.py    the line that announces the trainings
    stage2_results.py   the files, for all commands and for Python
    score_table.py      scores.csv
    worker_table.py     workers.csv
    removal_reasons.py  cleaned.csv, with the reason why a sample went; row_changes.py: the reasons of earlier stages
    across_seeds.py     the summary of several seeds
"""

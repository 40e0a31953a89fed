"""Put a run's samples into a table, and let a selection of rules/ choose those that a stage 2 keeps.

    kept_samples.py     the steps from a method's scores to the kept ids
    sample_table.py     the table, and what else a selection gets of a run
    learned_samples.py  its columns from the learning record
    stored_harm.py      the test of harm (attribution/harm.py) on a simulated run
    short_trainings.py  the trainings of --selection grow
    stored_tables.py    the table of each pruning, for scores.csv
    ties.py             how much of a selection equal scores leave open
    lone_samples.py     a second sample for a worker, where BatchNorm needs it
    ratio_choice.py     --choose_ratio: which share
"""

"""The selections, which turn scores into kept samples.

    triage.py            the default for classifiers; harm.py: its test of which samples harm
    cover.py             --selection cover
    balanced_removal.py  --selection influence
    growth.py            --selection grow; additions.py: which samples a worker adds
    score_strata.py      --selection ccs
    own_selection.py     a user's function
    ties.py              how much of a selection equal scores leave open
"""

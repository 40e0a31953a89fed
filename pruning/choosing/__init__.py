"""Choose the samples that a stage 2 keeps.

    kept_samples.py  by a method's scores and a selection
    selections.py    which selection applies
    ratio_choice.py  --choose_ratio: which share
"""

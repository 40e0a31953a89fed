"""Train a finished run again on fewer or better samples (stage 2), and measure what that was worth.

The way from the scores to the verdict:

    choosing/      choose the samples, by a selection of rules/
    retraining.py  train a stage 2 and its controls, and compare them; stage2/ has the plan and the steps
    outputs/       write the user's files

jobs/ and the folder experiments/ take this way for the commands and for Python.

To follow one sample from its score to its removal, read:

    utils/influence.py          its score
    choosing/kept_samples.py    select_kept_samples, which calls the next three
    choosing/sample_table.py    its row of the table
    rules/triage.py             its place in the order
    rules/request.py            where a share cuts that order
"""

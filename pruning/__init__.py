"""Train a finished run again on fewer or better samples (stage 2), and measure what that was worth.

    prune.py             prune by scores: one method, or a sweep of methods and shares
    selections.py        which selection applies; rules/ has the selections; legacy.py: former defaults
    kept_samples.py      which samples it keeps of a run
    distillation.py      --distill: the probabilities of stage 1 for the kept samples
    ratio_choice.py      how many are kept, where held-out samples choose it
    small_share.py       the further share that the command shows on the digits
    cleaned_run.py       without the wrong labels, or with the suggested ones
    stage2_run.py        the folder, the settings and the training of a stage 2
    stage_comparison.py  stage 2 against stage 1 and its controls; losing_groups.py: classes and workers that lost
    score_table.py       scores.csv
    across_seeds.py      summaries of several seeds; experiment/ compares several settings and methods

inspections.py, pruning_figures.py and scoring_only.py are further parts of the pruning script. former_functions.py
serves released programs.
"""

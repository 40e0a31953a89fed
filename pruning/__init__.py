"""Train a finished run again on fewer or better samples (stage 2), and measure what that was worth.

The way from the scores to the verdict:

    kept_samples.py    choose the samples, by a selection of rules/; selections.py: which one applies
    retraining.py      train a stage 2 and its controls, and compare them; stage2/ has the steps
    stage2_results.py  write the user's files, for all commands and for Python
    publishing.py      print and draw the result; score_table.py: scores.csv; across_seeds.py: over several seeds
    judge_advice.py    the commands that train a better judge's network, and that predict
    training_plan.py   the line that announces the trainings
    removal_reasons.py cleaned.csv, with the reason why a sample went; row_changes.py: the reasons of earlier stages

Those that ask for a stage 2, beside the pruning script:

    prune.py           a program's pruning, and a sweep of methods and shares
    cleaned_run.py     --wrong_labels; correcting.py: its command; refitted_models.py: its models with checked labels
    small_share.py     the further share that the script shows on the digits
    experiment/        several settings and methods

seed_loop.py, ratio_choice.py, inspections.py and scoring_only.py are further jobs of the script. legacy.py serves older
formats, and former_functions.py and former_results.py released programs.
"""

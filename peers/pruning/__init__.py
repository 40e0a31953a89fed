"""The steps by which real owners prune together. peers/owner_pruning.py takes them in this order:

- pruning_request.py: agree on the method and the share
- validation_folds.py: choose whose validation samples count, and divide them into folds
- team_judge.py: with --check_with, judge the own labels by the masked sums of a pretrained network's features
- team_influence.py: IF and the test of harm, from masked sums
- own_choice.py: select among the own samples; own_labels.py: the same by --wrong_labels, and the files of a check
- harmful_owners.py: say whose data harm the others
- pruned_training.py: train stage 2 and its controls, by the plan that a simulation has too
- team_verdict.py: compare the models on all test samples
- stored_prunings.py: their figures, and their part of the report
"""

"""The steps by which real owners prune together. peers/owner_pruning.py takes them in this order:

- pruning_request.py: agree on the method and the share
- validation_folds.py: choose whose validation samples judge, and divide them into folds
- team_influence.py: IF and the test of harm, from masked sums
- own_choice.py: select among the own samples
- pruned_training.py: train stage 2 and its control
- team_verdict.py: compare the three models on all test samples
- own_loss_figure.py: draw their losses
"""

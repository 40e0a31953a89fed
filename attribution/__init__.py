"""Data attribution: what every training sample did to the trained models. A new scoring method belongs here.

Start with ``method.py``, which has the interface and an example, and ``trajectory.py``, what a method sees of a run.

IF, DICE and Delete are in utils/influence.py.

    cascade.py      the exact derivative of the whole run, for samples and for edges of the graph
    dice.py         DICE for pairs of workers
    if_variants.py  the special cases of IF
    adjoint.py      one step of a run backwards, for cascade and DICE
    kfac.py         the influence function through all layers of any module, with layer_gradients.py
    kronecker.py    its curvature, with column_moments.py
    own_scores.py   what a user's method returns, as a score for each sample
    harm.py         the test of which samples harm the validation set, on arrays
    worker_harm.py  the verdict on which workers harm the others, on sums
    disputes.py     owners who share one mistake; worker_advice.py: the profile of each worker, and what to do
"""

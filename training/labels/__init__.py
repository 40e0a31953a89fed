"""Find the wrong labels of a finished run by what its models say of each sample.

    model_outputs.py    the outputs for all labelled samples, at several states of the training
    memorization.py     the same without what a training sample has taught the models about itself
    ridge_twins.py      the same for a ridge regression, without a sample and its copies
    label_noise.py      classes and findings: how often labels are wrong, and which ones (with calibration.py)
    misfiled_batches.py classes: many samples of one class with the label of one other
    equal_samples.py    equal samples with different labels
    value_outliers.py   values: which ones are far from the prediction
    label_check.py      the ranking of a run; label_listing.py has it as a table and in words
    label_results.py    the files that hold the ranking

Only the first of these steps reads inputs, and an owner needs its own samples and the models for it. The others fit a
few numbers by sums over samples. docs/manual/label-check.md describes the method.
"""

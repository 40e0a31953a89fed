"""Find the wrong labels of a finished run by what its models say of each sample.

    sample_record.py        begin here: the record of what is wrong with each sample, and the rules that decide
    label_check.py          which rule judges a run
    record_store.py         the record's loader and cache
    checked_run.py          the samples of a run, and its models at a few moments of the training
    model_outputs.py        the outputs of these models for all labelled samples
    memorization.py         the same without what a training sample has taught the models about itself
    ridge_twins.py          the same for a ridge regression, without a sample and its copies
    related_samples.py      further samples that it leaves out together; similar_images.py: the frames of a scene
    label_noise.py          classes and multi-label targets: how often labels are wrong, and which ones
    one_fit.py              classes after a short training on photographs: the same by one cheap fit
    calibration.py          the probabilities of the true classes, from the outputs
    misfiled_batches.py     classes: many samples of one class with the label of one other
    equal_samples.py        equal samples with different labels
    value_outliers.py       regression: which targets are far from the prediction
    checked_samples.py      what any check does with --checked_labels
    label_listing.py        the record as a table and in words
    earlier_corrections.py  the corrections that a second review must keep
    label_results.py        the files that hold the ranking; review_images.py: their pictures
    returned/               cleaned.csv and to_check.csv
    pruning_doubts.py       what selections derive from the record
    margins.py              the mean margin of each sample, for --selection ccs

Only model_outputs.py reads inputs, for which an owner needs its own samples and the models. The
others fit a few numbers by sums over samples. docs/manual/wrong-labels.md describes the method.
"""

"""Find the wrong labels of a finished run by what its models say of each sample.

Only the first step (model_outputs.py) reads inputs, and an owner needs its own samples and the models for it. The
others fit a few numbers by sums over samples. docs/manual/wrong-labels.md describes the method.
"""

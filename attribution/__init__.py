"""Data attribution: what every training sample did to the trained models. A new scoring method belongs here.

Start with ``method.py``, which has the interface and an example, and ``trajectory.py``, what a method sees of a run.

    cascade.py     the exact derivative of the whole run, for samples and for edges of the graph
    dice.py        the effect within r hops, for samples and for pairs of workers
    tracin.py      products of gradients at checkpoints (``delete``)
    last_layer.py  influence functions on the last layer (``if``)
    adjoint.py     one step of a run backwards, for cascade and dice
"""

from decentralized.attribution.method import Method, Options, load_method, score, score_samples  # noqa: F401

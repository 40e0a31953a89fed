"""Judge cheap labels by a last layer that is refitted to the checked ones (``--checked_labels``).

    checked_correction.py   refit the last layer and weigh it against the cheap label, on arrays
    checked_judgement.py    the same for a run; layer_inputs.py reads and replaces its last layer
    further_evidence.py     which of its changes are made, where the checked samples lack cheap labels
    checked_draw.py         whether the checked samples are a random draw, and which images resemble none of them
    picked_checks.py        whether a person has picked them, so that nothing may be learned from them
    refitted_models.py      the refitted models of both stages
"""

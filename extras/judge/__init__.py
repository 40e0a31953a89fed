"""``--check_with``: a frozen pretrained network judges the labels of a run."""

"""The `Job`, a run that is ready to be trained, and what it holds: the split of the data, frozen features and its
identity. All other folders of `training` use it."""

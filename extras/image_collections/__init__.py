"""Particular collections of images, and the parts of the commands `data.index` and `data.resize`."""

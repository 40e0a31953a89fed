"""Data that a program passes as objects: an adapter for each kind, in front of the readers that files use."""

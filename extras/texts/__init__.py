"""Texts: their files and tokens, the transformers and the defaults."""

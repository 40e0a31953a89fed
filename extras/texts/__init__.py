"""Texts: their files and tokens, the transformers, the language task and the defaults."""

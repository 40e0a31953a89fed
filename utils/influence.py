"""The code is in attribution/__init__.py."""

from decentralized.attribution import Method, Options, score  # noqa: F401

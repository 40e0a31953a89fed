"""The code is in utils/config/: the flags in a file for each subject, and Config in its __init__.py."""

from decentralized.utils.config import Config  # noqa: F401

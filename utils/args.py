"""The code is in utils/config/training_flags.py."""

from decentralized.utils.config.training_flags import Config  # noqa: F401

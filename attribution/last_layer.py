"""The released names of ``if``, whose code is in utils/influence.py."""

from decentralized.former_names import forward_names
from decentralized.utils.influence import IF

METHOD = IF
forward_names(__name__)

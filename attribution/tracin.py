"""The released names of ``delete``, whose code is in utils/influence.py."""

from decentralized.utils.influence import DELETE

METHOD = DELETE
score_by_tracin = DELETE.score

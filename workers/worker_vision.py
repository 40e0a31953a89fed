"""The code is in workers/fleet.py."""

from decentralized.workers.fleet import Fleet  # noqa: F401

"""The order that an agent gives a real run: ``main.py --protocol chained --chain_order policy --policy FILE``.

What the agent saw (the model's figures before every hop) and where it sent the model are decisions of the run:
checkpoints keep both, so that resuming goes on as if nothing had happened, and replay and influence methods read where
the model went.
"""

from __future__ import annotations

from pathlib import Path

from decentralized.homogeneous.agent import Agent, load_agent
from decentralized.homogeneous.world import Walking, World
from decentralized.training.core.prepared_job import Job
from decentralized.utils.errors import UsageError
from decentralized.workers.parallel import distributed
from decentralized.workers.worker_vision import Fleet


class Seen(dict):
    """What the walk of the run measured after each number of hops; its nodes are always those of the run."""

    def __init__(self, measured: list[list[float]]):
        super().__init__()
        self.measured = measured

    def get(self, walk: tuple[int, ...], default: object = None) -> tuple[float, ...]:
        """``walk``: a seed, and the nodes."""
        return tuple(self.measured[len(walk) - 1])


class AgentsOrder:
    """``--chain_order policy``: the nodes that the agent of ``--policy`` chooses."""

    def __call__(self, job: Job, hop: int) -> int:
        """Where the model went at this hop."""
        return job.decisions["visits"][hop]

    def decide(self, fleet: Fleet, job: Job, hop: int) -> None:
        """Ask the agent, unless it was asked."""
        visits, seen = job.decisions.setdefault("visits", []), job.decisions.setdefault("seen", [])
        if hop < len(visits):
            return
        agent, walking = job.once("the agent of the walk", lambda: _begin(job))
        if hop == len(seen):
            seen.append(list(walking.walks.figures_of(fleet)))
        walking.known = Seen(seen)
        if walking.seeds != [job.config.seed] or len(walking.nodes[0]) > hop:
            walking.start([0], [job.config.seed])
        for node in visits[len(walking.nodes[0]) :]:
            walking.go([0], [node])
        visits.extend(agent(walking, [0]))

    def check(self, job: Job) -> None:
        """Raises :class:`UsageError` where the agent is none, or knows other nodes."""
        job.once("the agent of the walk", lambda: _begin(job))


ORDER = AgentsOrder()


def _begin(job: Job) -> tuple[Agent, Walking]:
    if distributed.world() > 1:
        raise UsageError("--chain_order policy needs a run in one process: remove torchrun.")
    agent = load_agent(Path(job.config.policy))
    if not isinstance(agent, Agent):
        raise UsageError(
            f"--policy {job.config.policy}: an agent trained with --paper works only with python -m homogeneous "
            "--paper."
        )
    walking = World(job, agent.rules).walks(1)
    walking.seeds = [None]  # not begun
    return agent, walking

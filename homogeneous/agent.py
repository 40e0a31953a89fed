"""The agent: a DQN (Mnih et al. 2015; Stable-Baselines3) that looks at a walk and names the next node.

Kept as safetensors: the weights of its network, and in the metadata what it can be used for. Nothing is unpickled.

It learns with a target network and three-step returns.

One shared MLP rates all nodes: with one output per node, the agent rarely learned to reach the goal. A resumed agent
learns again from the saved episodes, since a checkpoint would depend on the internals of Stable-Baselines3.

Legend: M walks, N nodes, F features, H hidden units.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn

from decentralized.homogeneous.paper import PaperAgent, read_agent
from decentralized.homogeneous.world import Rules, Walking, World
from decentralized.networks.architectures.states import load_state
from decentralized.storage.formats import FORMAT, check_format
from decentralized.storage.tensor_files import SHARED, read_tensor_file, write_tensor_file
from decentralized.utils.errors import UsageError
from decentralized.utils.files import read_bytes
from decentralized.utils.random import derive_seed

HIDDEN = 64
CLOSED = -1e6  # the value of a node without a link
OF_NODE = 6  # features of a node: position, open, distance, visits, since, change


class Values(nn.Module):
    """What going to each node is worth. One network values all nodes alike, by what is seen of a node, of the model,
    and by a profile that is learned for each node: which classes' losses it is good for.

    ``nodes``: N; ``features``: F of an observation (:mod:`homogeneous.world`).
    """

    def __init__(self, nodes: int, features: int):
        super().__init__()
        self.nodes, self.features = nodes, features
        strata = features - OF_NODE * nodes - 2
        self.profile_NS = nn.Parameter(0.1 * torch.randn(nodes, strata))
        self.network = nn.Sequential(
            nn.Linear(OF_NODE + 2 + 2 * strata, HIDDEN), nn.ReLU(), nn.Linear(HIDDEN, HIDDEN), nn.ReLU(),
            nn.Linear(HIDDEN, 1),
        )  # fmt: skip

    def forward(self, seen_MF: Tensor) -> Tensor:
        """Values [M, N]; a node without a link is worth nothing."""
        M, N = len(seen_MF), self.nodes
        of_node_MN6 = seen_MF[:, : OF_NODE * N].unflatten(1, (OF_NODE, N)).movedim(1, 2)
        loss_M1S, rest_M12 = seen_MF[:, None, OF_NODE * N : -2], seen_MF[:, None, -2:]
        profile_MNS = self.profile_NS.expand(M, -1, -1)
        parts = [of_node_MN6, rest_M12.expand(-1, N, -1), profile_MNS, profile_MNS * loss_M1S]
        values_MN = self.network(torch.cat(parts, 2))[..., 0]
        return values_MN.masked_fill(seen_MF[:, N : 2 * N] < 0.5, CLOSED)


class Agent:
    """A policy (:mod:`homogeneous.policies`): the node of the greatest value. ``rules``: those it has learned under."""

    def __init__(self, values: Values, rules: Rules):
        self.values, self.rules = values, rules

    @torch.no_grad()
    def __call__(self, walking: Walking, walks: Sequence[int]) -> list[int]:
        """The next node of each. Raises :class:`UsageError` in a world of other nodes or observations."""
        if (self.values.nodes, self.values.features) != (walking.N, walking.features):
            raise UsageError(
                f"the agent was trained for {self.values.nodes} workers and {self.values.features} features per "
                f"episode, but this run has {walking.N} and {walking.features}."
            )
        return self.values(torch.from_numpy(walking.observations()[list(walks)])).argmax(1).tolist()

    def save(self, path: Path) -> None:
        """Write it."""
        about = {"format": FORMAT, "nodes": self.values.nodes, "features": self.values.features}
        about["rules"] = self.rules.to_json()
        metadata = {"agent": json.dumps(about, sort_keys=True)}
        write_tensor_file(path, self.values.state_dict(), metadata, SHARED)


def load_agent(path: Path) -> Agent | PaperAgent:
    """Read one back. Raises :class:`UsageError` where the file is none."""
    read_bytes(path, "--policy")  # refuses what is no file: opening a pipe would wait for ever
    try:
        tensors, metadata = read_tensor_file(path)
        if "paper_agent" in metadata:
            about = json.loads(metadata["paper_agent"])
            check_format(path, about)
            return read_agent(about, tensors)
        about = json.loads(metadata["agent"])
        check_format(path, about)
        values = Values(int(about["nodes"]), int(about["features"]))
        load_state(values, tensors)
        rules = Rules.from_json(about["rules"])
    except (OSError, KeyError, TypeError, ValueError, RuntimeError) as error:
        raise UsageError(f"{path} is not a valid agent ({str(error).splitlines()[0]}).") from error
    return Agent(values, rules)


def learn(
    world: World, episodes: int, side_by_side: int, seed: int, known: Sequence[dict[str, Any]],
    told: Callable[[dict[str, Any]], object],
) -> Agent:
    """A DQN learns from so many walks. ``told``: gets each walk that has ended. ``known``: what an earlier call was
    told: the agent learns anew, and makes the same walks, whose models need not be trained again."""
    from stable_baselines3 import DQN
    from stable_baselines3.common.callbacks import BaseCallback
    from stable_baselines3.dqn.policies import DQNPolicy, QNetwork

    from decentralized.homogeneous.environment import GAMMA, WalkVecEnv

    N = world.num_nodes

    class OpenPolicy(DQNPolicy):
        def make_q_net(self) -> QNetwork:
            network = super().make_q_net()
            network.q_net = Values(N, env.walking.features)
            return network

    class OpenDQN(DQN):
        """Explores among the nodes that are open."""

        def predict(self, observation, state=None, episode_start=None, deterministic=False):  # noqa: ANN001, ANN202
            chosen_M = self.policy.predict(observation, state, episode_start, True)[0]
            if deterministic:
                return chosen_M, state
            for m, open_n in enumerate(observation[:, N : 2 * N] > 0.5):
                if self.draw.random() < self.exploration_rate:
                    chosen_M[m] = self.draw.choice(np.flatnonzero(open_n))
            return chosen_M, state

        def _sample_action(self, learning_starts, action_noise=None, n_envs=1):  # noqa: ANN001, ANN202
            early = self.num_timesteps < learning_starts
            rate, self.exploration_rate = self.exploration_rate, 1.0 if early else self.exploration_rate
            chosen_M, _ = self.predict(self._last_obs)
            self.exploration_rate = rate
            return chosen_M, chosen_M

    class Watch(BaseCallback):
        def _on_step(self) -> bool:
            while env.ended and self.told < episodes:
                told({"round": self.told, "exploration": self.model.exploration_rate, **env.ended.pop(0)})
                self.told += 1
            return self.told < episodes

        told = 0

    env = WalkVecEnv(world, min(side_by_side, episodes), derive_seed(seed, "agent's walks"))
    for walk in known:
        env.walking.remember(walk)
    steps = episodes * world.rules.max_hops
    torch.manual_seed(derive_seed(seed, "agent") % 2**63)
    model = OpenDQN(
        OpenPolicy,
        env,
        learning_rate=1e-3,
        buffer_size=50_000,
        learning_starts=5 * world.rules.max_hops,
        batch_size=128,
        gamma=GAMMA,
        n_steps=3,
        train_freq=1,
        gradient_steps=env.num_envs,
        target_update_interval=max(1, 200 // env.num_envs),
        exploration_fraction=0.4,
        exploration_final_eps=0.05,
        replay_buffer_kwargs={"handle_timeout_termination": False},  # an observation tells how many hops are left
        seed=derive_seed(seed, "agent") % 2**31,
        device="cpu",
    )
    model.draw = np.random.default_rng(derive_seed(seed, "exploration"))
    model.learn(steps, callback=Watch(), log_interval=None)
    return Agent(model.q_net.q_net.cpu(), world.rules)

"""Check that all owners mean the same run: the same settings, and a network that gives the same answers.

On a later command the records come from the journal. So each owner also compares its present state with its own
record, and a command that does not fit the run is refused before it sends anything.

Legend: H owners here, B made-up samples, D floats of a row.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import numpy as np
import torch
from torch import Tensor

import decentralized
from decentralized.data.core.batches import Samples
from decentralized.networks.frozen_parts import list_shared_tensors
from decentralized.peers.agreement.own_samples import KINDS
from decentralized.peers.exchange.pools import Disagreement, Pool
from decentralized.peers.upgrade import is_older_team, mention_older_version, restore_reading
from decentralized.training.core.prepared_job import Job
from decentralized.training.core.run_identity import list_changed_settings
from decentralized.utils.args import Config
from decentralized.utils.digest import digest_json
from decentralized.utils.errors import UsageError, show_text

SAME_VERSION = "install the same version of the project"
DIGITS = 12  # of a digest that owners compare
MADE_UP_SAMPLES = 2
SUMS = 8  # that stand for a tensor
# Of the largest sum. A GPU rounds differently, and far more with --amp. Another network differs by about 1.
TOLERANCE = 0.02
TOLERANCE_WITH_AMP = 0.1


@dataclass(frozen=True)
class Settings:
    """Say what an owner takes the run for: its name, the kind of its data, and the flags that are not at their
    defaults."""

    run: str
    version: str
    kind: str
    flags: dict[str, str]


@dataclass(frozen=True)
class Defaults:
    """List the default of each flag that changes results. Two revisions of the project may differ in them."""

    flags: dict[str, str]


@dataclass(frozen=True)
class Network:
    """Describe the network that an owner starts from. None of it depends on the owner's own samples.

    meaning: a digest of its task, of how it reads samples, and of the names and shapes of its trained tensors
    published: a digest of its published weights
    sums: a few weighted sums each of its weights, and of its answers to made-up inputs
    """

    meaning: str
    published: str
    torch_version: str
    sums: dict[str, list[float]]


# ---- settings -------------------------------------------------------------------------------------------------------


def list_shared_flags(flags: Mapping[str, Any]) -> dict[str, str]:
    """Return flags as the owners compare them. Which labels an owner has checked is its own affair."""
    return {name: str(value) for name, value in flags.items() if name != "checked_labels"}


def compare_settings(config: Config, pool: Pool) -> None:
    """Raise Disagreement unless all owners have the same version, kind of data and flags."""
    flags = list_shared_flags(list_changed_settings(config))
    own_settings = Settings(pool.run, decentralized.__version__, KINDS[config.dataset_name], flags)
    settings = pool.share([own_settings] * len(pool.here))
    runs = {k: record.run[:8] for k, record in settings.items()}  # with other names masks would not cancel
    pool.require_equal(runs, "the run, since one has begun in a new folder", "let all repeat their command")
    if not is_older_team(pool.team_format):  # whose messages may be from before an upgrade; links compare versions too
        pool.require_equal({k: record.version for k, record in settings.items()}, "the version", SAME_VERSION)
    pool.require_equal({k: record.kind for k, record in settings.items()}, "the kind of data", "check --dataset_path")

    own_defaults = list_shared_flags(Config().changing_results())
    defaults = pool.share([Defaults(own_defaults)] * len(pool.here))
    values = {k: defaults[k].flags | settings[k].flags for k in settings}
    changed_names = {name for record in settings.values() for name in record.flags}
    common_names = set.intersection(*(set(record.flags) for record in defaults.values()))
    for name in sorted(changed_names | common_names):
        owner_values = {k: values[k].get(name, "the default") for k in settings}
        pool.require_equal(owner_values, f"--{show_text(name)}", SAME_VERSION)
    check_flags_are_kept(values[pool.here[0]], own_defaults | flags)


def check_flags_are_kept(agreed_flags: Mapping[str, str], present_flags: Mapping[str, str]) -> None:
    """Raise UsageError where a flag has another value than when the owners agreed, as after an upgrade."""
    for name, agreed in agreed_flags.items():
        if present_flags.get(name, agreed) != agreed:
            raise UsageError(
                f"--{name} is {present_flags[name]} now, but was {agreed} when the owners agreed: install the version "
                "of the project that the run began with."
            )


# ---- the network ----------------------------------------------------------------------------------------------------


def compare_networks(job: Job, pool: Pool) -> None:
    """Raise Disagreement unless all owners start from the same network, and UsageError where this owner's network has
    changed since they agreed."""
    present = describe_network(job, pool.team_format)
    networks = pool.share([present] * len(pool.here))
    tolerance = TOLERANCE_WITH_AMP if job.config.amp else TOLERANCE
    check_network_is_kept(job, networks[pool.here[0]], present, tolerance, pool.team_format)

    published = {k: network.published for k, network in networks.items()}
    pool.require_equal(published, "the published weights", "download them again")
    pool.require_equal({k: network.meaning for k, network in networks.items()}, "the network", SAME_VERSION)
    first, *others = networks
    for k in others:
        if part := find_difference(networks[first], networks[k], tolerance):
            raise Disagreement(
                f"the starting networks of {pool.names[first]} (PyTorch {show_text(networks[first].torch_version)}) "
                f"and {pool.names[k]} (PyTorch {show_text(networks[k].torch_version)}) differ in their {part}: use the "
                "same versions of PyTorch, of the network's library and of the files that it imports, or give the team "
                "--weights."
            )


def check_network_is_kept(job: Job, agreed: Network, present: Network, tolerance: float, team_format: int) -> None:
    """Raise UsageError where an owner's network is no longer the one that the owners agreed on."""
    if agreed.published != present.published:
        raise UsageError(
            f"the weights of {job.config.model} have changed since the owners agreed: restore that revision."
        )
    if agreed.meaning != present.meaning or find_difference(agreed, present, tolerance):
        raise UsageError(
            f"your starting network has changed since the owners agreed (PyTorch {agreed.torch_version} then, "
            f"{present.torch_version} now): restore the packages and files that the run began with."
            f"{mention_older_version(team_format)}"
        )


def find_difference(network: Network, other: Network, tolerance: float) -> str | None:
    """Return the first part in which two networks differ by more than rounding, or None."""
    for part, sums in network.sums.items():
        other_sums = other.sums.get(part, [])
        if len(sums) != len(other_sums):
            return part
        if np.abs(np.subtract(sums, other_sums)).max() > tolerance * np.abs(sums).max():
            return part
    return None


@torch.no_grad()
def describe_network(job: Job, team_format: int) -> Network:
    """Return what owners compare of their networks. The settings of a library are not among it: they differ between
    versions that compute the same."""
    data = job.dataset
    row_1D = job.initial_ND[:1]
    tensors = [(entry.name, list(entry.shape), entry.channels_last) for entry in job.engine.layout.entries]
    meaning = digest_json([data.task.record(), restore_reading(data.reading, team_format), tensors])

    leaves = [leaf.detach() for leaf in job.engine.leaves(row_1D)]
    vocabulary = data.vocabulary if job.frozen is None else 0
    inputs_1B = make_up_inputs(job.samples, vocabulary)[None].to(row_1D.device)
    sums = {
        "weights": summarize_tensor(row_1D),
        "answers": summarize_tensor(job.engine.outputs(leaves, row_1D, inputs_1B, train=False)),
    }
    if job.frozen is not None:  # a new last layer may start at zero, and would then hide the features
        sums["features"] = summarize_tensor(job.frozen.body(make_up_inputs(job.frozen.samples, data.vocabulary)))
    elif frozen_tensors := [tensor for tensor in list_shared_tensors(job.model).values() if tensor.is_floating_point()]:
        sums["frozen weights"] = np.sum([summarize_tensor(tensor) for tensor in frozen_tensors], axis=0).tolist()
    published = (job.published or {}).get("digest", "")
    return Network(meaning[:DIGITS], published[:DIGITS], str(torch.__version__), sums)


def make_up_inputs(samples: Samples, vocabulary: int) -> Tensor:
    """Return inputs [B, ...] for the network that are the same at every owner, on the CPU. ``vocabulary``: the number
    of tokens, where inputs are texts."""
    real_input, _ = samples.plain(torch.zeros(1, dtype=torch.int64, device=samples.targets_n.device))
    shape = (MADE_UP_SAMPLES, *real_input.shape[1:])
    generator = np.random.RandomState(0)  # NumPy never changes the numbers of this generator
    values = generator.randint(1, vocabulary, shape) if vocabulary else generator.standard_normal(shape)
    return torch.from_numpy(values).to(real_input.dtype)


def summarize_tensor(tensor: Tensor) -> list[float]:
    """Return a few sums of the numbers of a tensor, each with fixed random signs."""
    values = np.nan_to_num(tensor.detach().cpu().double().numpy().ravel(), posinf=0.0, neginf=0.0)
    generator = np.random.RandomState(0)
    signs = 2 * generator.randint(2, size=len(values), dtype=np.int8) - 1
    parts = np.array_split(values * signs, SUMS)
    return [float(part.sum()) for part in parts]

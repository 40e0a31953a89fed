"""A network in stages (``--stages``): where it is cut, whether the run can be, and what its record says.

Legend: S stages, M microbatches.
"""

from __future__ import annotations

import warnings
from typing import Any

from torch import nn

from decentralized.training.core.prepared_job import Execution, in_processes
from decentralized.training.protocols import load_protocol
from decentralized.utils.args import Config
from decentralized.utils.config.network_flags import check_schedule
from decentralized.utils.errors import UsageError, name_flag
from decentralized.workers.engines.engine import IN_PARTS, cuts_batches
from decentralized.workers.engines.row_layout import RowLayout
from decentralized.workers.parallel import distributed
from decentralized.workers.parallel.stages import Stage, bubble, cut, processes_of, speedup
from decentralized.workers.tuning import splits


def stages_of(
    config: Config, model: nn.Module, layout: RowLayout, shape: tuple[int, ...], execution: Execution,
    shapes_differ: bool = False,
) -> list[Stage]:
    """The stages of a run; none where it has one. ``shapes_differ``: whether workers' batches do.

    Raises :class:`UsageError` where its network, its engine or its processes do not allow for them.
    """
    if config.stages == 1:
        return []
    if not cuts_batches(execution.engine):
        raise UsageError(
            f"--stages needs --engine {' or '.join(IN_PARTS)}, but this run uses '{execution.engine}': start another "
            "run with --run_name NAME."
        )
    stages = cut(model, layout, shape, config.stages, config.split_at)
    if execution.batch_parts > 1 and not splits(model):
        raise UsageError(
            f"--microbatches cannot be combined with BatchNorm ({config.model}), which needs whole batches: use "
            "--microbatches 1, or a network without BatchNorm."
        )
    if in_processes(config):
        check_processes(config, model, execution, shapes_differ)
    if execution.batch_parts < config.stages and distributed.rank() == 0:
        warnings.warn(
            f"--microbatches {execution.batch_parts} is less than --stages {config.stages}: with one process per "
            f"stage, processes would be idle {100 * bubble(config.stages, execution.batch_parts):.0f} % of the time",
            stacklevel=2,
        )
    return stages


def check_processes(config: Config, model: nn.Module, execution: Execution, shapes_differ: bool) -> None:
    """Raises :class:`UsageError` where the stages of the run cannot be processes."""
    P, world = processes_of(config.stages, config.schedule, config.split_labels), distributed.world()
    if world % P or world // P > config.num_workers:
        most = f" and at most {P * config.num_workers}" if config.num_workers > 1 else ""
        raise UsageError(
            f"--stages {config.stages} over several processes needs torchrun --nproc-per-node "
            f"{P}{f', or a multiple of it{most}' if most else ''}, not {world}."
        )
    protocol = load_protocol(config)
    reason = protocol.not_linear(config)
    if not protocol.rows_alone or config.order == "cta" or config.server_momentum:
        reason = f"--protocol {config.protocol} with these settings does not"
    if reason is not None or config.on_bad_worker == "isolate":
        raise UsageError(
            "--stages over several processes needs an algorithm that mixes linearly, but "
            f"{reason or '--on_bad_worker isolate does not'}: run it without torchrun."
        )
    if hasattr(model, "draws"):
        raise UsageError(
            f"--stages over several processes cannot be combined with dropout ({config.model}): run it without "
            "torchrun."
        )
    if shapes_differ and any(True for _ in model.buffers()):
        raise UsageError(
            f"--stages over several processes cannot be combined with BatchNorm ({config.model}) if batches differ in "
            "size: use a --batch_size no larger than the smallest shard."
        )
    check_schedule(config, execution.batch_parts)  # a record may have others than its configuration
    if execution.device != "cpu":
        raise UsageError("--stages over several processes needs --device cpu.")
    for name in ("ledger", "finetune"):
        if getattr(config, name):
            flag = name_flag(name)
            raise UsageError(f"{flag} needs the whole model in one process: remove {flag} or torchrun.")


def record_of(stages: list[Stage]) -> list[dict[str, Any]]:
    """What config.json says of the stages: blocks, parameters, multiplications of a sample and their share."""
    total = max(1, sum(stage.products for stage in stages))
    return [
        {
            "blocks": list(stage.names),
            "parameters": stage.num_parameters,
            "products": stage.products,
            "share": stage.products / total,
        }
        for stage in stages
    ]


def in_words(config: Config, stages: list[Stage], parts: int) -> str:
    """The stages in a part of a line; nothing where there is one."""
    if not stages:
        return ""
    shares = ", ".join(f"{100 * stage['share']:.0f} %" for stage in record_of(stages))
    how = config.schedule if in_processes(config) else "one after another"
    waits = 1 - speedup([max(1, stage.products) for stage in stages], parts) / len(stages)
    equal = bubble(len(stages), parts)
    return (f"{len(stages)} stages ({shares} of the multiplications) {how}, {parts} microbatches (in parallel, stages "
            f"would be idle {100 * waits:.0f} % of the time; {100 * equal:.0f} % if they were equal)")  # fmt: skip

"""The flags of a network's size, and of its split into stages."""

from __future__ import annotations

from typing import Any

from decentralized.utils.config.fields import POSITIVE, When, flag, flag_group
from decentralized.utils.errors import UsageError, name_flag

SIZED = When(
    lambda c: c.model in ("transformer", "gpt", "gpt_smooth", "mlp_deep") or ":" in c.model,
    "--model {model} has a fixed size",
)
STAGED = When(lambda c: c.stages > 1, "it needs --stages 2 or more")


@flag_group("network", when=SIZED)
class SizeFlags:
    """The sizes of networks: each gets those by name that its function takes."""

    layers: int | None = flag(
        None, help="with --model transformer or gpt: number of layers (default: 4)", check=POSITIVE,
    )
    heads: int | None = flag(
        None, help="with --model transformer or gpt: number of attention heads (default: 4)", check=POSITIVE,
    )
    width: int | None = flag(
        None, help="with --model transformer or gpt: width of each layer, a multiple of --heads (default: 128)",
        check=POSITIVE,
    )


@flag_group("split", changes_results=False)
class SplitFlags:
    """Whether the network is cut into stages."""

    stages: int = flag(
        1, help="split the network into N consecutive stages (pipeline parallelism). Under torchrun, each stage has "
        "its own process", check=POSITIVE,
    )

    def check_together(self: Any) -> None:
        """Raise :class:`UsageError` where these flags contradict each other or other flags."""
        if self.stages > 1:
            check_stages(self)


@flag_group("split", when=STAGED, changes_results=False)
class PipelineFlags:
    """How the stages of a network work together."""

    microbatches: int = flag(
        1, help="with --stages: cut each batch into N microbatches, so that the stages can work at the same time",
        check=POSITIVE,
    )
    schedule: str = flag(
        "gpipe", help="with --stages: order of the passes through the pipeline. 'gpipe' runs all forward passes first. "
        "'1f1b' alternates forward and backward passes, and 'interleaved' does so with two stages per process",
        choices=("gpipe", "1f1b", "interleaved"),
    )
    split_labels: str = flag(
        "last", help="with --stages: which process holds the labels. With 'last', the process of the last stage holds "
        "them. With 'first', the process of the first stage holds them and also computes the last stage (U-shaped "
        "split learning)", choices=("last", "first"),
    )
    split_at: tuple[str, ...] = flag(
        (), help="with --stages: names of the modules at which the second and later stages begin (default: stages with "
        "about equal numbers of multiplications)",
    )


def check_stages(config: Any) -> None:
    """Raises :class:`UsageError` of settings that do not fit a network in several stages."""
    if config.split_at and len(config.split_at) != config.stages - 1:
        raise UsageError(
            f"--split_at has {len(config.split_at)} names, but --stages {config.stages} needs {config.stages - 1}: one "
            "for each stage except the first."
        )
    check_schedule(config, config.microbatches)
    if config.split_labels == "first" and (config.stages < 3 or config.schedule != "gpipe"):
        raise UsageError(
            "--split_labels first needs --stages 3 or more, because the first and last stage have the same owner, and "
            "--schedule gpipe."
        )
    if config.protocol == "fedasync":
        raise UsageError("--stages cannot be combined with --protocol fedasync.")
    if config.engine == "measure":
        raise UsageError("--stages cannot be combined with --engine measure: use --engine threads or loop.")
    for name, given in (("amp", config.amp), ("dp_noise", config.dp_noise is not None)):
        if given:
            raise UsageError(f"--stages cannot be combined with {name_flag(name)}: remove one of them.")


def check_schedule(config: Any, microbatches: int) -> None:
    """Raises :class:`UsageError` where the schedule cannot have that many stages or microbatches."""
    if config.schedule == "1f1b" and microbatches < config.stages:
        raise UsageError(
            f"--schedule 1f1b needs at least {config.stages} --microbatches, one per stage, but this run has "
            f"{microbatches}: add some, or use --schedule gpipe."
        )
    if config.schedule == "interleaved":
        pipeline = config.stages // 2
        if config.stages % 2 or pipeline < 2:
            raise UsageError(
                f"--schedule interleaved needs an even number of --stages, 4 or more, not {config.stages}."
            )
        rounds = max(1, microbatches // pipeline)
        if microbatches % rounds:
            raise UsageError(
                f"--schedule interleaved with {pipeline} processes needs --microbatches to be a multiple of {rounds}, "
                f"but this run has {microbatches}: change it, or use --schedule gpipe."
            )

"""Train again and compare. Every stage 2 comes this way: of a pruning, a sweep, an experiment and ``--wrong_labels``.

Stage 2 starts from the initial weights of stage 1, and makes as many rounds. With ``--stage2_from stage1`` it continues
briefly instead (stage2/continuation.py). Two controls train in the same way, and show what else could explain its
result: as many samples kept at random, and all samples unless stage 1 is that training.

Legend: n samples of the data set.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import Any, NamedTuple

import torch

from decentralized.pruning.kept_samples import match_counts, select_kept_samples
from decentralized.pruning.stage2.continuation import describe_start, suggest_continuing
from decentralized.pruning.stage2.folders import locate_equal_steps
from decentralized.pruning.stage2.stage2_record import Origin, Stage2, list_kept_samples
from decentralized.pruning.stage2.stage2_run import (
    Plan,
    Trained,
    is_control_reweighted,
    is_needless,
    plan_training,
    train_planned,
)
from decentralized.pruning.stage2.stage_comparison import compare_stages
from decentralized.training.scoring.stage1 import FinishedRun, Stage1
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import within
from decentralized.utils.random import uniform
from decentralized.utils.registry import AUTO, Share
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.stopwatch import CONTROLS, count_time


class Controls(NamedTuple):
    """Hold the finished controls of a stage 2; None where there is none."""

    random: Trained | None
    equal_steps: Trained | None


def train_and_compare(
    stage1: Stage1 | FinishedRun,
    stage2: Stage2,
    reuse: bool = True,
    controls: Controls | None = None,
    tried_shares: dict[str, Any] | None = None,
) -> dict[str, Any]:
    """Train a stage 2 and its controls, and compare them on the test samples. Write the comparison, and return it.

    ``reuse``: take a stored stage 2 with the same settings, even without ``--resume``. ``controls``: finished ones that
    several prunings share. ``tried_shares``: how ``--choose_ratio`` has chosen, for the record.
    """
    origin = stage2.origin
    plan = plan_training(stage1, stage2)
    is_needed = not is_needless(stage1, plan)
    if is_needed and (origin.share == AUTO or origin.cleaning) and not RunFolder(plan.run_dir).has_run:
        suggest_continuing(stage1)

    # 1. The controls come first, so that stage 2 is not trained in vain if one of them is refused.
    if controls is None:
        random = train_random_control(stage1, stage2)
        equal_steps = train_for_equal_steps(stage1) if is_needed and origin.method != "noprune" else None
        controls = Controls(random, equal_steps)

    # 2. Stage 2.
    with within("stage 2"):
        trained = train_planned(stage1, plan, reuse)

    # 3. The differences from stage 1 and from the controls. One counts if its 95 % interval excludes zero.
    return compare_stages(
        stage1,
        method=plan.pruning["algorithm"],
        ratio=origin.share,
        stage2=trained,
        random=controls.random or (None, None),
        shares=tried_shares,
        equal_steps=controls.equal_steps,
    )


def train_again(stage1: Stage1 | FinishedRun, stage2: Stage2, reuse: bool = True) -> Trained:
    """Train a stage 2 that gets no comparison of its own: a control, or a point of a sweep."""
    return train_planned(stage1, plan_training(stage1, stage2), reuse)


def select_stage2(stage1: Stage1, method: str, share: Share) -> Stage2:
    """Return the stage 2 on the samples that a method keeps."""
    return Stage2(Origin(method, share), select_kept_samples(stage1, method, share))


def train_random_control(stage1: Stage1 | FinishedRun, stage2: Stage2) -> Trained | None:
    """Train on as many samples as stage 2 keeps, drawn at random. Return None where that would show nothing."""
    with within("random control"), explain_refusal("with random pruning"):
        control = draw_random_control(stage1, stage2) if stage1.config.control else None
        if control is None:
            return None
        with count_time(CONTROLS):
            return train_again(stage1, control)


def draw_random_control(stage1: Stage1 | FinishedRun, stage2: Stage2) -> Stage2 | None:
    """Return the random control of a stage 2; None where that keeps all samples, or is random itself."""
    job, origin, kept_ids = stage1.job, stage2.origin, stage2.kept_ids
    if kept_ids is None or origin.method in ("random", "noprune"):
        return None
    if not origin.cleaning:  # the method random keeps the same share, and serves all other methods
        assert isinstance(stage1, Stage1)
        return None if origin.share == 1 else select_stage2(stage1, "random", origin.share)
    if len(kept_ids) == len(job.train_ids):
        return None
    random_n = uniform(stage1.config.seed, "control", torch.arange(len(job.dataset.targets_n)))
    drawn_ids = match_counts([shard.sort().values for shard in job.shards], kept_ids, random_n)
    return Stage2(Origin("random", origin.share, f"{origin.cleaning}_random"), drawn_ids)


def train_for_equal_steps(stage1: Stage1 | FinishedRun) -> Trained | None:
    """Train on all samples for as many steps. Return None where stage 1 is that run, or no control is wanted."""
    config, run_dir = stage1.config, locate_equal_steps(stage1)
    if run_dir is None or not config.control:
        return None
    files = {"keep_samples": list_kept_samples(stage1.job.train_ids, "stage 1")} if config.keep_samples else {}
    pruning = {"algorithm": "noprune", "ratio": 1.0, "stage1": stage1.final_state, **describe_start(stage1)}
    if is_control_reweighted(stage1):
        run_dir = run_dir.with_name(f"{run_dir.name}_by_samples")
        pruning["is_reweighted"] = True
    plan = Plan(run_dir, pruning, files)
    with within("all samples for as many steps"), explain_refusal("on all samples"), count_time(CONTROLS):
        return train_planned(stage1, plan, reuse=True)


@contextlib.contextmanager
def explain_refusal(control: str) -> Iterator[None]:
    """Add to a refusal which control it concerns, since the user has not asked for that run."""
    try:
        yield
    except UsageError as error:
        raise UsageError(f"{error} (This is the run {control}; --no-control omits it.)") from error

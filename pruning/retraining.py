"""Train again and compare. Every stage 2 comes this way: of a pruning, an experiment and ``--wrong_labels``.

stage2/stage2_plan.py says how a stage 2 and its controls train.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import Any, NamedTuple

from decentralized.pruning.outputs.removal_reasons import remember_changes
from decentralized.pruning.outputs.worker_table import load_worker_verdict
from decentralized.pruning.stage2.continuation import suggest_continuing
from decentralized.pruning.stage2.placed_plan import Plans, TrainingPlan, resolve_plan, resolve_plans
from decentralized.pruning.stage2.stage2_record import Stage2
from decentralized.pruning.stage2.stage2_run import Trained, train_by_plan
from decentralized.pruning.stage2.stage_comparison import compare_stages
from decentralized.scoring.stage1 import FinishedRun, Stage1
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.pruning_sentences import EQUAL_STEPS
from decentralized.storage.stopwatch import CONTROLS, count_time
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import within
from decentralized.utils.registry import AUTO

CONTROL_NAMES = {"random": ("random control", "with random pruning"), "noprune": (EQUAL_STEPS, "on all samples")}


class Controls(NamedTuple):
    """Hold the finished controls of a stage 2; None where there is none."""

    random: Trained | None
    equal_steps: Trained | None


def train_and_compare(
    stage1: FinishedRun,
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
    plans = resolve_plans(stage1, stage2) if controls is None else Plans(resolve_plan(stage1, stage2), None, None)
    plan = plans.stage2
    if not plan.is_needless and (origin.share == AUTO or origin.cleaning) and not RunFolder(plan.run_dir).has_run:
        suggest_continuing(stage1)

    if isinstance(stage1, Stage1):
        with contextlib.suppress(UsageError):  # workers.json will give the reason
            load_worker_verdict(stage1)  # it shares the curvature of the scores, which a training frees

    # 1. The controls come first, so that stage 2 is not trained in vain if one of them is refused.
    controls = controls or Controls(train_control(stage1, plans.random), train_control(stage1, plans.all_samples))

    # 2. Stage 2.
    with within("retraining (stage 2)"):
        trained = train_by_plan(stage1, plan, reuse)

    # 3. The differences from stage 1 and from the controls. One counts if its 95 % interval excludes zero.
    comparison = compare_stages(
        stage1,
        method=plan.record["algorithm"],
        ratio=origin.share,
        stage2=trained,
        random=controls.random or (None, None),
        shares=tried_shares,
        equal_steps=controls.equal_steps,
    )
    remember_changes(stage1, comparison)
    return comparison


def train_again(stage1: FinishedRun, stage2: Stage2, reuse: bool = True) -> Trained:
    """Train a stage 2 that gets no comparison of its own."""
    return train_by_plan(stage1, resolve_plan(stage1, stage2), reuse)


def train_control(stage1: FinishedRun, plan: TrainingPlan | None) -> Trained | None:
    """Train a control, if there is one."""
    if plan is None:
        return None
    title, words = CONTROL_NAMES[plan.data.origin.method]
    with within(title), explain_refusal(words), count_time(CONTROLS):
        return train_by_plan(stage1, plan, reuse=True)


@contextlib.contextmanager
def explain_refusal(control: str) -> Iterator[None]:
    """Add to a refusal which control it concerns, since the user has not asked for that run."""
    try:
        yield
    except UsageError as error:
        raise UsageError(f"{error} (This is the run {control}; --no-control omits it.)") from error

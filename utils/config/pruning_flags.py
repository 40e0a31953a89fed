"""The flags of ``main_pruned.py`` on top of those of ``main.py``."""

from __future__ import annotations

import contextlib
import os
import re
from dataclasses import dataclass
from typing import Any

from decentralized.utils.args import Config
from decentralized.utils.config.conditions import list_later_takers, list_training_takers, select_taken
from decentralized.utils.config.fields import (
    FRACTION,
    NOT_NEGATIVE,
    OPTION,
    POSITIVE,
    SHARE,
    Check,
    When,
    flag,
    flag_group,
    where,
)
from decentralized.utils.config.second_network import choose_second_settings, read_network_settings
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import (
    AUTO,
    AUTO_SELECTION,
    BASELINES,
    DEEP_METHOD,
    INFLUENCE,
    NETWORKS,
    PRUNINGS,
    SELECTION_RULES,
    Share,
    get_selection_entry,
    list_selections,
)
from decentralized.utils.user_code import format_options, is_own, short

OF_SCORES = ("objective", "target", "dice_hops", "dice_rounds", "delete_checkpoints", "kfac_checkpoints", "if_backend")
SCORING_FLAGS = {  # which also count where --stage 1 only computes scores
    *OF_SCORES, "pruning_algorithm", "methods", "memory_gb", "score_formula",
}  # fmt: skip

# The methods with two formulas, and the flags that only their published one has
WITH_TWO_FORMULAS = {"dice": ("dice_hops", "dice_rounds"), "delete": ("delete_checkpoints",)}

HARMFUL = "harmful"  # a value of --drop_workers
COMPARED = tuple(name for name in INFLUENCE if name not in (*BASELINES, DEEP_METHOD))
MEANINGS = ". ".join(f"'{name}': {entry.meaning}" for name, entry in list_selections().items()).replace("%", "%%")
SHARE_OR_AUTO: Check = (lambda v: v == AUTO if isinstance(v, str) else SHARE[0](v), f"{SHARE[1]}, or auto")
STAGE: Check = (lambda v: v in (1, 2), "must be 1 (train) or 2 (score, prune, retrain)")
RANKED: Check = (lambda v: v >= 3, "must be 3 or greater: a rank correlation needs points")


def _prunes(c: Any) -> bool:
    return c.prunes_by not in (None, "noprune")


def _retrains(c: Any) -> bool:
    return c.prunes_by is not None or bool(getattr(c, "wrong_labels", None) or getattr(c, "drop_workers", ()))


def _methods(c: Any) -> set[str | None]:
    """The methods whose scores are asked for."""
    return {c.prunes_by, *(c.methods if c.audit else ())}


def _uses(c: Any, method: str) -> bool:
    return method in _methods(c) or method == c.explains_by


def _asks_for_published(c: Any, method: str) -> bool:
    """Return whether the flags alone give a method its published formula."""
    is_published = c.score_formula == "published" if c.score_formula else c.implies_published_formula(method)
    return _uses(c, method) and (is_published or c.explains_by == method)


def _prunes_by_scores(c: Any) -> bool:
    return _prunes(c) and c.prunes_by != "random"


SCORES = When(lambda c: getattr(c, "stage", 2) == 2, "--stage 1 only trains the run")
KEEPS_WORKERS = When(lambda c: not getattr(c, "drop_workers", ()), "--drop_workers removes all data of those workers")
PRUNES = (KEEPS_WORKERS, When(_prunes, "nothing is pruned here (add --pruning_algorithm METHOD)"))
FIXED = When(lambda c: not getattr(c, "chooses", False), "--choose_ratio determines it")
PRUNES_BY_SCORES = (
    KEEPS_WORKERS,
    When(_prunes_by_scores, "nothing is pruned by scores here (add --pruning_algorithm METHOD)"),
)
CONTROLLED = When(
    lambda c: getattr(c, "wrong_labels", None) == "drop"
    or bool(getattr(c, "drop_workers", ()))
    or ((c.stage2_epochs is not None or getattr(c, "is_continued", False)) and _retrains(c))
    or (_prunes_by_scores(c) and (c.train_ratio != 1 or c.chooses)),
    "random pruning is only trained for comparison with another --pruning_algorithm and a --train_ratio below 1",
)
RETRAINS = When(_retrains, "there is no stage 2 here (add --pruning_algorithm METHOD)")
COMPARES = When(lambda c: c.audit or bool(c.explains_by), "it needs --audit, or --explain and a single name")
KFAC = When(
    lambda c: _uses(c, "kfac") or bool(c.explain and not c.explains_by),
    "it needs the method kfac (--pruning_algorithm kfac)",
)
DICE = When(
    lambda c: _asks_for_published(c, "dice"),
    "it needs the method dice (--pruning_algorithm dice), and another value or --score_formula published",
)
DELETE = When(
    lambda c: _asks_for_published(c, "delete"),
    "it needs the method delete (--pruning_algorithm delete), and another value or --score_formula published",
)
FORMULA = When(
    lambda c: bool(c.drop_workers or _methods(c) & {"if", *WITH_TWO_FORMULAS}), "it needs the method if, dice or delete"
)
IF = When(lambda c: _uses(c, "if"), "it needs the method if (--pruning_algorithm if)")
OBJECTIVE = When(
    lambda c: c.audit or bool(_methods(c) - {"random", "noprune", None}),
    "it affects only the scores of samples and --audit; --edges always measures the loss",
)
CHECKS_LABELS = When(
    lambda c: bool(c.wrong_labels or c.train_ratio == AUTO)
    or (_prunes_by_scores(c) and (not c.selection or get_selection_entry(c.selection).has_label_check)),
    "no labels are checked here (add --wrong_labels relabel)",
)
CHECK_WITH = (
    "a pretrained judge of the labels of images. This frozen network takes the place of stage 1: hf:NAME or "
    "timm:NAME, such as hf:facebook/dinov2-small. Beside it, a finished run accepts an added --checked_labels val"
)
UNAUDITED = When(lambda c: not c.audit, "--audit includes it")
AUDITED = When(lambda c: c.audit, "it needs --audit")
MASKS = When(lambda c: getattr(c, "audit", True) or c.smoothness, "it needs --audit or --smoothness")
ELSEWHERE = When(MASKS.counts, "it needs --audit, --smoothness or a flag with several values")


@flag_group("pruning", changes_results=False)
class StageFlags:
    """Which run is scored, and whether it is only trained."""

    stage: int = flag(
        2, help="1 only trains a run, and 2 also scores, prunes, retrains and compares. Stage 1 writes the scores of "
        "--pruning_algorithm or --methods if you name any. Stage 2 reuses a finished stage 1", check=STAGE,
    )
    stage1_dir: str | None = flag(
        None, help="score this finished run (results/NAME) as it is. The results are written to the same "
        "run folder", metavar="FOLDER",
    )


@flag_group("pruning", when=SCORES, changes_results=False)
class SelectionFlags:
    """Which samples are kept, and how stage 2 is trained on them."""

    pruning_algorithm: str | None = flag(
        None, help="scoring method for pruning. 'cascade' is the exact derivative through the whole run, 'dice' is "
        "DICE, 'delete' is TracIn, 'if' is the influence function of the last layer, and 'kfac' goes through all "
        "layers. 'el2n', 'forgetting', 'margin' and 'grand' "
        "measure how hard a sample is. 'random_scores' gives random numbers to the selection. 'random' "
        "keeps random samples, and 'noprune' retrains on all samples (default: if, or cascade for ridge; nothing is "
        "pruned if you only ask for --wrong_labels, --drop_workers, --audit, --smoothness, --edges or --explain)",
        choices=PRUNINGS,
    )
    train_ratio: Share = flag(
        0.95, help="share of the training samples to keep, or 'auto' to remove just the harmful samples and the wrong "
        "labels. If that makes the model worse, 'auto' keeps stage 1", check=SHARE_OR_AUTO, when=(*PRUNES, FIXED),
    )
    choose_ratio: tuple[float, ...] = flag(
        (), help="instead of --train_ratio, choose the share to keep from this list by cross-validation, as in 0.95 "
        "0.9 0.85 0.75 0.6. All samples are kept unless a share is significantly better", check=FRACTION,
        when=PRUNES_BY_SCORES,
    )
    prune_steps: int = flag(
        1, help="remove the samples in N steps, and compute new scores for each step", check=POSITIVE,
        when=PRUNES_BY_SCORES,
    )
    val_folds: int = flag(
        1, help="compute scores separately for N parts of the validation set, and prune by their mean divided by its "
        "standard error. This keeps samples whose scores are mostly noise", check=POSITIVE, when=PRUNES_BY_SCORES,
    )
    control: bool = flag(
        True, help="for comparison, also retrain on as many random samples. With --model_B, --stage2_epochs or "
        "--stage2_from stage1, also train in that way on all samples. An experiment also retrains with random scores",
        when=CONTROLLED,
    )
    prune_scope: str = flag(
        "worker", help="where samples are removed. 'worker' removes the same share from each worker. 'global' removes "
        "harmful samples and wrong labels (under --selection top, the lowest scores), whichever worker has them. "
        "--train_ratio auto is always global",
        choices=("worker", "global"), when=PRUNES,
    )
    model_B: str | None = flag(
        None, help="network of stage 2, the training on the kept samples (default: the network of stage 1)",
        choices=NETWORKS, when=RETRAINS,
    )
    stage2_epochs: float | None = flag(
        None, help="number of epochs of stage 2. Each has as many steps as an epoch of stage 1 (default: as many "
        "epochs as in stage 1, or usually fewer with --stage2_from stage1)", check=POSITIVE, when=RETRAINS,
    )
    methods: tuple[str, ...] = flag(
        COMPARED, help="scoring methods that --audit compares. Without it, a single name is the method of --explain, "
        "whose default is cascade where that is reliable, and otherwise kfac", choices=INFLUENCE, when=COMPARES,
    )


@flag_group("influence", when=SCORES, changes_results=False)
class InfluenceFlags:
    """What scores refer to, and the options of their methods."""

    dice_hops: int = flag(
        1, help="for the published 'dice': number of gossip steps (r) over which a sample's influence is followed",
        check=POSITIVE, when=DICE,
    )
    dice_rounds: int = flag(
        5, help="for the published 'dice': number of evenly spaced training steps that are scored", check=POSITIVE,
        when=DICE,
    )
    delete_checkpoints: int = flag(
        10, help="for the published 'delete' (TracIn): number of evenly spaced checkpoints whose gradient products are "
        "summed", check=POSITIVE, when=DELETE,
    )
    if_backend: str = flag(
        "own", help="for the method 'if': which implementation to use. 'own' is part of this project. 'pydvl' is "
        "EkfacInfluence of pyDVL, which needs a separate environment ('make .venv-numpy1/done')",
        choices=("own", "pydvl"), when=IF,
    )
    target: str = flag(
        "nodes", help="the models on which a sample's effect is measured. 'nodes' means the models of all workers, "
        "'consensus' means the averaged model, and worker:K means the model of worker K. The methods 'if', 'kfac' and "
        "'delete' use the averaged model instead of 'nodes'", when=OBJECTIVE,
    )
    objective: str | None = flag(
        None, help="the quantity on the validation samples whose change a score estimates. 'loss' is their loss. "
        "'error' is the mean probability of the wrong classes, which wrong validation labels hardly change (default: "
        "error for classification without --loss, otherwise loss)", choices=("loss", "error"), when=OBJECTIVE,
    )
    explain: tuple[str, ...] = flag(
        (), help="find the training samples with the largest effect on some predictions. Give 'wrong' for the wrong "
        "predictions on the test set, or the numbers of test samples, or files with new inputs",
        metavar="wrong|ID|FILE",
    )
    edges: bool = flag(
        False, help="estimate how much each edge of the graph changed the validation loss, in every round "
        "(docs/manual/influence.md)",
    )
    memory_gb: float = flag(
        4.0, help="memory that scoring may use for recorded training states, parallel retrainings and the gradients of "
        "kfac, in gigabytes", check=POSITIVE,
    )


@flag_group("audit", when=SCORES, changes_results=False)
class AuditFlags:
    """How scores are compared with retraining."""

    audit: bool = flag(
        False, help="test the scores: retrain without random groups of samples, and report how well the scores predict "
        "the results (linear datamodeling score, LDS). Also retrain without each worker's data",
    )
    smoothness: bool = flag(
        False, help="estimate whether scores will predict retraining, without computing any scores (metasmoothness). "
        "--audit includes this estimate", when=UNAUDITED,
    )
    audit_groups: int = flag(
        40, help="with --audit: number of random groups of samples. Each group costs one retraining. At most as many "
        "workers are left out", check=RANKED, when=AUDITED,
    )
    audit_fraction: float = flag(
        0.05, help="with --audit or --smoothness: share of the training samples in each removed group. If the LDS "
        "falls for larger groups, the scores hold only for small removals. If it falls for smaller groups, the "
        "training is not smooth enough", check=FRACTION, when=MASKS,
    )
    audit_seed: int = flag(
        0, help="with --audit or --smoothness: random seed that draws the groups", check=NOT_NEGATIVE, when=MASKS,
    )
    audit_queries: int = flag(
        50, help="with --audit: number of test samples for which the predicted and the actual change in loss are also "
        "compared individually (0: none)", check=NOT_NEGATIVE, when=AUDITED,
    )
    cluster: str | None = flag(
        None, help="where an experiment's runs, or the retrainings of --audit and --smoothness, are trained: local:K "
        "(K processes on this machine), slurm:K (K jobs), or tcp://HOST:PORT or tls://HOST:PORT (a Dask scheduler). "
        "For a job array, retrainings take recipes (files for python -m training.job), and an experiment takes --list",
        metavar="ADDRESS", marks="here", when=ELSEWHERE,
    )
    cluster_options: str | None = flag(
        None, help="with --cluster slurm:K: YAML file with settings of the SLURM jobs, such as queue, memory, walltime "
        "and job_extra_directives", metavar="FILE", marks="here", when=ELSEWHERE,
    )


@flag_group("wrong labels", when=SCORES, changes_results=False)
class LabelFlags:
    """What becomes of the labels that seem wrong."""

    wrong_labels: str | None = flag(
        None, help="check all labels and train again. 'drop' leaves out the training samples whose label seems wrong, "
        "and 'relabel' gives them the suggested labels", choices=("drop", "relabel"),
    )


@flag_group("selection", when=SCORES, changes_results=False)
class CoverFlags:
    """Say how scores select the samples to keep."""

    selection: str | None = flag(
        None, help=f"how the kept samples are chosen. {MEANINGS} (default: triage for single-label classification; "
        "otherwise cover, or top for --prune_scope global and language models)",
        choices=SELECTION_RULES, when=PRUNES_BY_SCORES,
    )


@flag_group("own methods", changes_results=False)
class LaterOptionFlags:
    """Hold the options that are no part of stage 1."""

    stage2_option: tuple[str, ...] = flag(
        (), help="like --option, but only for scoring methods and --model_B. Use it if stage 1 has an option of the "
        "same name", metavar=OPTION,
    )
    model_B_settings: tuple[str, ...] = flag(
        (), help="settings that only --model_B trains with, as in lr=0.01 (default: the settings that you have "
        "changed for stage 1, and otherwise that network's own defaults)", metavar=OPTION,
        when=When(lambda c: c.has_other_network, "it needs another network as --model_B"),
    )


@flag_group("pruning", when=SCORES, changes_results=False)
class DistillationFlags:
    """Say what stage 2 learns beside the labels."""

    distill: bool = flag(
        False, help="stage 2 also learns the probabilities of stage 1's averaged model, so the removed samples still "
        "act on it. For single-label classification", when=PRUNES,
    )


@flag_group("influence", when=SCORES, changes_results=False)
class KfacFlags:
    """Hold the options of the influence function through all layers."""

    kfac_checkpoints: int = flag(
        1, help="for the method 'kfac': number of evenly spaced averaged models whose scores are summed. The last one "
        "is the final model", check=POSITIVE, when=KFAC,
    )


@flag_group("audit", when=SCORES, changes_results=False)
class RepeatFlags:
    """Say how an audit measures the noise of training."""

    audit_repeats: int = flag(
        1, help="with --audit: number of retrainings for each group. One uses the run's own seed. Several use other "
        "seeds, and show the highest correlation that their noise allows", check=POSITIVE, when=AUDITED,
    )


@flag_group("pruning", when=SCORES, changes_results=False)
class StartFlags:
    """Say where stage 2 starts."""

    stage2_from: str = flag(
        "initial", help="where stage 2 and its controls start. 'initial' retrains from the initial weights. 'stage1' "
        "continues near the model of stage 1 for a quarter of the steps (at least 60), so the removed samples still "
        "act on it",
        choices=("initial", "stage1"), when=RETRAINS,
    )


@flag_group("wrong labels", when=SCORES, changes_results=False)
class JudgeFlags:
    """Say which network judges the labels."""

    check_with: str | None = flag(None, help=CHECK_WITH, metavar="NAME", when=CHECKS_LABELS)


@flag_group("influence", when=SCORES, changes_results=False)
class FormulaFlags:
    """Choose between the two formulas of DICE and Delete (utils/influence.py)."""

    score_formula: str | None = flag(
        None, help="for the methods 'dice' and 'delete'. 'published' follows the papers, and replays the training. "
        "'centred' subtracts the training gradient, at late models that the run has stored (default: centred, unless "
        "the training is short, has a --ledger, or you change the method's --dice_hops, --dice_rounds or "
        "--delete_checkpoints). With 'published', the method 'if' ignores that a sample of a small shard weighs more "
        "under --worker_weights equal",
        choices=("centred", "published"), when=FORMULA,
    )


@flag_group("pruning", when=SCORES, changes_results=False)
class WorkerFlags:
    """Say whose data stage 2 does without."""

    drop_workers: tuple[str, ...] = flag(
        (), help="instead of pruning samples, train again without the data of these workers. Give their numbers, the "
        "names of their owners, or 'harmful' for those that workers.csv calls harmful. They still pass messages on",
        metavar=f"{HARMFUL}|WORKER",
    )


class JudgeWithAddedChecks(str):
    """Name a judge that trusts the validation labels, although stage 1 was trained without ``--checked_labels``."""

    has_added_checks = True


class KnownJudge(str):
    """Name a judge that a run has recognized by its weights (extras/judge/known_judges.py)."""

    has_added_checks: bool
    label: str  # in folders and legends
    key: str  # of its stored verdicts

    @classmethod
    def create(cls, name: str, has_added_checks: bool, label: str, key: str) -> KnownJudge:
        """Return the name with these facts."""
        judge = cls(name)
        judge.has_added_checks = has_added_checks
        judge.label = label
        judge.key = key
        return judge


@dataclass(frozen=True)
class PruningConfig(
    WorkerFlags, FormulaFlags, JudgeFlags, StartFlags, RepeatFlags, KfacFlags, DistillationFlags, LaterOptionFlags,
    CoverFlags, LabelFlags, AuditFlags, InfluenceFlags, SelectionFlags, StageFlags, Config,
):  # fmt: skip
    """Hold the settings of a training, and of the scoring, pruning and auditing that follow it."""

    def __post_init__(self) -> None:
        """Move the options that only scoring methods or --model_B take out of the identity of the training."""
        super().__post_init__()
        later: tuple[str, ...] = ()
        with contextlib.suppress(UsageError):  # the code of a record, whose options are in their places
            if self.option and (words := select_taken(self.option, list_later_takers(self))):
                later = tuple(word for word in words if not select_taken([word], list_training_takers(self)))
        object.__setattr__(self, "option", tuple(word for word in self.option if word not in later))
        given = format_options(self.stage2_option or (), "--stage2_option")
        object.__setattr__(self, "stage2_option", format_options((*given, *later)))

    @property
    def prunes_by(self) -> str | None:
        """The method that prunes for stage 2; None where only an audit or the like was asked for."""
        others = self.audit or self.smoothness or self.edges or self.explain or self.wrong_labels or self.drop_workers
        return self.pruning_algorithm or (None if others else choose_pruning_method(self.protocol))

    @property
    def explains_by(self) -> str | None:
        """Return the method that ``--methods`` names for ``--explain``; None where the run decides."""
        is_named = self.explain and len(self.methods) == 1 and not self.audit
        return self.methods[0] if is_named else None

    def implies_published_formula(self, method: str) -> bool:
        """Return whether DICE or Delete defaults to its published formula, however long the training is. A ledger pays
        by that formula."""
        return bool(self.ledger or self._list_published_options(method))

    def _list_published_options(self, method: str) -> list[str]:
        return [name for name in WITH_TWO_FORMULAS[method] if getattr(self, name) != getattr(PruningConfig, name)]

    @property
    def has_added_checks(self) -> bool:
        """Return whether ``--checked_labels val`` was added to a finished run (extras/checked/added_checks.py)."""
        return getattr(self.check_with, "has_added_checks", False)

    @property
    def judge(self) -> str:
        """Return the short name of the judge in folders and legends; empty without one."""
        if isinstance(self.check_with, KnownJudge):
            return self.check_with.label
        return shorten_judge_name(self.check_with or "", self.has_added_checks)

    @property
    def has_other_network(self) -> bool:
        """Return whether stage 2 trains another network than stage 1."""
        return self.model_B not in (None, self.model)

    @property
    def changes_for_model_b(self) -> dict[str, Any]:
        """Return the settings that another network in stage 2 does not take from stage 1."""
        return choose_second_settings(self) if self.has_other_network else {}

    @property
    def only_explains(self) -> bool:
        """Return whether explaining predictions is the only job, so that no validation samples are needed."""
        others = self.prunes_by or self.audit or self.smoothness or self.edges or self.drop_workers
        return bool(self.explain) and not others

    @property
    def only_prunes(self) -> bool:
        """Return whether a stage 2 is all that is asked for, so that no score needs to predict retraining."""
        is_scored = self.audit or self.smoothness or self.edges or self.explain
        return self.stage == 2 and _retrains(self) and not is_scored

    @property
    def is_continued(self) -> bool:
        """Return whether there is a stage 2 that continues from stage 1."""
        return self.stage2_from == "stage1" and self.stage == 2 and _retrains(self)

    def find_continuation_obstacle(self) -> str | None:
        """Return the setting beside which ``--stage2_from stage1`` has no clear meaning, if there is one."""
        obstacles = {
            "another --model_B, which cannot take the weights of stage 1": self.has_other_network,
            "--init per_worker, which has no common initial weights": self.init == "per_worker",
            "--protocol ridge, which makes no steps": self.protocol == "ridge",
            "--protocol local, which has no averaged model": self.protocol == "local",
            "--dp_noise, whose guarantee would not cover stage 1": self.dp_noise is not None,
        }
        return next(filter(obstacles.get, obstacles), None)

    @property
    def chooses(self) -> bool:
        """Return whether ``--choose_ratio`` chooses the share to keep."""
        return bool(self.choose_ratio) and self.prunes_by not in (None, "random", "noprune")

    def check(self) -> None:
        """Raise :class:`UsageError` if settings contradict each other."""
        super().check()
        where(self.cluster, self.cluster_options)
        own = {name for name in (self.pruning_algorithm, *self.methods) if name and is_own(name)}
        if len(set(map(short, own))) < len({os.path.abspath(name) for name in own}):
            raise UsageError(f"the scoring methods {', '.join(sorted(own))} need different names: rename a file.")
        named = {self.pruning_algorithm, *(self.methods if self.methods != PruningConfig.methods else ())}
        has_methods = bool(named - {None, "random", "noprune"})
        if self.stage1_dir is not None and self.stage == 1 and not has_methods:
            raise UsageError(
                "--stage 1, which trains a run, contradicts --stage1_dir, which uses a finished one: remove one of "
                "them."
            )
        scores = self.prunes_by or self.audit or self.smoothness or self.edges or self.explain
        if self.wrong_labels and scores:
            raise UsageError(
                "--wrong_labels uses no scores: ask for --pruning_algorithm, --audit, --smoothness, --edges "
                "or --explain in a command of its own."
            )
        if self.stage1_dir == "":
            raise UsageError("--stage1_dir is empty: name a run, such as results/NAME.")
        self._check_selection()
        self._check_dropped_workers()
        for method in WITH_TWO_FORMULAS if self.score_formula == "centred" else ():
            if options := self._list_published_options(method):
                raise UsageError(f"--score_formula centred has no --{options[0]}: remove one of them.")
        check_judge_name(self.check_with)
        if self.check_with and self.dp_noise is not None:
            raise UsageError("--check_with cannot be combined with --dp_noise, whose guarantee would not cover it.")
        if self.distill:
            self.check_distillation("--distill")
        if self.is_continued and (obstacle := self.find_continuation_obstacle()):
            raise UsageError(f"--stage2_from stage1 cannot be combined with {obstacle}: remove one of them.")
        read_network_settings(self.model_B_settings)
        if self.stage1_dir is not None and self.seeds > 1:
            raise UsageError("--seeds contradicts --stage1_dir, which has only one seed: remove one of them.")
        check_target(self.target, self.num_workers)

    def _check_dropped_workers(self) -> None:
        """Refuse the flags beside which ``--drop_workers`` cannot work."""
        if not self.drop_workers:
            return
        if self.pruning_algorithm or self.wrong_labels:
            raise UsageError(
                "--drop_workers makes its own stage 2: ask for --pruning_algorithm or --wrong_labels in another "
                "command."
            )
        if not self.may_have_idle_workers:
            raise UsageError(
                "--drop_workers needs --protocol gossip, without --finetune, --personal, --dp_noise, --stages or "
                "--ledger: otherwise train a new run with those workers' rows of scores.csv as --drop_samples."
            )

    def _check_selection(self) -> None:
        """Refuse the flags that a selection cannot follow."""
        if self.train_ratio == AUTO:
            obstacles = {
                "--dp_noise, under which workers cannot be weighted by their samples": self.dp_noise is not None,
                f"--selection {self.selection}, which needs a share": self.selection not in (None, AUTO_SELECTION),
                "--prune_steps, since it tests the samples once": self.prune_steps > 1,
            }
            for obstacle in filter(obstacles.get, obstacles):
                raise UsageError(f"--train_ratio auto cannot be combined with {obstacle}: give a number.")
        entry = get_selection_entry(self.selection)
        if self.selection and not entry.has_global_scope and self.prune_scope == "global":
            raise UsageError(
                f"--selection {self.selection}, by which each worker chooses among its own samples, contradicts "
                "--prune_scope global: remove one of them."
            )
        if entry.count_trainings and self.prune_steps > 1:
            raise UsageError(
                f"--selection {self.selection}, which trains in steps of its own, contradicts --prune_steps: remove "
                "one of them."
            )


def choose_pruning_method(protocol: str) -> str:
    """Return the default scoring method of a pruning. Ridge makes no steps, and its derivative is exact."""
    return "cascade" if protocol == "ridge" else "if"


def check_judge_name(name: str | None) -> None:
    """Raise :class:`UsageError` unless ``--check_with`` names a pretrained network, or is not given."""
    if name is not None and not name.startswith(("hf:", "timm:")):
        raise UsageError(f"--check_with {name}: give hf:NAME or timm:NAME, a pretrained network.")


def shorten_judge_name(name: str, has_added_checks: bool = False) -> str:
    """Return what folders and legends usually call a judge."""
    short_name = re.sub(r"[^\w.-]", "-", re.split(r"[:/\\]", name.rstrip("/\\"))[-1])
    return f"{short_name}+val" if has_added_checks else short_name


def check_target(target: str, num_workers: int | None) -> None:
    """Raises :class:`UsageError` unless ``target`` is nodes, consensus or worker:K."""
    if target in ("nodes", "consensus"):
        return
    kind, _, worker = target.partition(":")
    most = 10**6 if num_workers is None else num_workers  # as many as there are owners, once they are counted
    if kind != "worker" or not worker.isdecimal() or int(worker) >= most:
        raise UsageError(
            f"unknown --target '{target}': use nodes, consensus or worker:K with K from 0 to {most - 1}."
        )

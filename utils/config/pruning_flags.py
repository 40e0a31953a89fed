"""The flags of ``main_pruned.py`` on top of those of ``main.py``."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from decentralized.utils.config import conditions as on
from decentralized.utils.config.defaults import OF_DATA
from decentralized.utils.config.fields import FRACTION, NOT_NEGATIVE, POSITIVE, SHARE, Check, flag, where
from decentralized.utils.config.training_flags import Config
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import INFLUENCE, NETWORKS
from decentralized.utils.stored.formats import FORMAT, Rules

# How the command main_pruned.py trains on images: scores predict this training (docs/manual/influence.md). All of it,
# or nothing.
IMAGE_DEFAULTS = {"model": "cnn_smooth_stem", "batch_size": 8, "lr": 0.004, "wd": 0.02, "epochs": 20}
EXCLUDING = {  # flags that choose another network, optimizer or length: none of these defaults is taken beside them
    *IMAGE_DEFAULTS, "model_A", "model_B", "pretrained", "weights", "optimizer", "momentum", "restarts", "milestones",
    "recipe",
}  # fmt: skip
NOT_IMAGES = {*OF_DATA, "audiofolder"}

METHODS = (*INFLUENCE, "noprune")
STAGE: Check = (lambda v: v in (1, 2), "must be 1 (train) or 2 (score, prune, retrain)")
RANKED: Check = (lambda v: v >= 3, "must be 3 or greater: a rank correlation needs points")


@dataclass(frozen=True)
class PruningConfig(Config):
    """A training configuration, and what to do with the trained run."""

    stage: int = flag(
        2, "pruning", "1: train a run and keep its states for scoring; 2: score, prune, retrain and compare (after "
        "stage 1, if needed)", check=STAGE, changes_results=False,
    )
    pruning_algorithm: str | None = flag(
        None, "pruning", "scoring method for pruning; noprune retrains on all samples (default: cascade, or no pruning "
        "with --audit, --smoothness, --sweep, --edges or --explain)", choices=METHODS,
        changes_results=False, when=on.SCORES,
    )
    train_ratio: float = flag(
        0.95, "pruning", "share of the training samples to keep", check=SHARE, changes_results=False,
        when=(on.SCORES, on.PRUNES, on.FIXED),
    )
    choose_ratio: tuple[float, ...] = flag(
        (), "pruning", "choose the share to keep from these by cross-validation instead of --train_ratio, as in 0.95 "
        "0.9 0.85 0.75 0.6; all samples are kept unless a share is significantly "
        "better", check=FRACTION, changes_results=False,
        when=(on.SCORES, on.CHOOSES),
    )
    prune_steps: int = flag(
        1, "pruning", "prune in N steps, with new scores for each step",
        check=POSITIVE, changes_results=False, when=(on.SCORES, on.PRUNES_BY_SCORES),
    )
    val_folds: int = flag(
        1, "pruning", "compute scores for N parts of the validation set separately and prune by mean / standard error, "
        "which keeps samples whose scores are mostly noise", check=POSITIVE,
        changes_results=False, when=(on.SCORES, on.PRUNES_BY_SCORES),
    )
    control: bool = flag(
        True, "pruning", "also retrain after random pruning of the same size, for comparison",
        changes_results=False, when=(on.SCORES, on.CONTROLLED),
    )
    prune_scope: str = flag(
        "worker", "pruning", "prune the lowest scores of each worker (worker), or of all workers together (global)",
        choices=("worker", "global"), changes_results=False, when=(on.SCORES, on.SCOPED),
    )
    model_A: str | None = flag(
        None, "pruning", "network of stage 1, the run that is scored (default: --model)", choices=NETWORKS,
        changes_results=False,
    )
    model_B: str | None = flag(
        None, "pruning", "network of stage 2 (default: that of stage 1)", choices=NETWORKS, changes_results=False,
        when=(on.SCORES, on.RETRAINS),
    )
    stage1_dir: str | None = flag(
        None, "pruning", "score this finished run (results/NAME) with its settings; results are written beside it",
        changes_results=False, metavar="FOLDER",
    )
    stage2_epochs: float | None = flag(
        None, "pruning", "epochs of stage 2, each with as many steps as in stage 1 (default: as many as in stage 1)",
        check=POSITIVE, changes_results=False, when=(on.SCORES, on.RETRAINS),
    )
    sweep: tuple[float, ...] = flag(
        (), "pruning", "prune to each of these shares, as in 0.9 0.6 0.2, with each of --methods, and plot the test "
        "metric", check=SHARE, changes_results=False, when=on.SCORES,
    )
    methods: tuple[str, ...] = flag(
        tuple(INFLUENCE), "pruning", "scoring methods to compare with --audit and --sweep", choices=INFLUENCE,
        changes_results=False, when=(on.SCORES, on.COMPARES),
    )

    dice_hops: int = flag(
        1, "influence", "dice: r, number of gossip steps over which the influence of a sample is followed",
        check=POSITIVE, changes_results=False, when=(on.SCORES, on.DICE),
    )
    dice_rounds: int = flag(
        5, "influence", "dice: number of training steps to score, evenly spaced", check=POSITIVE,
        changes_results=False, when=(on.SCORES, on.DICE),
    )
    delete_checkpoints: int = flag(
        10, "influence", "delete: number of checkpoints for the sum of gradient products (as in TracIn), evenly "
        "spaced", check=POSITIVE, changes_results=False, when=(on.SCORES, on.DELETE),
    )
    if_backend: str = flag(
        "own", "influence", "if: use this project's implementation (own), or EkfacInfluence of pyDVL, which needs a "
        "separate environment (requirements/numpy1.txt)", choices=("own", "pydvl"),
        changes_results=False, when=(on.SCORES, on.IF),
    )
    target: str = flag(
        "nodes", "influence", "models that scores refer to: those of all workers (nodes), their average "
        "(consensus), or that of one worker (worker:K); if and delete use the averaged model for nodes",
        changes_results=False, when=(on.SCORES, on.OBJECTIVE),
    )
    objective: str | None = flag(
        None, "influence", "what scores refer to on the validation samples: the loss, or the expected error, which "
        "wrong labels among these samples hardly change (default for classes: error)", choices=("loss", "error"),
        changes_results=False, when=(on.SCORES, on.OBJECTIVE),
    )
    explain: tuple[str, ...] = flag(
        (), "influence", "find the training samples with the largest effect on predictions: 'wrong' for wrong "
        "predictions on the test set, numbers of test samples, or files",
        changes_results=False, metavar="wrong|ID|FILE",
        when=on.SCORES, common=True,
    )
    edges: bool = flag(
        False, "influence", "estimate how much each edge of the graph changed the validation loss, in every round "
        "(docs/manual/influence.md)", changes_results=False, when=on.SCORES,
    )
    memory_gb: float = flag(
        4.0, "influence", "memory for recorded states and parallel retrainings, in gigabytes",
        check=POSITIVE, changes_results=False, when=on.SCORES,
    )

    audit: bool = flag(
        False, "audit", "compare the scores with retraining after removing random groups of samples (linear "
        "datamodeling score, LDS)", changes_results=False, when=on.SCORES,
    )
    smoothness: bool = flag(
        False, "audit", "estimate whether scores will predict retraining (metasmoothness) without computing them; "
        "included in --audit",
        changes_results=False, when=(on.SCORES, on.UNAUDITED),
    )
    audit_groups: int = flag(
        40, "audit", "number of groups, each with one retraining", check=RANKED, changes_results=False,
        when=(on.SCORES, on.AUDITED),
    )
    audit_fraction: float = flag(
        0.05, "audit", "share of the training samples in each group", check=FRACTION, changes_results=False,
        when=(on.SCORES, on.MASKS),
    )
    audit_seed: int = flag(
        0, "audit", "random seed of the groups", check=NOT_NEGATIVE, changes_results=False,
        when=(on.SCORES, on.MASKS),
    )
    audit_queries: int = flag(
        50, "audit", "number of test samples whose losses are also compared one by one (0: "
        "none)", check=NOT_NEGATIVE, changes_results=False, when=(on.SCORES, on.AUDITED),
    )
    cluster: str | None = flag(
        None, "audit", "run the retrainings elsewhere: local:K (K processes on this machine), slurm:K (K jobs), "
        "tcp://HOST:PORT or tls://HOST:PORT (a Dask scheduler), or recipes (job files for python -m training.job)",
        changes_results=False, metavar="ADDRESS", when=(on.SCORES, on.MASKS), marks="here",
    )
    cluster_options: str | None = flag(
        None, "audit", "--cluster slurm:K: YAML file with queue, memory, walltime, job_extra_directives",
        changes_results=False, metavar="FILE", when=(on.SCORES, on.MASKS), marks="here",
    )

    @property
    def prunes_by(self) -> str | None:
        """The method that prunes for stage 2; None where only an audit, a sweep or the like was asked for."""
        others = self.audit or self.smoothness or self.sweep or self.edges or self.explain
        return self.pruning_algorithm or (None if others else "cascade")

    @property
    def only_explains(self) -> bool:
        """Whether nothing is asked of the validation samples: single predictions are explained, and that is all."""
        others = self.prunes_by or self.audit or self.smoothness or self.sweep or self.edges
        return bool(self.explain) and not others

    @property
    def chooses(self) -> bool:
        """Whether the share to keep is chosen: by scores, of one method."""
        return bool(self.choose_ratio) and self.prunes_by not in (None, "random", "noprune")

    def check(self) -> None:
        """Settings that do not go together."""
        super().check()
        where(self.cluster, self.cluster_options)
        if self.stage1_dir is not None and self.stage == 1:
            raise UsageError(
                "--stage 1, which trains a run, contradicts --stage1_dir, which uses a finished one: remove one of "
                "them."
            )
        if self.stage1_dir is not None and self.seeds > 1:
            raise UsageError("--seeds contradicts --stage1_dir, which has only one seed: remove one of them.")
        check_target(self.target, self.num_workers)


class PruningCommand(PruningConfig):
    """The flags as the command line of ``main_pruned.py`` takes them: with a default network for images whose scores
    predict retraining. (Programs that make or parse a :class:`PruningConfig` keep the defaults of ``main.py``.)"""

    @classmethod
    def choose_defaults(cls, given: Mapping[str, Any]) -> dict[str, Any]:
        """Also the defaults for images, where no flag that they would not fit is ``given``."""
        rules, defaults = Rules(given.get("rules") or FORMAT), super().choose_defaults(given)
        recognized = defaults.get("dataset_name") if rules.has_defaults_of_recognized else None
        is_other_data = given.get("dataset_name", recognized) in NOT_IMAGES
        if not rules.has_image_defaults_to_score or given.keys() & EXCLUDING or is_other_data:
            return defaults
        return defaults | IMAGE_DEFAULTS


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

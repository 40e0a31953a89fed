"""Train, score and prune one setting of an experiment with one seed. Its prunings share stage 1 and the controls."""

from __future__ import annotations

import dataclasses
import os
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
import torch

from decentralized.experiments.cell_work import describe_stage
from decentralized.labels.checked_run import prepare_check
from decentralized.labels.checked_samples import has_picked_checks
from decentralized.labels.label_listing import list_caveats
from decentralized.labels.record_store import load_record
from decentralized.pruning.choosing.kept_samples import describe_unsound, list_unsound, select_stage2
from decentralized.pruning.choosing.stored_tables import locate_table
from decentralized.pruning.choosing.ties import describe_ties
from decentralized.pruning.jobs.prune import check_ratios
from decentralized.pruning.outputs.score_table import write_score_table
from decentralized.pruning.outputs.stage2_results import publish_stage2
from decentralized.pruning.retraining import Controls, train_and_compare, train_control
from decentralized.pruning.stage2.folders import label_judge, label_share, name_full_control
from decentralized.pruning.stage2.placed_plan import derive_full_control, resolve_plan
from decentralized.pruning.stage2.stage2_course import LENGTH
from decentralized.pruning.stage2.stage2_record import Stage2, is_distilled, name_judge
from decentralized.pruning.stage2.stage2_run import Trained, train_by_plan
from decentralized.pruning.stage2.stage_comparison import describe_training_change, measure_difference
from decentralized.scoring.formulas import is_centred
from decentralized.scoring.own_methods import (
    digest_method,
    digest_selection,
    label_method,
    name_with_options,
    strip_code,
)
from decentralized.scoring.reliability import introduce_pruning, warn_of_guessing, warn_of_unreliable_scores
from decentralized.scoring.score_cache import find_stored_scores, list_score_settings, load_pruning_scores
from decentralized.scoring.scoring_needs import plan_for_methods
from decentralized.scoring.selections import is_top_by_default, label_selection, read_cutoff
from decentralized.scoring.stage1 import Stage1, check_scorable, open_stage1, run_stage1
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.pruning_sentences import (
    EQUAL_STEPS,
    SUBJECTS,
    UNSCORED,
    describe_kept,
    describe_stage2_training,
    get_selection,
    is_unchanged,
    spell_method,
)
from decentralized.storage.run_files import read_partition
from decentralized.storage.run_result import Metric
from decentralized.storage.score_files import read_seconds
from decentralized.storage.sentences import FIRST_TRAINING
from decentralized.training.core.data_split import load_data, resolve_workers
from decentralized.training.core.prepared_job import Job
from decentralized.training.measuring.guessing import is_guessing
from decentralized.training.storage.resolve import find_pruning_folder, separate_added_checks
from decentralized.training.storage.run_folder import lock_run_folder
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.config.recipes import follow_recipe
from decentralized.utils.digest import digest_json
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import say, say_once, within
from decentralized.utils.registry import AUTO, EXACT_METHOD, OF_USERS, RANDOM_SCORES, Share, get_selection_entry
from decentralized.utils.user_code import allow_all, is_own
from decentralized.visualization.experiment_results import ALL, STAGE1, name_column

SCORING, EXACT_SCORING = 0.4, 1.5  # the time of a method's scores and selection, roughly, in trainings
# Of a comparison, the table repeats:
CAVEATS = (
    "check_failure", "no_harm", "triage", "is_reweighted", "judge", "judge_accuracy", "removed_by", "is_centred",
    "fallbacks", "is_by_magnitude", "is_by_label_check",
)  # fmt: skip


@dataclass(frozen=True)
class Prunings:
    """Hold the flags of each pruning of a cell, and the ``--methods`` that were named."""

    changes: list[dict[str, Any]]
    methods: Sequence[str]

    def configure(self, config: PruningConfig) -> list[PruningConfig]:
        """Return the configuration of each stage 2. The controls come first, and each only once."""
        configs: list[PruningConfig] = []
        for change in self.changes if config.stage == 2 else ():
            pruning = follow_recipe(dataclasses.replace(config, **change))
            if pruning.prunes_by == "noprune":
                pruning = dataclasses.replace(pruning, train_ratio=1.0)
            if config.control and pruning.train_ratio != 1:
                configs.append(dataclasses.replace(pruning, pruning_algorithm="random", selection=None))
                if pruning.prunes_by not in UNSCORED and not keeps_top_scores(pruning):
                    configs.append(dataclasses.replace(pruning, pruning_algorithm=RANDOM_SCORES))
            configs.append(dataclasses.replace(pruning, selection=None) if pruning.prunes_by in UNSCORED else pruning)
        places: dict[str | None, int] = {"random": 0, RANDOM_SCORES: 1}
        return sorted(dict.fromkeys(configs), key=lambda pruning: places.get(pruning.prunes_by, 2))

    def list_methods(self, config: PruningConfig) -> list[str]:
        """Return the methods whose scores a cell computes."""
        if config.stage == 1:
            methods = [*(change["pruning_algorithm"] for change in self.changes), *self.methods]
        else:
            methods = [pruning.prunes_by for pruning in self.configure(config)]
        return [method for method in dict.fromkeys(methods) if method not in (None, *UNSCORED)]

    def has_centred_scores(self, config: PruningConfig) -> bool:
        """Return whether DICE or Delete has its centred formula in a cell."""
        return any(is_centred(config, method) for method in self.list_methods(config))

    def count_trainings(self, config: PruningConfig) -> int:
        """Return how many runs a cell stores."""
        has_own_length = config.is_continued or config.stage2_epochs not in (None, config.epochs)
        has_equal_steps = config.stage == 2 and config.control and (has_own_length or config.has_other_network)
        return 1 + has_equal_steps + len(self.configure(config))

    def estimate_cost(self, config: PruningConfig) -> float:
        """Return the time of a cell, in trainings of stage 1."""
        length = LENGTH if config.is_continued else 1.0
        if config.stage2_epochs:
            length = config.stage2_epochs / config.epochs
        scoring = sum(EXACT_SCORING if method == EXACT_METHOD else SCORING for method in self.list_methods(config))
        return 1 + length * (self.count_trainings(config) - 1) + scoring

    def count_finished(self, config: PruningConfig) -> int:
        """Return how many of them are finished."""
        folder = RunFolder(find_pruning_folder(config))
        stages = [stage for stage in folder.list_stages() if stage.is_stage2 and stage.is_finished]
        count = int(folder.stage1.is_finished or folder.is_stage2)
        if self.count_trainings(config) > 1 + len(self.configure(config)):
            count += any(name_full_control(config) in stage.path.name for stage in stages)
        return count + sum(any(is_stage_of(pruning, stage) for stage in stages) for pruning in self.configure(config))

    def introduce(self, job: Job) -> None:
        """Name the trainings and the selections, and warn of what the flags determine."""
        assert isinstance(job.config, PruningConfig)
        prunings = self.configure(job.config)
        methods = dict.fromkeys(spell_method(pruning.prunes_by) for pruning in prunings if pruning.prunes_by)
        if methods and not job.config.quiet:
            say_once(f"plan: {FIRST_TRAINING}; retrain (stage 2) for each of: {', '.join(methods)}")
        for pruning in prunings:
            introduce_pruning(pruning, job)

    def run_cell(self, config: PruningConfig) -> list[dict[str, Any]]:
        """Train, score and prune with one setting and one seed. Return the stages that the table compares."""
        # In another process, too, the user has named this code.
        allow_all(value for change in self.changes for value in change.values() if is_own(value))
        config = separate_added_checks(config, find_pruning_folder)
        for pruning in self.configure(resolve_workers(config)):
            check_scorable(pruning)
        config = plan_for_methods(resolve_workers(config), self.list_methods(config))
        with lock_run_folder(find_pruning_folder(config)):
            if config.stage == 1 and config.overwrite and not config.stage1_dir:
                run_stage1(config)
            stage1 = open_stage1(config)
            warn_of_guessing(stage1)
            for method in self.list_methods(config) if config.stage == 1 else ():
                stage1.scores(method)
            stages = self.prune_all(stage1)
            scores = describe_scores(stage1, self.list_methods(config))
        unpruned = describe_stage(STAGE1 if config.has_other_network else ALL, stage1.summary, stage1.run_dir)
        unpruned["folder"] = os.path.relpath(stage1.run_dir, stage1.folder)  # a stage 2 can be pruned again
        entry = {
            "metric": vars(Metric.of(stage1.summary)),
            "is_guessing": is_guessing(stage1.job.dataset, stage1.summary),
            "has_picked_checks": has_picked_checks(prepare_check(stage1)),
            "training": describe_stage2_training(describe_training_change(stage1)),
            "stages": [unpruned, *stages],
            "scores": scores,
            "samples": digest_json([config.dataset_name, config.dataset_path, stage1.job.dataset.sources])[:12],
            "split": digest_json([stage1.job.identity["shards"], stage1.job.corruption])[:12],
        }
        return [entry]

    def prune_all(self, stage1: Stage1) -> list[dict[str, Any]]:
        """Train each stage 2, and compare it with its controls."""
        variants = [dataclasses.replace(stage1, config=pruning) for pruning in self.configure(stage1.config)]
        for variant in variants:
            check_ratios(variant)
            warn_of_unreliable_scores(variant)
        stages: list[dict[str, Any]] = []
        on_all_samples: dict[Path, Trained | None] = {}
        shares_of_control: dict[Path, list[str]] = {}
        last: tuple[Stage1, dict[str, Any]] | None = None
        random_controls: dict[Share, Trained] = {}
        by_random_scores: dict[tuple[Share, str], Path] = {}
        for variant in variants:
            method, ratio = str(variant.config.prunes_by), variant.config.train_ratio
            stage2 = select_stage2(variant, method, ratio)
            with within(name_progress(variant.config)):
                plan = resolve_plan(variant, stage2)
                full = derive_full_control(variant, plan)
                if full and full.run_dir not in on_all_samples:
                    on_all_samples[full.run_dir] = train_control(variant, full)
                if full:
                    shares_of_control.setdefault(full.run_dir, []).append(label_share(ratio))
                if method == "random":
                    random_controls[ratio] = train_by_plan(variant, plan, reuse=True)
                    stages.append(describe_pruned_stage(variant, *random_controls[ratio]))
                    continue
                random = match_control(random_controls.get(ratio), stage2)
                equal_steps = on_all_samples[full.run_dir] if full else None
                record = train_and_compare(variant, stage2, controls=Controls(random, equal_steps))
            last = variant, record
            run_dir = stage1.run_dir if is_unchanged(record) else stage1.folder / record["runs"]["stage2"][0]
            stage = describe_pruned_stage(variant, record["stage2"], run_dir) | describe_method(variant, record)
            if method == RANDOM_SCORES:
                by_random_scores[ratio, variant.selection] = run_dir
            elif control_dir := by_random_scores.get((ratio, variant.selection)):
                stage["over_random_scores"] = measure_difference(stage1.job.dataset.task, run_dir, control_dir)
            if ratio != 1:
                stage |= describe_choice(variant, method, np.concatenate(read_partition(run_dir)))
                stage |= locate_choice(variant, method, run_dir)
            stages.append(stage)
        for summary, run_dir in filter(None, on_all_samples.values()):
            stages.insert(0, describe_stage(ALL if stage1.config.has_other_network else EQUAL_STEPS, summary, run_dir))
            if len(on_all_samples) > 1:  # the shares weight their workers differently
                stages[0]["for_shares"] = sorted(set(shares_of_control[run_dir]))
        if last is None:
            write_score_table(stage1)
        elif (lines := publish_stage2(*last)) and stage1.config.dataset_name in OF_USERS:
            say(f"{lines[0]} (by the last pruning, {name_column(last[1])})")
        return stages


def name_progress(config: PruningConfig) -> str:
    """Return which pruning is running, such as "pruning by IF, 20 % kept"."""
    method = name_with_options(config, str(config.prunes_by))
    name = SUBJECTS.get(method, f"pruning by {spell_method(method)}")
    return name if config.train_ratio == AUTO else f"{name}, {describe_kept(config.train_ratio)}"


def match_control(random: Trained | None, stage2: Stage2) -> Trained | None:
    """Return the random control that all methods share, if it fits. Under ``auto`` it has the size of IF's choice."""
    if random is None or stage2.kept_ids is None or stage2.origin.share != AUTO:
        return random
    return random if sum(map(len, read_partition(random[1]))) == len(stage2.kept_ids) else None


def describe_pruned_stage(stage1: Stage1, summary: dict[str, Any], run_dir: Path) -> dict[str, Any]:
    """Return the entry of a stage 2, under the name of the random control."""
    ratio = stage1.config.train_ratio
    if ratio != AUTO:
        return describe_stage("random", summary, run_dir, None if stage1.config.prunes_by == "noprune" else ratio)
    share = sum(map(len, read_partition(run_dir))) / len(stage1.job.train_ids)
    entry = describe_stage("random", summary, run_dir, share)
    return entry | {"is_auto": True, "folder": os.path.relpath(run_dir, stage1.folder)}


def describe_method(stage1: Stage1, comparison: dict[str, Any]) -> dict[str, Any]:
    """Return what the entry of a stage 2 takes from its comparison."""
    name = name_with_options(stage1.config, str(stage1.config.prunes_by))
    return {
        "name": name_column(comparison | {"algorithm": name, "judge": None, "is_centred": None}),
        "method": name,
        "selection": get_selection(comparison),
        **{key: comparison[key] for key in ("over_random", *CAVEATS) if key in comparison},
    }


def describe_choice(stage1: Stage1, method: str, kept_ids: np.ndarray) -> dict[str, Any]:
    """Return the table's notes on a pruning: the check's limits, why wrong labels stay, and what ties have decided."""
    ratio = stage1.config.train_ratio
    scores_n = load_pruning_scores(stage1, method)
    notes: dict[str, Any] = {}
    if get_selection_entry(stage1.selection).has_label_check:
        if caveats := list_caveats(load_record(stage1, is_pruning=True)):
            notes["check_notes"] = caveats
        unsound = list_unsound(stage1, method, stage1.selection, scores_n)
        if np.isin(np.concatenate(unsound), kept_ids).any():
            notes["label_note"] = "; ".join(describe_unsound(stage1, *unsound, kept_ids, ratio, method))
    tie_note = describe_ties(stage1, method, stage1.selection, scores_n, torch.from_numpy(kept_ids))
    if tie_note and ratio != AUTO:
        notes["tie_note"] = tie_note
    return notes


def locate_choice(stage1: Stage1, method: str, run_dir: Path) -> dict[str, str]:
    """Return the file of the table by which a pruning has chosen."""
    pruning = RunFolder(run_dir).read_setup()["pruning"] or {}
    path = locate_table(stage1, stage1.label(method), str(get_selection(pruning)), pruning.get("kept_digest", ""))
    return {"table": path.relative_to(stage1.folder).as_posix()} if path.is_file() else {}


def describe_scores(stage1: Stage1, methods: Sequence[str]) -> dict[str, dict[str, Any]]:
    """Return where the scores of each method lie, and how long they took."""
    entries = {}
    for method in methods:
        if stage1.config.val_folds > 1:  # which has stored only the scores by each fold
            stage1.scores(method)
        if stored := find_stored_scores(stage1, list_score_settings(stage1, method)):
            path = stored[1].relative_to(stage1.folder).as_posix()
            entries[name_with_options(stage1.config, method)] = {"path": path, "seconds": read_seconds(stored[1])}
    return entries


def is_stage_of(config: PruningConfig, stage: RunFolder) -> bool:
    """Return whether a stage 2 has the method, the share and the selection of these flags."""
    record = stage.read_setup()["pruning"] or {}
    if record.get("is_auto", False) != (config.train_ratio == AUTO):
        return False
    is_same_share = (record.get("ratio"), record.get("scope")) == (config.train_ratio, config.prune_scope)
    if not is_same_share and config.train_ratio != AUTO:
        return False
    if record.get("rule") != digest_selection(config.selection):
        return False
    if record.get("cutoff") != read_cutoff(config):
        return False
    if record.get("code") != digest_method(str(config.prunes_by)):  # it is reused only if it keeps the same samples
        return False
    if ("is_distilled" in record) != is_distilled(config, str(config.prunes_by), config.train_ratio):
        return False
    judge = name_judge(config, str(config.prunes_by), config.train_ratio)
    if label_judge(judge) not in stage.path.name or record.get("judge", judge) != judge:
        return False
    if bool(stage.read_first_epoch()) != config.is_continued:
        return False
    if config.selection:
        has_selection = get_selection(record) == label_selection(config.selection)
    else:  # only another selection than the default is in the name
        suffix = stage.path.name.partition(f"_{label_share(config.train_ratio)}")[2]
        has_selection = f"_{get_selection(record)}" not in suffix
    return has_selection and strip_code(record["algorithm"]) == label_method(config, str(config.prunes_by))


def keeps_top_scores(config: PruningConfig) -> bool:
    """Return whether the selection will only rank, so that random scores are the method ``random``."""
    if config.selection or config.train_ratio == AUTO:
        return get_selection_entry(config.selection).is_ranking
    try:
        return is_top_by_default(config, load_data(resolve_workers(config)).task)
    except UsageError:  # the cell reports it in its turn
        return False

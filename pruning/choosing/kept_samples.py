"""Choose the samples that stage 2 keeps: make their table (sample_table.py), and let a selection of rules/ choose.

A classifier's default selection is triage. It removes the harmful samples first, then the labels that the label check
calls wrong, and then the least useful samples. ``--train_ratio auto`` stops before those. The sign of the scores
counts only if the test of harm (attribution/harm.py) finds more harm than chance explains.

Legend: n samples of the data set.
"""

from __future__ import annotations

import dataclasses

import numpy as np
import pandas as pd
import torch
from torch import Tensor

from decentralized.data.core.file_search import listed
from decentralized.labels.label_listing import describe_removal, list_caveats
from decentralized.labels.pruning_doubts import suspect_labels
from decentralized.labels.record_store import load_record, store_harm
from decentralized.pruning.choosing.lone_samples import add_second_samples, list_lone_shards
from decentralized.pruning.choosing.sample_table import make_request
from decentralized.pruning.choosing.stored_harm import load_harm, record_harm
from decentralized.pruning.choosing.stored_tables import store_table
from decentralized.pruning.choosing.ties import describe_ties
from decentralized.pruning.rules.kept_counts import check_share, describe_true_share
from decentralized.pruning.rules.request import list_kept, select
from decentralized.pruning.rules.triage import find_sound
from decentralized.pruning.stage2.folders import has_other_settings, name_pruning_folder
from decentralized.pruning.stage2.stage2_plan import draw_as_many
from decentralized.pruning.stage2.stage2_record import Origin, Stage2, count_steps_and_folds, find_controlled_method
from decentralized.pruning.stage2.stage2_settings import configure_stage2
from decentralized.scoring.score_cache import load_pruning_scores
from decentralized.scoring.selections import label_selection
from decentralized.scoring.stage1 import Stage1
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.pruning_sentences import format_share
from decentralized.storage.run_files import read_partition
from decentralized.storage.stopwatch import CHOOSING, count_time
from decentralized.storage.upgrade import has_former_selections, read_run_config
from decentralized.training.setup.build import build
from decentralized.utils.errors import show_text
from decentralized.utils.process.progress import say_once, within
from decentralized.utils.registry import AUTO, AUTO_SELECTION, INFLUENCE, Share, get_selection_entry, is_of_user
from decentralized.utils.wording import count_noun


def select_stage2(stage1: Stage1, method: str, share: Share) -> Stage2:
    """Return the stage 2 on the samples that a method keeps."""
    return Stage2(Origin(method, share), select_kept_samples(stage1, method, share))


@count_time(CHOOSING)
def select_kept_samples(stage1: Stage1, method: str, ratio: Share, scores_n: Tensor | None = None) -> Tensor:
    """Return the ids of the samples that stage 2 trains on. ``scores_n``: by default the method's own."""
    if method == "noprune" or ratio == 1:
        return stage1.job.train_ids
    if scores_n is None:
        scores_n = load_pruning_scores(stage1, method)
    selection = "top" if method == "random" else stage1.choose_selection(ratio)
    if ratio == AUTO and method == "random":
        return complete_batches(stage1, keep_as_many(stage1, scores_n), selection, scores_n)
    if (former_ids := read_former_choice(stage1, method, ratio)) is not None:
        return former_ids
    table = prune_in_steps(stage1, method, ratio, selection, scores_n)
    ids = complete_batches(stage1, torch.from_numpy(list_kept(table)), selection, scores_n)
    if method != "random":
        store_table(stage1, stage1.label(method), label_selection(selection), ids, table)
    if ratio != AUTO and (true_share := describe_true_share(ratio, len(ids), len(stage1.job.train_ids))):
        say_once(true_share)
    if selection == AUTO_SELECTION and (emptied := describe_emptied_classes(stage1, table)):
        say_once(emptied)
    if get_selection_entry(selection).has_label_check:
        harmful, wrong = list_unsound(stage1, method, selection, scores_n)
        if len(harmful) or len(wrong):
            for line in describe_unsound(stage1, harmful, wrong, ids.numpy(), ratio, method):
                say_once(line)
        for caveat in list_caveats(load_record(stage1, is_pruning=True)):
            say_once(caveat)
    return ids


def read_former_choice(stage1: Stage1, method: str, ratio: Share) -> Tensor | None:
    """Return the samples of this pruning if an older version has begun it by a rule that has changed since."""
    if stage1.config.overwrite or method == "random" or is_of_user(INFLUENCE, method):
        return None
    stage = RunFolder(name_pruning_folder(stage1, Origin(method, ratio))[1])
    if not stage.has_run or not has_former_selections(read_run_config(stage.config_path)):
        return None
    stored = stage.read_setup()["pruning"] or {}
    is_changed = ratio != AUTO and stored.get("selection") == AUTO_SELECTION  # stored scores keep the others alike
    if not is_changed or stored.get("stage1") != stage1.final_state or has_other_settings(stage1.config, stage.path):
        return None
    return torch.from_numpy(np.sort(np.concatenate(read_partition(stage.path))))


def describe_emptied_classes(stage1: Stage1, table: pd.DataFrame) -> str:
    """Return a line on the classes of which no sample stays; empty if there are none."""
    labels = np.setdiff1d(table.label[table.has_weight], table.label[table.is_kept])
    names = [show_text(stage1.job.dataset.task.names[label]) for label in labels]
    if not names:
        return ""
    return f"the workers keep too few samples for all classes, so these get none: {listed(names, most=5)}"


def prune_in_steps(stage1: Stage1, method: str, ratio: Share, selection: str, scores_n: Tensor) -> pd.DataFrame:
    """Return the table of the samples with ``is_kept``. With ``--prune_steps`` K they are scored K times, and each step
    keeps the same share of what the step before has left."""
    if ratio == AUTO:
        return select(make_request(stage1, method, scores_n, ratio, selection))
    if stage1.config.prune_scope == "worker":
        check_share([len(shard) for shard in stage1.job.shards], ratio)
    steps = count_steps_and_folds(stage1.config, method)["steps"]
    scored = stage1
    for step in range(1, steps):
        with within(f"pruning step {step + 1} of {steps}"):
            table = select(make_request(stage1, method, scores_n, ratio ** (step / steps), selection, scored))
            scored = stage1.retrain_on(add_second_samples(scored.job, torch.from_numpy(list_kept(table)), scores_n))
            scores_n = load_pruning_scores(scored, method)
    table = select(make_request(stage1, method, scores_n, ratio, selection, scored))
    if tie_note := describe_ties(scored, method, selection, scores_n, torch.from_numpy(list_kept(table))):
        say_once(tie_note)
    return table


def complete_batches(stage1: Stage1, kept_ids: Tensor, selection: str, scores_n: Tensor) -> Tensor:
    """Return the kept ids, and a second one for each worker where the network of stage 2 needs two."""
    job = stage1.job
    if not list_lone_shards(job, kept_ids):
        return kept_ids
    if stage1.config.model_B:
        second = build(dataclasses.replace(configure_stage2(stage1, 1.0, None), quiet=True, config=None))
        job = dataclasses.replace(second, shards=job.shards)
    if get_selection_entry(selection).has_label_check:
        scores_n = scores_n.where(torch.from_numpy(suspect_labels(stage1) == 0), -torch.inf)
    ids = add_second_samples(job, kept_ids, scores_n)
    if added := len(ids) - len(kept_ids):
        say_once(f"BatchNorm needs two samples, so the pruning keeps a second one at {count_noun(added, 'worker')}")
    return ids


def keep_share(stage1: Stage1, scores_n: Tensor, ratio: Share, selection: str, method: str = "") -> Tensor:
    """Return the ids that a selection keeps in a trial of a share. One that trains to choose gives way to its
    substitute. ``method``: that of the scores."""
    entry = get_selection_entry(selection)
    if entry.count_trainings and entry.substitute:
        selection = entry.substitute
    return torch.from_numpy(list_kept(select(make_request(stage1, method, scores_n, ratio, selection))))


def keep_as_many(stage1: Stage1, random_n: Tensor) -> Tensor:
    """Return the random control of ``auto``: as many samples as the controlled method keeps."""
    method = find_controlled_method(stage1.config)
    has_harm = load_harm(stage1, method).is_harmful_m.any()  # else no score matters, and the run may have no IF
    scores_n = load_pruning_scores(stage1, method) if has_harm else random_n
    sound_ids = keep_share(stage1, scores_n, AUTO, AUTO_SELECTION, method)
    random_n = random_n.where(stage1.job.sample_weights_n > 0, torch.inf)  # both keep the samples without weight
    return draw_as_many(stage1.job, sound_ids, random_n)


def list_unsound(stage1: Stage1, method: str, selection: str, scores_n: Tensor) -> tuple[np.ndarray, np.ndarray]:
    """Return the ids that a selection takes for harmful, and those of the further wrong labels."""
    if not get_selection_entry(selection).has_harm_test:
        return np.zeros(0, int), np.flatnonzero(suspect_labels(stage1))
    store_harm(stage1, record_harm(stage1, stage1, method, scores_n), stage1.label(method))
    samples = make_request(stage1, method, scores_n, AUTO, selection).samples.sort_index()
    unsound = samples[samples.has_weight & ~find_sound(samples)]
    return unsound.index[unsound.is_harmful].to_numpy(), unsound.index[~unsound.is_harmful].to_numpy()


def describe_unsound(
    stage1: Stage1, harmful: np.ndarray, wrong: np.ndarray, kept_ids: np.ndarray, ratio: Share, method: str = ""
) -> list[str]:
    """Return how many samples harm or seem wrong, how many of them stay and why, and the flags that remove them."""
    record, unsound = load_record(stage1, is_pruning=True), np.concatenate([harmful, wrong])
    label = stage1.label(method) if method and len(harmful) else None
    return describe_removal(record, label, unsound, kept_ids, ratio, lambda: explain_staying(stage1, unsound, ratio))


def explain_staying(stage1: Stage1, unsound: np.ndarray, ratio: Share) -> str:
    """Return why a share keeps some of these samples, and the flags that remove them."""
    assert ratio != AUTO
    selection = stage1.choose_selection(ratio)
    entry = get_selection_entry(selection)
    sound_share = 1 - len(unsound) / len(stage1.job.train_ids)
    flags = [f"--train_ratio {np.floor(100 * sound_share) / 100:g}"] if ratio > sound_share else []
    if stage1.config.prune_scope == "worker":
        reason = f"each worker keeps {format_share(ratio)} of its shard"
        if global_selection := selection if entry.has_global_scope else entry.substitute:
            flags.append(f"--prune_scope global --selection {global_selection}")
    else:
        reason = f"{format_share(ratio)} of all samples are kept" if flags else "each worker needs a sample here"
    if flags and entry.has_harm_test and stage1.config.dp_noise is None:
        flags = ["--train_ratio auto"]
    advice = f": to remove them, use {' '.join(flags)}" if flags else ""
    return reason + advice

"""``--wrong_labels`` at one owner, and the files that give it the check of its labels."""

from __future__ import annotations

import shutil
from dataclasses import replace
from pathlib import Path

import numpy as np

from decentralized.labels.earlier_corrections import tabulate_for_review
from decentralized.labels.label_results import write_results
from decentralized.labels.refit.picked_checks import has_picked_checks
from decentralized.labels.returned.given_back import write_user_files
from decentralized.labels.sample_record import SampleRecord
from decentralized.peers.pruning.own_choice import Correction, Removal, Selection
from decentralized.pruning.jobs.cleaned_run import select_samples, suggest_labels
from decentralized.storage.cleaned_files import find_unedited
from decentralized.storage.folder_reader import RunFolder
from decentralized.utils.files import replaced

PICTURE = RunFolder.label_check_path.name.replace(".json", ".png")


def clean_own_labels(action: str, check: SampleRecord) -> Selection:
    """Return the samples that this owner drops, or the labels that it replaces."""
    return replace(follow_check(action, check), has_picked_checks=has_picked_checks(check.run))


def follow_check(action: str, check: SampleRecord) -> Selection:
    """Return what an action makes of the verdicts. A simulation also refits the last layer on the checked samples. A
    team does not, since the sums of so few samples would expose them."""
    if check.failure:
        return Selection([], [f"your labels stay, since they cannot be checked: {check.failure}"])
    if action == "relabel":
        ids_k, labels_k = suggest_labels(check)
        return Selection([], [], list(map(Correction, ids_k.tolist(), labels_k.tolist())))
    is_dropped_m = check.is_train_m & ~np.isin(check.ids_m, select_samples(check, check.trust_m))
    places_k = check.order_m[is_dropped_m[check.order_m]]
    scores_m = -check.judgement.suspicion_m
    return Selection([Removal(int(check.ids_m[i]), float(scores_m[i]), "wrong label") for i in places_k], [])


def publish_own_check(check: SampleRecord, selection: Selection, folder: Path) -> list[str]:
    """Write a check into the run's folder, whose files follow the last one. The pruning's ``folder`` keeps copies of
    the cleaned data and of the picture. Return what the check has found."""
    run, has_plots = RunFolder(check.run.folder), check.run.job.config.plots
    if selection.removed:
        check = replace(check, removals={removal.id: removal.reason for removal in selection.removed})
    lines = write_results(check, tabulate_for_review(check), has_plots, has_review=True)["lines"]
    write_user_files(check)
    copies = {find_unedited(run.cleaned_path): RunFolder(folder).cleaned_path}
    if has_plots and (run.path / PICTURE).is_file():
        copies[run.path / PICTURE] = folder / PICTURE
    folder.mkdir(exist_ok=True)
    for original, copy in copies.items():
        with replaced(copy) as draft:
            shutil.copyfile(original, draft)
    return lines

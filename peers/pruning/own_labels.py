"""``--wrong_labels`` at one owner, and the files that give it the check of its labels."""

from __future__ import annotations

import shutil
from dataclasses import replace
from pathlib import Path

import numpy as np

from decentralized.labels.checked_samples import has_picked_checks
from decentralized.labels.earlier_corrections import tabulate_for_review
from decentralized.labels.label_results import write_results
from decentralized.labels.returned.cleaned_table import tabulate_cleaned
from decentralized.labels.returned.given_back import read_user_data, write_next_checks
from decentralized.labels.sample_record import SampleRecord
from decentralized.peers.pruning.own_choice import Correction, Removal, Selection
from decentralized.pruning.jobs.cleaned_run import select_samples, suggest_labels
from decentralized.storage.cleaned_files import write_sparing_edits
from decentralized.storage.folder_reader import RunFolder
from decentralized.utils.files import replace_file, replaced
from decentralized.visualization.spreadsheet import encode_table

PICTURE = RunFolder.label_check_path.name.replace(".json", ".png")
PRUNED, UNPRUNED = ".cleaned.pruned", ".cleaned.unpruned"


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
    """Write a check into the run's folder, whose files follow the last one. The pruning's ``folder`` keeps a copy of
    the picture, and the cleaned data until the verdict. Return what the check has found."""
    run, has_plots = RunFolder(check.run.folder), check.run.job.config.plots
    lines = write_results(check, tabulate_for_review(check), has_plots, has_review=True)["lines"]
    data = read_user_data(check)
    write_next_checks(data, check)

    # A command that was interrupted has no check at the verdict. So both outcomes wait on the disk.
    removals = {removal.id: removal.reason for removal in selection.removed}
    for name, record in (PRUNED, replace(check, removals=removals or None)), (UNPRUNED, check):
        with replaced(folder / name) as draft:
            draft.write_bytes(encode_table(tabulate_cleaned(data, record)))
    if has_plots and (run.path / PICTURE).is_file():
        with replaced(folder / PICTURE) as draft:
            shutil.copyfile(run.path / PICTURE, draft)
    return lines


def publish_cleaned(run: RunFolder, folder: Path, has_fallen_back: bool) -> None:
    """Write cleaned.csv into both folders, if one waits. It marks removals only if the team's model lacks these."""
    chosen, other = (UNPRUNED, PRUNED) if has_fallen_back else (PRUNED, UNPRUNED)
    if (folder / chosen).is_file():
        write_sparing_edits(run.cleaned_path, (folder / chosen).read_bytes())
        (folder / other).unlink(missing_ok=True)
        replace_file(folder / chosen, RunFolder(folder).cleaned_path)

"""Say where a file of corrections makes a run's test mean something else than it seems."""

from __future__ import annotations

import contextlib
from pathlib import Path

from decentralized.data.core.arrays import Arrays
from decentralized.extras.corrections.correction_file import CorrectionFile
from decentralized.storage.folder_reader import RunFolder
from decentralized.utils.errors import UsageError, name_flag
from decentralized.utils.process.shell_words import quote_word
from decentralized.utils.wording import count_noun

OTHER_CAUSES = (
    "If the reviewed run had --checked_labels, repeat that flag. If a table has changed, or an older version has read "
    "it, its lines may now name other rows: check a new run"
)


def list_caveats(file: CorrectionFile, data: Arrays, num_moved: int) -> list[str]:
    """List the warnings. ``num_moved``: samples that have changed sides."""
    caveats = []
    advice = advise_checked_labels(file, data)
    if num_moved:
        caveats.append(
            f"{num_moved:,} of {len(file.rows):,} samples have entered or left the test set since the review, so the "
            f"two runs are tested on different samples. {advice or OTHER_CAUSES}"
        )
    elif advice and any(row.is_checked for row in file.rows) and data.val_n is None:  # a cleaned.csv has no parts
        caveats.append(f"samples that guided the corrections may now be in the test set. {advice}")
    if count := sum(row.is_removed and not row.is_left_out and row.suggested in ("", row.label) for row in file.rows):
        caveats.append(
            f"{count_noun(count, 'sample')} that a pruning had removed will train with the old label: to leave one "
            "out, write yes in a column leave_out"
        )
    return caveats


def advise_checked_labels(file: CorrectionFile, data: Arrays) -> str:
    """Return a sentence if the reviewed run had checked labels, and this one has none."""
    if data.checks is not None:
        return ""
    flag = name_flag("checked_labels")
    stage = RunFolder(Path(file.path).parent).stage1
    with contextlib.suppress(UsageError):  # the file need not lie in its run's folder
        if stage.has_run and (checked := stage.read_setup()["config"].get("checked_labels")):
            return f"The reviewed run had {flag} {quote_word(checked)}: repeat that flag"
    return f"The reviewed run had {flag}: repeat that flag" if any(row.is_checked for row in file.rows) else ""

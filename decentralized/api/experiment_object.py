"""An experiment as an object: its table and its figures, read from its folder."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pandas as pd

from decentralized.api.keywords import name_keywords, spell_note
from decentralized.api.run_object import Run, show_in_notebooks
from decentralized.storage.folder_reader import RunFolder
from decentralized.utils.errors import UsageError, unknown_name
from decentralized.utils.user_code import parse_value

if TYPE_CHECKING:
    from matplotlib.figure import Figure

    from decentralized.visualization.experiment_results import Setting


def find_experiment(folder: Path) -> Path | None:
    """Return the record of the latest experiment of a folder; None if it has none, or is a finished run itself."""
    home = RunFolder(folder)
    if home.stage1.has_run or home.is_finished:
        return None
    paths = home.list_experiments_by_turn() or RunFolder(folder / "experiment").list_experiments_by_turn()
    return paths[-1] if paths else None


class Experiment:
    """Give access to the results of an experiment. Printing it shows the table with its marks.

    You get it from ``dl.experiment`` or ``dl.open``. ``folder`` holds table.csv, table.tex and scores.csv.
    """

    def __init__(self, record_path: Path):
        self.folder = record_path.parent
        self._path = record_path
        self._record = RunFolder.read_experiment(record_path)

    @cached_property
    def _settings(self) -> list[Setting]:
        from decentralized.visualization.experiment_results import read_settings

        return read_settings(self.folder, self._record)

    @cached_property
    def table(self) -> pd.DataFrame:
        """Return a table with a row for each setting, method, share and seed.

        Its columns are the settings that differ, ``method``, ``selection``, ``keep``, ``seed``, the test result, such
        as ``test_accuracy``, and the training's ``folder``. ``mark`` and ``p_value`` are the same in all seeds: they
        compare the method with random scores, after Holm's correction.
        """
        rows = {}
        for setting in self._settings:
            flags = {"graph" if name == "mode" else name: parse_value(text) for name, text in setting.flags.items()}
            flags |= setting.training
            for entry in setting.entries.values():
                for seed, value, stage in zip(entry.seeds_S, entry.values_S, entry.stages, strict=True):
                    rows[stage, entry.method] = flags | {  # under auto, stage 1 may stand for several
                        "method": entry.method,
                        "selection": entry.selection or "",
                        "keep": setting.share if entry.is_pruned else 1.0,
                        "seed": seed,
                        f"test_{setting.metric.name}": value,
                        "mark": setting.choose_mark(entry),
                        "p_value": entry.p_value,
                        "folder": os.path.normpath(stage),
                    }
        return pd.DataFrame(list(rows.values())).astype({"p_value": float})

    @cached_property
    def agreement(self) -> pd.DataFrame:
        """Return how far the scores agree between seeds, settings and methods: the table of agreement.csv.

        Its figures are means over ``pairs`` of runs.

        - ``between``: what differs: the seeds, one flag, both, or the methods.
        - ``correlation``: Spearman's correlation of the scores, over the samples that both runs have.
        - ``magnitude_correlation``: the same for the magnitudes, where triage ranks by them.
        - ``overlap``: the samples that both keep, as a share of those that either keeps.
        - ``random_overlap``: the same if one side is pruned by random scores.
        - ``ceiling``: the lower of both settings' own correlations between seeds.
        - ``gap_low``, ``gap_high``: the 95 % interval of ``ceiling`` minus ``correlation``, by a jackknife over the
          seeds. ``gap_p`` is its p-value after Holm's correction.
        """
        from decentralized.visualization.experiment_page import find_agreement

        if (table := find_agreement(self._path)) is None:
            raise UsageError("the experiment has no scores to compare: run it with several methods, settings or seeds.")
        return table

    def plot(
        self,
        name: str | None = None,
        *,
        names: Mapping[str, str] | Sequence[str] | None = None,
        width: float = 6.8,
        methods: str | Sequence[str] = (),
        curves: str | None = None,
    ) -> Figure:
        """Return a Matplotlib figure with a panel for each setting. Its ``get_label()`` returns the caption.

        - ``name``: "accuracy" draws the test result against the kept share, and is the default with several shares.
          "loss" draws the test loss over the epochs, and for up to eight panels the final test results beside it.
          "agreement" draws that table.
        - ``names``: new names of curves, as in ``{"my_score": "Ours"}``.
        - ``width``: in inches. 3.4 fits one column of many journals.
        - ``methods``: draw only these prunings, in one panel, as in ``["if/triage", "el2n/ccs", "random"]``.
        - ``curves``: "workers" draws the mean of the workers' own models. "accuracy" also takes "worst_worker".
        """
        from decentralized.visualization.experiment_agreement import draw_agreement
        from decentralized.visualization.experiment_figures import PLOTS, draw_accuracy, draw_experiment

        if name is None:
            name = "accuracy" if len({setting.share for setting in self._settings}) > 1 else "loss"
        if name not in PLOTS:
            raise unknown_name("plot", name, PLOTS)
        if name == "agreement" and (methods or curves):
            raise UsageError("the agreement is drawn for all methods: leave out methods= and curves=.")
        methods = [methods] if isinstance(methods, str) else methods
        with name_keywords():
            if name == "agreement":
                return show_in_notebooks(draw_agreement(self.agreement, width))
            if name == "accuracy":
                return show_in_notebooks(draw_accuracy([self._path], width, names, methods, curves))
            return show_in_notebooks(draw_experiment([self._path], curves, width, names, methods=methods))

    def __getattr__(self, name: str) -> Any:
        """Answer as a Run, which version 0.4 opened for the seeds of an experiment with one setting."""
        is_of_run = not name.startswith("_") and (name == "seeds" or hasattr(Run, name))
        home = RunFolder(self.folder).parent
        if is_of_run and home.list_seeds() and not home.stage1.has_run:
            return getattr(Run(self.folder.parent), name)
        raise AttributeError(f"an experiment has no {name!r}: open one of the folders in its table with dl.open")

    def __repr__(self) -> str:
        from decentralized.visualization.experiment_agreement import describe_agreement
        from decentralized.visualization.experiment_page import find_agreement
        from decentralized.visualization.experiment_table import format_table

        agreement = find_agreement(self._path)
        lines = [] if agreement is None else describe_agreement(agreement)
        return spell_note("\n".join([format_table(self._settings, self._record), *lines]))

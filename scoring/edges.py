"""``--edges``: how much every edge of the graph helped in every round, stored in influence/edges.zarr.

Legend: T rounds, E edges.
"""

from __future__ import annotations

from pathlib import Path

from decentralized.attribution.cascade import Edges, count_ticks, score_edges
from decentralized.scoring.score_cache import read_sound_scores
from decentralized.scoring.stage1 import Stage1
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.score_files import EDGES, write_scores
from decentralized.utils.process.progress import bar


def load_edges(stage1: Stage1) -> tuple[Edges, Path]:
    """Return the scores of the edges, which refer to the validation loss, and the path where they are stored. They are
    computed unless they were stored for this run and objective."""
    settings = {
        "target": stage1.config.target,
        "run": stage1.job.identity["digest"],
        "rounds": stage1.run.rounds,
        "final_state": stage1.final_state,
    }
    path = RunFolder(stage1.folder).edges_path
    if path.exists():
        stored = read_sound_scores(path, ("helped",), EDGES)
        if stored is not None and stored["settings"] == settings:
            return Edges(stored["helped"], stored["receiver"], stored["sender"]), path
    run = stage1.run
    with bar(count_ticks(run), "edges", "tick", stage1.config.quiet) as shown:
        with run.judged_by(run.val_ids, run.job.samples):
            found = score_edges(run, stage1.config.target, shown.update)
    arrays = {"helped": found.helped_TE, "receiver": found.receiver_E, "sender": found.sender_E}
    path.parent.mkdir(exist_ok=True)
    write_scores(path, arrays, settings, ("helped",), EDGES)
    return found, path

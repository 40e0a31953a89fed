"""Comparisons of format 1 (:mod:`utils.stored.formats`), of which a run kept the last one alone: they do not say which
runs they compare, but that follows from the folder."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from decentralized.utils.stored.run_files import read_json


def first_comparison(folder: Path) -> list[Path]:
    """[comparison.json] where it is all that an older version left."""
    path = folder / "comparison.json"
    left = path.is_file() and "runs" not in read_json(path) and not any(folder.glob("comparison_*.json"))
    return [path] if left else []


def with_runs(path: Path, record: dict[str, Any]) -> dict[str, Any]:
    """The record with what later versions add: ``runs`` and, over several seeds, ``algorithm`` and ``ratio``."""
    if "runs" in record:
        return record
    seeds = sorted(path.parent.glob("seed-*/comparison.json"), key=lambda p: int(p.parent.name.removeprefix("seed-")))
    if "seeds" in record and seeds:
        record = read_json(seeds[0]) | record
    method = record.get("algorithm")
    pruned = "stage2_noprune" if method == "noprune" else f"stage2_{method}_{record.get('ratio', 1):g}"
    within = [f"{seed.parent.name}/" for seed in seeds] if "seeds" in record else [""]
    return {**record, "runs": {"stage1": [f"{w}stage1" for w in within], "stage2": [w + pruned for w in within]}}

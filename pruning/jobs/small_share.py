"""Also prune the digits to a fifth where a command names neither data nor a share: the default share shows little."""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping
from typing import Any

from decentralized.pruning.choosing.kept_samples import select_stage2
from decentralized.pruning.retraining import train_and_compare
from decentralized.pruning.stage2.folders import SMALL_SHARE
from decentralized.training.scoring.stage1 import Stage1
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import say, within
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.pruning_sentences import UNSCORED, describe_kept, format_share
from decentralized.utils.stored.run_files import write_atomically

DATA_OR_SHARE = {"dataset_name", "dataset_path", "stage1_dir", "config", "train_ratio", "choose_ratio", "sweep"}


def needs_small_share(config: PruningConfig, user_flags: Mapping[str, Any]) -> bool:
    """Return whether a command gets the further pruning."""
    is_by_scores = config.only_prunes and config.prunes_by not in (None, *UNSCORED)
    return is_by_scores and config.control and config.dataset_name == "digits" and not user_flags.keys() & DATA_OR_SHARE


def prune_to_small_share(stage1: Stage1, method: str) -> dict[str, Any]:
    """Return its comparison under its name. It was not asked for, so it overwrites nothing and may be left out."""
    careful = dataclasses.replace(stage1, config=dataclasses.replace(stage1.config, overwrite=False))
    last_path = RunFolder(stage1.folder).last_comparison_path
    asked = last_path.read_bytes() if last_path.is_file() else None
    try:
        with within(describe_kept(SMALL_SHARE)):
            return {"small_share": train_and_compare(careful, select_stage2(careful, method, SMALL_SHARE))}
    except UsageError as error:
        say(f"the further pruning to {format_share(SMALL_SHARE)} is left out: {error}")
        return {}
    finally:
        if asked:  # the pruning that was asked for stays the last one
            write_atomically(last_path, lambda file: file.write(asked))

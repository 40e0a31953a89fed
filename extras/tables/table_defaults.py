"""The defaults for tables."""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace as Settings
from typing import Any

from decentralized.utils.args import Config
from decentralized.utils.config.conditions import MAY_RETURN
from decentralized.utils.config.defaults import ProvisionalName
from decentralized.utils.config.network_kinds import find_table_network
from decentralized.utils.config.subject import C, Options, Subject
from decentralized.utils.process.progress import say_once


class Tables(Subject):
    """Give the answers for tables."""

    min_shard = None

    def find_owner_column(self, s: Settings) -> str | None:
        """Return the column of the owners that ``--columns`` names."""
        if not s.columns:
            return None
        from decentralized.extras.tables.columns.column_file import find_flags  # loads pandas

        return find_flags(s.columns).get("owner_column")

    def choose_network(self, s: Settings) -> str:
        """Return the network of ``--weights``, or else the one for tables, which cannot be split into stages."""
        if Path(s.weights or "").is_file():
            return find_table_network(s.weights) or "mlp"
        return "mlp" if s.stages > 1 else ProvisionalName("mlp_table")

    def plan_training(self, s: Settings) -> dict[str, Any]:
        """Leave the length to the number of rows, unless a flag counts epochs."""
        counts_epochs = s.restarts or s.milestones or s.dp_noise  # or each epoch costs privacy
        return {"epochs": 40 if counts_epochs else None, "lr": 0.02}

    def may_keep_best(self, s: Settings) -> bool:
        """Allow it at the default length."""
        return s.epochs is None and MAY_RETURN.counts(s) and not s.application

    def fit_training(self, config: C, samples: int, columns: int) -> C:
        """Give a wide table its own network, and each table its length."""
        if isinstance(config.model, ProvisionalName):
            is_wide = columns >= 40 and samples <= 10 * columns
            config = replace(config, model="mlp_wide" if is_wide else "mlp_table")
            if is_wide:
                many = f"{columns:,} columns are many for {samples:,} rows"
                say_once(f"{many}: the network is mlp_wide; --model mlp_table changes it")
        if config.epochs is None:
            config = replace(config, epochs=choose_table_epochs(samples, config.num_workers, config.batch_size))
        return config

    def choose_read_options(self, config: Config, options: Options, known: Mapping[str, Any]) -> Options:
        """Read the columns as a model that is trained further has read them."""
        if known.get("kind") != "table":
            return options
        return options | {"known_columns": known.get("known_columns") or known["columns"]}

    def advise_owners(self, name: str) -> str:
        """Name the flag."""
        return ", or name the --owner_column"


def choose_table_epochs(rows: int, workers: int, batch_size: int) -> int:
    """Return a hundred epochs, or as many as give a worker 150 to 2,000 steps."""
    steps_per_pass = rows / (workers * batch_size)
    steps = min(max(100 * steps_per_pass, 150), 2000)
    epochs = math.ceil(steps / math.ceil(steps_per_pass))
    return epochs if epochs < 20 else round(epochs, -1)  # a few more rows seldom change the name of a run

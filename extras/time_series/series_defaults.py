"""The defaults for time series."""

from __future__ import annotations

from collections.abc import Mapping
from types import SimpleNamespace as Settings
from typing import Any

from decentralized.utils.args import Config
from decentralized.utils.config.subject import Options, Subject


class TimeSeries(Subject):
    """Give the answers for time series."""

    graph = "exponential"
    neighbors = 8
    owner = "time series"

    def choose_network(self, s: Settings) -> str:
        """Return the recurrent network that forecasts."""
        return "lstm_ar"

    def has_owners(self, s: Settings) -> bool:
        """Make each site a worker."""
        return True

    def plan_training(self, s: Settings) -> dict[str, Any]:
        """Return a short training in small batches."""
        return {"epochs": 6 if s.data == "air" else 10, "batch_size": 8, "lr": 0.2}

    def choose_read_options(self, config: Config, options: Options, known: Mapping[str, Any]) -> Options:
        """Take nothing from a model that is trained further."""
        return options

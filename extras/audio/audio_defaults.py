"""The defaults for audio. Its spectrograms train as images do."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from types import SimpleNamespace as Settings
from typing import Any

from decentralized.utils.args import Config
from decentralized.utils.config.subject import C, Options, Subject


class Audio(Subject):
    """Give the answers for audio clips."""

    def choose_network(self, s: Settings) -> str:
        """Return the plain CNN."""
        return "cnn"

    def fit_flags(self, config: C, load_data: Callable[[C], Any]) -> C:
        """Raise ``--sound_seconds`` and ``--sample_rate`` to what the data need."""
        from decentralized.extras.fitting_length import fit_lengths  # loads PyTorch

        return fit_lengths(config, load_data)

    def choose_read_options(self, config: Config, options: Options, known: Mapping[str, Any]) -> Options:
        """Take nothing from a model that is trained further."""
        return options

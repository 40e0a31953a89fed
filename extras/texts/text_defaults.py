"""The defaults for texts."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from types import SimpleNamespace as Settings
from typing import Any

from decentralized.utils.args import Config
from decentralized.utils.config.defaults import SGD
from decentralized.utils.config.network_kinds import models_language
from decentralized.utils.config.subject import C, Options, Subject


class Texts(Subject):
    """Give the answers for texts."""

    prefers_adam = True
    has_tokens = True

    def choose_network(self, s: Settings) -> str:
        """Return the encoder that classifies texts."""
        return "transformer"

    def has_owners(self, s: Settings) -> bool:
        """Take the files for the owners if a language model learns from them."""
        return models_language(s.model) or bool(s.owner_column)

    def plan_training(self, s: Settings) -> dict[str, Any]:
        """Return a short training in small batches."""
        return {"epochs": 10, "batch_size": 8, "lr": 0.01 if s.optimizer in SGD else 0.001}

    def fit_flags(self, config: C, load_data: Callable[[C], Any]) -> C:
        """Raise ``--context`` to what the data need."""
        from decentralized.extras.fitting_length import fit_lengths  # loads PyTorch

        return fit_lengths(config, load_data)

    def choose_read_options(self, config: Config, options: Options, known: Mapping[str, Any]) -> Options:
        """Add the task and the tokenizer. A model that is trained further keeps its own."""
        from decentralized.extras.texts.tokens import rules_of  # loads NumPy

        options = options | {"language": models_language(config.model), "tokenizer": rules_of(config.tokenizer)}
        options.setdefault("are_owners_workers", config.partition == "natural")
        if "tokenizer" in known:
            options["tokenizer"] = known["tokenizer"]
        return options

    def advise_owners(self, name: str) -> str:
        """Name the flag."""
        return ", or name the --owner_column"

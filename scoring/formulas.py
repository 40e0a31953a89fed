"""Choose between the two formulas of DICE and Delete (utils/influence.py), and say which one scores.

The published formulas add up the steps of a training, and predict its retraining while it is short. The centred ones
read only late models. They predict a short training worse, and find more wrong labels after a long one. The limits are
from docs/measurements/influence-results.md.

The choice follows from the settings and the number of training samples, never from a result. So it is known before the
training, and is the same in every command. A run that gets more epochs is judged by its new length, and its old scores
move to the copy of the shorter run.
"""

from __future__ import annotations

import math
import warnings
from collections.abc import Sequence

from decentralized.storage.pruning_sentences import OTHER_NAMES_OF_IF, spell_method
from decentralized.training.core.data_split import load_data, resolve_workers, split_ids
from decentralized.utils.config.algorithm_flags import IN_STEPS
from decentralized.utils.config.pruning_flags import WITH_TWO_FORMULAS, PruningConfig
from decentralized.utils.process.progress import say_once
from decentralized.utils.registry import INFLUENCE, is_of_user

# Learning rate / (1 - momentum) x steps. At 15 the published formulas led on an MLP, and at 17 the centred ones on the
# default CNN for images.
FARTHEST_PUBLISHED = 16
# Learning rate x steps, since momentum does not lengthen Adam's steps. The published formulas had an LDS of 0.7 at
# 0.06. Beyond, neither formula was reliable, and the centred one pruned better.
FARTHEST_WITH_ADAM = 0.1

MEANING_OF_CENTRED = "centred: our change to the paper's formula, made to find wrong labels (docs/manual/experiment.md)"

# Why scores may not predict retraining:
LONG_TRAINING = "dice and delete suit only shorter trainings; use cascade or kfac"
CENTRED_AND_LONG = "neither formula predicts so long a training; use cascade or kfac"
CENTRED_AND_SHORT = "the published formula predicts this training better; use --score_formula published"


def has_two_formulas(method: str) -> bool:
    """Tell whether a method is the built-in DICE or Delete."""
    return method in WITH_TWO_FORMULAS and not is_of_user(INFLUENCE, method)


def is_centred(config: PruningConfig, method: str) -> bool:
    """Tell whether a method gives centred scores."""
    return method in WITH_TWO_FORMULAS and (config.score_formula or choose_default_formula(config, method)) == "centred"


def choose_default_formula(config: PruningConfig, method: str) -> str:
    """Return the formula of a method where no flag names one."""
    is_published = config.implies_published_formula(method) or is_short(config)
    return "published" if is_published else "centred"


def is_short(config: PruningConfig) -> bool:
    """Tell whether the published formulas predict a training better. ``--patience`` does not count, since seeds of one
    experiment would then differ in their formulas."""
    config = resolve_workers(config)
    train_ids, _ = split_ids(config, load_data(config))
    steps_per_epoch = math.ceil(len(train_ids) / (config.num_workers * config.batch_size))
    steps = math.ceil(config.epochs * steps_per_epoch)
    if config.max_rounds:
        round_steps = config.local_steps if IN_STEPS.counts(config) else config.local_epochs * steps_per_epoch
        steps = min(steps, math.ceil(config.max_rounds * round_steps))
    if uses_sgd(config):
        return config.lr / (1 - config.momentum) * steps <= FARTHEST_PUBLISHED
    return config.lr * steps <= FARTHEST_WITH_ADAM


def uses_sgd(config: PruningConfig) -> bool:
    """Tell whether the optimizer is SGD, with either kind of momentum."""
    return config.optimizer in ("sgd", "nesterov")


def name_formula(config: PruningConfig, method: str) -> str:
    """Return the name of a built-in method in files. It has the formula unless that is the run's default."""
    is_named = method in WITH_TWO_FORMULAS and config.score_formula is not None
    if is_named and config.score_formula != choose_default_formula(config, method):
        return f"{method}_{config.score_formula}"
    return method


def strip_formula(label: str) -> str:
    """Return the method that :func:`name_formula` has given this name. Other names stay."""
    if label in OTHER_NAMES_OF_IF:
        return "if"
    method, _, formula = label.rpartition("_")
    return method if has_two_formulas(method) and formula in ("centred", "published") else label


def announce_formula(config: PruningConfig, method: str) -> None:
    """Say by which formula a method scores. Warn of the centred one where the other would predict better."""
    if not has_two_formulas(method):
        return
    name = spell_method(method)
    lines = [f"{name} uses the published formula; --score_formula changes it"]
    if is_centred(config, method):
        lines = [f"{name} uses the centred formula; --score_formula published follows the paper", MEANING_OF_CENTRED]
        if not is_short(config):
            lines[-1] += "; it predicts the loss after a retraining poorly"
        elif not config.audit:  # which measures it
            warnings.warn(f"{describe_doubt([name], CENTRED_AND_SHORT)} (docs/manual/influence.md)", stacklevel=3)
    for line in [] if config.quiet else lines:
        say_once(line)


def describe_doubt(names: Sequence[str], reason: str) -> str:
    """Return the warning of methods whose scores may be wrong."""
    return f"scores of {', '.join(names)} are unlikely to predict retraining: {reason}"

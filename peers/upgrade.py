"""Open and continue the teams of older versions. No other code asks for the format of a team.

A team file is never rewritten, because its digest names the run. Every team opens. Whether it goes on depends on its
journal: the owners cannot replay it alone, so they go on only where this version makes the same exchanges.

    private, any format     goes on if its data and its network are the same; a new run would spend budget again
    format 20               goes on
    format 19               goes on, unless it has begun with shared statistics of BatchNorm, which it sent whole
    format 18               goes on
    format 17               goes on, unless it has --amp
    formats 8 to 16         refused

Up to format 18, the last round was a full one even if it went beyond --epochs. A training that began so is refused too.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any, Protocol

from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.formats import FORMAT
from decentralized.storage.recorded_columns import add_recorded_reading
from decentralized.storage.upgrade import (
    COUNTED_NAMES,
    UNSCALED_NETWORKS,
    has_full_last_round,
    is_older,
    read_run_config,
)
from decentralized.training.core.prepared_job import Job
from decentralized.training.protocols import has_whole_rounds
from decentralized.utils.args import Config
from decentralized.utils.config.from_record import recorded_fields
from decentralized.utils.config.skew_flags import REMEDIES
from decentralized.utils.errors import UsageError
from decentralized.utils.process.shell_words import quote_word

FIRST_CONTINUED = 17
FIRST_WITH_REMEDIES = 19
FIRST_ALIKE = 18  # from this format on, --amp and the sums of prunings are as in this version
FIRST_WITH_OWN_STATISTICS = 20  # it also added two exchanges, and changed the defaults that recall_defaults lists
FIRST_WITH_LEARNING = 21  # from this format on, triage reads the learning record, and its test has a temperature
FIRST_WITHOUT_HITS = 21  # in the search for the best round
LAST_WITH_RULES = 18  # up to this format, the reading of tables and texts named the format
WARNING = "warning: "
CHANGED_DEFAULTS = (
    "model", "trainable", "pretrained", "protocol", "qg_momentum", "mode", "optimizer", "momentum", "epochs",
    "batch_size", "lr", "eps", "wd", "scheduler", "gamma", "warmup_step", "worker_weights", *REMEDIES,
    "recorded_reading",
)  # fmt: skip


class Team(Protocol):
    """Say what is read here of a team's file (team_file.py)."""

    @property
    def path(self) -> Any: ...

    @property
    def terms(self) -> Any: ...


def check_team_goes_on(team: Team, folder: Path | None = None) -> None:
    """Raise UsageError where this version cannot follow a team's journal. ``folder``: of the owner's run, if known."""
    terms = team.terms
    if terms.privacy is not None:
        return
    if terms.format < FIRST_CONTINUED:
        reason = "this version exchanges other messages"
    elif terms.format < FIRST_ALIKE and terms.config.get("amp"):
        reason = "this version rounds differently under --amp"
    else:
        return
    model_path = "MODEL.safetensors"
    if folder is not None and RunFolder(folder).stage1.model_path.is_file():
        model_path = quote_word(RunFolder(folder).stage1.model_path)
    raise UsageError(
        f"{team.path} is of format {terms.format}, and {reason}, so its run cannot go on. Its reports, models and "
        f"prunings still open. Make a new team file with 'python -m decentralized peers next {quote_word(team.path)}'; "
        f"to start from a finished model, add --weights {model_path}."
    )


def check_rounds_go_on(job: Job, stage: RunFolder) -> None:
    """Raise UsageError where an older version has begun this training with other rounds or other messages."""
    if not stage.has_run or not is_older(record := read_run_config(stage.config_path)):
        return
    if job.engine.sharing is not None and record["format"] < FIRST_WITH_OWN_STATISTICS:
        reason = "whose messages held each owner's own statistics of BatchNorm"
    elif has_full_last_round(record) and not has_whole_rounds(job):
        reason = "whose last round went beyond --epochs"
    else:
        return
    raise UsageError(
        f"the run {stage.path} is of format {record['format']}, {reason}, so it cannot go on. Its results still open. "
        "Let all owners use the version that began it, or make a new team file with 'next'."
    )


def recall_defaults(team: Team, flags: Mapping[str, Any], folder: Path | None) -> dict[str, Any]:
    """Return the defaults with which an older version has begun an owner's run. A team file has only the flags."""
    plain: dict[str, Any] = {"recorded_reading": (COUNTED_NAMES,)} if is_older_team(team.terms.format) else {}
    if team.terms.format >= FIRST_WITH_OWN_STATISTICS:
        return plain
    if team.terms.format < FIRST_WITH_REMEDIES:
        plain |= {name: getattr(Config, name) for name in REMEDIES}
    plain["separate_tests"] = False  # the owners keep their splits
    plain["keep_best"] = False  # whose sum the journal of an older team lacks
    plain["winograd"] = False
    if flags.get("model") in UNSCALED_NETWORKS:
        plain |= {"head_scale": 1.0, "epochs": 10}
    if flags.get("model") == "squeezenet":
        plain["mirrored_weights"] = False
        if not flags.get("recipe"):
            plain["logit_adjustment"] = 0.0
    if flags.get("model") == "resnet_quick":
        plain["photo_augment"] = "shift_flip"
    if team.terms.privacy is not None:  # its record is written at the end
        return {"pretrained": str(flags.get("model")).startswith("hf:"), "separate_tests": False}
    if folder is None or not RunFolder(folder).stage1.has_run:
        return plain
    path = str(RunFolder(folder).stage1.config_path)
    record = {"config": add_recorded_reading(path, read_run_config(path))["config"], "execution": {}}
    record["config"] = {name: record["config"][name] for name in CHANGED_DEFAULTS if name in record["config"]}
    return plain | recorded_fields(path, record, Config)


def is_older_team(team_format: int) -> bool:
    """Return whether an older version has made the team file."""
    return team_format < FORMAT


def has_further_exchanges(team_format: int) -> bool:
    """Return whether the owners agree on a regression's linear features, and count missing second derivatives."""
    return team_format >= FIRST_WITH_OWN_STATISTICS


def count_validation_sums(team_format: int) -> int:
    """Return the numbers that a journal has for each round of the search for the best one. The first is the loss."""
    return 1 if team_format >= FIRST_WITHOUT_HITS else 2


def sums_further_checks(team_format: int) -> bool:
    """Return whether the owners have agreed to the sums for the verdict on owners, the fallback and picked checks."""
    return team_format >= FIRST_WITH_REMEDIES


def mention_older_version(team_format: int) -> str:
    """Return a further sentence for the error that an owner's data or network are not those of its run."""
    if not is_older_team(team_format):
        return ""
    return (
        f" If you have changed nothing, this version differs from the one that began the run (format {team_format}): "
        "let all owners finish it with that one."
    )


def list_simulation_notes(team_format: int) -> list[str]:
    """Return the warning that a simulation need not repeat what the team's own version has computed."""
    if team_format >= FIRST_ALIKE:
        return []
    return [f"the team file is of format {team_format}: this version trains in its own way, so results may differ"]


def sums_tempered_losses(team_format: int) -> bool:
    """Return whether a team's test of harm fits a temperature, which takes one more sum."""
    return team_format >= FIRST_WITH_LEARNING


def list_share_notes(team_format: int, is_large: bool) -> list[str]:
    """Return the note that a share is not filled as the team's own version would have filled it."""
    if team_format >= (FIRST_WITH_LEARNING if is_large else FIRST_ALIKE):
        return []
    return [f"the team is of format {team_format}, whose version may have kept other samples for this share"]


def list_private_notes(team: Team) -> list[str]:
    """Return the note that the remaining sums of a private run are of features which this version computes."""
    if team.terms.format >= FIRST_ALIKE or team.terms.config.get("dataset_name") == "table":
        return []
    return [f"the team is of format {team.terms.format}: this version may round features differently"]


def sums_verdict_guards(team_format: int) -> bool:
    """Return whether a verdict ends with the sums that can withhold it. In format 17 the owners did not agree to send
    these, and some may have ended a pruning without them."""
    return team_format >= FIRST_ALIKE


def restore_reading(reading: Mapping[str, Any], team_format: int) -> dict[str, Any]:
    """Return a reading as the team's version had it. Digests in the owners' journals and states cover these entries."""
    restored = dict(reading)
    if team_format <= LAST_WITH_RULES and reading.get("kind") in ("table", "text"):
        restored["rules"] = team_format
        if reading["kind"] == "table":
            restored["is_described"] = True
    return restored


def find_slips(notes: list[str]) -> list[str]:
    """Return the warnings among the notes of an agreed.json of format 8, which does not list them under ``slips``."""
    return [note.removeprefix(WARNING) for note in notes if note.startswith(WARNING)]

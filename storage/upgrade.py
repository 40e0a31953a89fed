"""Upgrade the records of an older run in memory. The files stay as they are, since a ledger may have signed them.

After the upgrade, ``format`` is that of the version which began the run. Only the gate asks for it
(training/storage/same_run.py).
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from decentralized.storage.checked_json import read_json
from decentralized.storage.formats import FORMAT
from decentralized.utils.registry import get_reader_name

Json = dict[str, Any]
UNSCALED_NETWORKS = ("cnn_quick", "squeezenet_bn", "resnet_quick")  # up to format 19, their heads had the scale 1
OWN_DATA = r"(?!(digits|svhn|cifar100?|tinyimagenet|(fashion|k)?mnist|elpv|air|timeseries(-\w+)?|None)$).*"
# Words of the setting recorded_reading:
COUNTED_NAMES = "counted_names"  # rare full names were persons only if there were over 30
PLAIN_LISTS = "plain_lists"  # class weights have counted unlisted samples too, and a mask was read as ids


def read_run_config(path: str | os.PathLike[str]) -> Json:
    """Return the config.json of a run or an application as this version writes it."""
    return upgrade_record(read_json(path))


def upgrade_record(stored: Json) -> Json:
    """Return a config.json as this version writes it. Settings alone, and damaged records, are left to their reader."""
    config, execution = stored.get("config"), stored.get("execution", {})
    if not isinstance(config, dict) or not isinstance(execution, dict) or not stored.keys() & {"identity", "execution"}:
        return stored
    run_format = find_format(stored)
    if not isinstance(run_format, int) or run_format >= FORMAT:
        return stored
    record = stored | {"format": run_format, "config": upgrade_settings(config, run_format)}
    if execution:
        record["execution"] = {"batch_parts": 1} | {name: one for name, one in execution.items() if name != "rules"}
        if run_format == 19 and config.get("mode") == "all":
            record["execution"]["backward_share"] = 0.5
    return record


def find_format(stored: Json) -> int:
    """Return the format of the version that began a run. Up to format 18, a newer version could follow older rules."""
    if stored.get("format") == FORMAT:
        return FORMAT
    if "identity" not in stored and "format" not in stored:
        return 1
    if "execution" in stored:
        return stored["execution"].get("rules", 2 if stored.get("format", 2) <= 18 else stored["format"])
    return stored["config"].get("rules") or stored.get("format", 2)  # an application has no execution


def is_older(record: Mapping[str, Any]) -> bool:
    """Return whether an older version began the run of an upgraded record."""
    return isinstance(record.get("format"), int) and record["format"] < FORMAT


def has_full_last_round(record: Mapping[str, Any]) -> bool:
    """Return whether the version of an upgraded record made a full last round, even if that went beyond --epochs."""
    return is_older(record) and record["format"] <= 18


def has_former_name(record: Mapping[str, Any]) -> bool:
    """Return whether the version of an upgraded record left other settings out of a run's automatic name."""
    return is_older(record) and record["format"] <= 19


def has_former_selections(record: Mapping[str, Any]) -> bool:
    """Return whether the version of an upgraded record pruned without a learning record."""
    return is_older(record) and record["format"] <= 20


def upgrade_settings(stored: Mapping[str, Any], run_format: int) -> Json:
    """Return the settings under which this version would make the same run."""
    settings = {name: value for name, value in stored.items() if name not in ("rules", "tensorboard", "model_A")}
    if stored.get("model_A") and not stored.get("keep_samples"):  # a stage 2 has its own network under "model"
        settings["model"] = stored["model_A"]
    if stored.get("dataset_name") == "audiofolder":
        settings.setdefault("sample_rate", 8000)  # which now follows the files
    if re.fullmatch(OWN_DATA, str(stored.get("dataset_name"))):
        settings.setdefault("separate_tests", False)  # the run keeps its split
    if words := list_former_readings(stored):
        settings["recorded_reading"] = list(dict.fromkeys([*stored.get("recorded_reading", ()), *words]))
    if stored.get("dataset_name") == "svhn" and run_format <= 19:
        settings["photo_augment"] = "none"
    is_of_files = get_reader_name(stored.get("dataset_name")) == "imagefolder"
    if settings.get("model") == "resnet_quick" and is_of_files and run_format <= 19:
        settings["photo_augment"] = stored.get("photo_augment") or "shift_flip"  # which crops images with a direction
    settings.setdefault("winograd", False)
    if settings.get("model") in UNSCALED_NETWORKS or settings.get("model_B") in UNSCALED_NETWORKS:
        settings.setdefault("head_scale", 1.0)
    if stored.get("tensorboard"):
        settings["log"] = list(dict.fromkeys([*stored.get("log", ()), "tensorboard"]))
    for name in ("model", "model_B"):
        if settings.get(name):
            settings[name] = upgrade_network_name(settings[name], run_format)
    return settings


def list_former_readings(stored: Mapping[str, Any]) -> list[str]:
    """Return the words of ``recorded_reading`` by which a run up to format 20 keeps its persons and its weights."""
    words = []
    if re.fullmatch(OWN_DATA, str(stored.get("dataset_name"))):
        words.append(COUNTED_NAMES)
    has_other_counts = stored.get("class_weights") and (stored.get("keep_samples") or stored.get("new_labels"))
    if has_other_counts or stored.get("drop_samples"):
        words.append(PLAIN_LISTS)
    return words


def upgrade_network_name(name: str, stored_format: int) -> str:
    """Return today's name of the network that had this name in a format."""
    return "resnet9_pooled" if name == "resnet9_smooth" and stored_format <= 6 else name


def upgrade_length(config: Json, summary: Mapping[str, Any]) -> Json:
    """Return the settings of a finished run with its true length. Up to format 18, the last round was a full one even
    if it went beyond the ``asked_epochs``."""
    if "asked_epochs" not in summary:
        return config
    return config | {"epochs": round(config["epochs"] * summary["epochs"] / summary["asked_epochs"], 2)}


def upgrade_comparison(path: Path, stored: Json) -> Json:
    """Return a comparison with what format 1 did not record: the folders of its ``runs`` and, over several seeds,
    ``algorithm`` and ``ratio``."""
    if "runs" in stored:
        return stored
    prefixes = [""]
    if "seeds" in stored:
        of_seeds = sorted(path.parent.glob(f"seed-*/{path.name}"), key=lambda one: (len(str(one)), one))
        prefixes = [f"{one.parent.name}/" for one in of_seeds]
        if of_seeds:
            stored = read_json(of_seeds[0]) | stored
    method = stored.get("algorithm")
    pruned = "stage2_noprune" if method == "noprune" else f"stage2_{method}_{stored.get('ratio', 1):g}"
    runs = {"stage1": [f"{prefix}stage1" for prefix in prefixes], "stage2": [prefix + pruned for prefix in prefixes]}
    return {**stored, "runs": runs}


def upgrade_trainer_state(stored: Json, row_bytes: int) -> Json:
    """Return the state in a checkpoint with the bytes that were sent, and with the best round."""
    stopping = {"best_round": 0, **stored["early_stopping"]}
    return {"bytes": stored["messages"] * row_bytes, **stored, "early_stopping": stopping}


def upgrade_explanations(stored: Json) -> Json:
    """Return an explain.json with its method and what that measures. Up to format 13, these were always the same."""
    return {"method": "cascade", "quantity": "loss", **stored}


def upgrade_smoothness(stored: Json, audit: Json) -> Json:
    """Return a smoothness.json. Older versions wrote its entries only into audit.json."""
    if stored or not audit.get("metasmoothness"):
        return stored
    return {**audit["metasmoothness"], "fraction": audit["fraction"]}


def upgrade_test_corrections(stored: Json) -> Json:
    """Return the config.json of a corrected run with ``test_corrections``. Up to format 9, all corrections count."""
    return {"test_corrections": stored["files"]["corrections"], **stored}


def upgrade_derivative(stored: Json, config: Mapping[str, Any]) -> Json:
    """Return a config.json with ``no_derivative``, which its settings decided before it was recorded."""
    if "no_derivative" in stored:
        return stored
    usual = {"aggregation": "mean", "init": "common", "byzantine": None, "dp_noise": None}
    obstacles = [name for name, value in usual.items() if config.get(name, value) != value]
    if config.get("optimizer", "sgd") not in ("sgd", "nesterov", "adam", "adamw"):
        obstacles.append("optimizer")
    if config.get("protocol") in ("fedasync", "choco"):
        obstacles.append("protocol")
    return stored | {"no_derivative": ", ".join(obstacles) or None}

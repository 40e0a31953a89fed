"""Store personal models beside the model file of a run, and open them.

    stage1/model.safetensors                 the common model, which holds nothing of them
    stage1/personal/K-NAME.safetensors       what the model of owner K adds to it

Legend: D floats of a row.
"""

from __future__ import annotations

import copy
import dataclasses
import json
import re
from pathlib import Path
from typing import Any

from torch import Tensor

from decentralized.extras.personal.adapted_layer import Layer
from decentralized.extras.personal.owner_fit import load_network, read_last_layer
from decentralized.extras.personal.personal_model import PersonalModel, personalize_network
from decentralized.extras.personal.simple_model import restore_simple_model
from decentralized.networks import find_head
from decentralized.networks.model_files import digest_content
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.formats import FORMAT, check_format
from decentralized.storage.tensor_files import PRIVATE, read_tensor_file, write_tensor_file
from decentralized.training.core.frozen_features import take_raw_features
from decentralized.training.core.prepared_job import Job
from decentralized.training.prediction.trained_model import TrainedModel, model_file
from decentralized.utils.digest import digest_tensors
from decentralized.utils.errors import UsageError, unknown_name
from decentralized.utils.files import parse_json

LONGEST_NAME = 40  # letters of an owner's name in the name of its file
OWNER_HELP = "use the personal model of this owner, or of the worker with this number (default: the averaged model)"
SIMPLE = "simple."  # begins the names of the simple model's tensors


def locate_personal_file(stage: RunFolder, worker: int, owner: str) -> Path:
    """Return the path of an owner's file. The number keeps apart names that a file system would not."""
    plain_name = re.sub(r"[^A-Za-z0-9]+", "_", owner)[:LONGEST_NAME].strip("_")
    has_own_name = plain_name not in ("", str(worker))
    return stage.personal_path / (f"{worker}-{plain_name}.safetensors" if has_own_name else f"{worker}.safetensors")


def write_personal_file(path: Path, owner: str, personal: PersonalModel, job: Job, model_1D: Tensor) -> None:
    """Write a personal model that was fitted to this job and common model, readable by this user alone."""
    layer = convert_for_model_file(job, personal.layer)
    tensors = {"weight": layer.weight_CH, "bias": layer.bias_C}
    if personal.simple is not None and personal.simple_share:
        tensors |= personal.simple.state_dict(prefix=SIMPLE)
    common = convert_for_model_file(job, read_last_layer(load_network(job, model_1D)))
    notes = {"format": FORMAT, "owner": owner, "simple_share": personal.simple_share}
    notes["common"] = digest_last_layer(common.weight_CH)
    notes["digest"] = digest_content(tensors, notes)
    path.parent.mkdir(parents=True, exist_ok=True)
    write_tensor_file(path, tensors, {"personal": json.dumps(notes, sort_keys=True)}, PRIVATE)


def convert_for_model_file(job: Job, layer: Layer) -> Layer:
    """Return a last layer of the job as the network of its model file needs it: for raw features, in float32."""
    state = {"weight": layer.weight_CH, "bias": layer.bias_C}
    if job.frozen is not None:
        state = take_raw_features(state, job.frozen.mean_F, job.frozen.std_F)
    return Layer(state["weight"].float(), state["bias"].float())


def digest_last_layer(weight_CH: Tensor) -> str:
    """Return the digest by which a personal file knows its common model."""
    return digest_tensors({"weight": weight_CH.detach()})


def personalize_model(common: TrainedModel, run: str | Path, owner: str | int) -> TrainedModel:
    """Return the personal model of an owner, and leave the common model as it is.

    ``run``: the folder or the model file that the common model comes from. Raise UsageError where the owner has no
    personal model there.
    """
    path = find_personal_file(RunFolder(model_file(run).parent), str(owner))
    tensors, notes = read_personal_file(path, has_tensors=True)
    if notes.get("digest") != digest_content(tensors, notes):
        raise UsageError(f"{path} is damaged (its checksum does not match): restore it, or train the run again.")
    if notes["common"] != digest_last_layer(find_head(common.network)[1].weight):
        raise UsageError(f"{path} belongs to another averaged model: put it beside the model.safetensors of its run.")
    simple_state = {name.removeprefix(SIMPLE): tensor for name, tensor in tensors.items() if name.startswith(SIMPLE)}
    simple = restore_simple_model(simple_state) if simple_state else None
    personal = PersonalModel(Layer(tensors["weight"], tensors["bias"]), simple, notes["simple_share"])
    network = personalize_network(copy.deepcopy(common.network), personal)
    return dataclasses.replace(common, network=network, privacy=None)  # it was fitted without noise


def find_personal_file(stage: RunFolder, owner: str) -> Path:
    """Return the file of an owner, whose name may be given in any letter case. Raise UsageError without one."""
    paths = {}
    damages = []
    for path in sorted(stage.personal_path.glob("*.safetensors")):
        try:
            paths[read_personal_file(path, has_tensors=False)[1]["owner"]] = path
        except UsageError as error:  # the file of another owner does not matter
            damages.append(error)
    by_folded_name = {name.casefold(): path for name, path in paths.items()}
    if found := paths.get(owner) or by_folded_name.get(owner.casefold()):
        return found
    if damages:
        raise damages[0]
    if not paths:
        raise UsageError(
            f"there are no personal models in {stage.personal_path}: leave out the owner, or train with named owners "
            "or --personal (docs/manual/personal.md)."
        )
    raise unknown_name("owner", owner, paths)


def read_personal_file(path: Path, has_tensors: bool) -> tuple[dict[str, Tensor], dict[str, Any]]:
    """Return the tensors of a file, if they are asked for, and its notes. Raise UsageError where it is unreadable."""
    try:
        tensors, metadata = read_tensor_file(path, lambda _: has_tensors)
        notes = parse_json(metadata["personal"])
        notes["owner"] = str(notes["owner"])
    except OSError as error:
        raise UsageError(f"cannot read {path}: {error}. Only the user who trained it may read it.") from error
    except (KeyError, TypeError, ValueError) as error:
        raise UsageError(f"{path} is damaged or not a personal model: restore it, or train the run again.") from error
    check_format(path, notes)
    return tensors, notes

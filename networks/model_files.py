"""The tensors and the metadata of model files.

The metadata have a blueprint, by which :func:`networks.build_from_blueprint` builds the network:

    model           its name
    sizes, start    further arguments of the function that builds it, and its seed
    code            of a user's network: a digest, which tells files of one name apart
    options         those of --option that the function takes
    smooth_layers   true, or 'partly' (networks/architectures/smooth.py)
    lora_rank, shares_frozen
    hub             of ``hf:`` networks: their configuration, which replaces the hub
    built_for       the shape of the samples that it was made for, where it was then trained on others
    frozen, head    the parameters that are not trained, and its last layer, where the rest does not say so
    form            of inputs that it gets as a program gave them (networks/own_forms.py)
    adaptation      of a published network for images (networks/fine_tuning.py)
    fixed_statistics  the layers of BatchNorm that the user's code has set to evaluation

The model of a pruned run or of a baseline borrows its frozen tensors from stage 1 of its run.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Any

from torch import Tensor

from decentralized.networks.model_upgrade import parse_metadata, upgrade_model
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.formats import FORMAT, check_format
from decentralized.storage.tensor_files import SHARED, read_tensor_file, write_tensor_file
from decentralized.utils.digest import digest_json, digest_tensors
from decentralized.utils.errors import UsageError

BLUEPRINT = """
    model sizes options start smooth_layers lora_rank shares_frozen hub built_for frozen head form
    adaptation fixed_statistics code
""".split()


def select_blueprint(metadata: Mapping[str, Any]) -> dict[str, Any]:
    """Return the part of the metadata that says how the network is built."""
    return {key: metadata[key] for key in BLUEPRINT if key in metadata}


def write_model_file(
    path: Path, state: Mapping[str, Tensor], metadata: Mapping[str, Any], frozen: Collection[str] = ()
) -> None:
    """Write a model file, without the ``frozen`` tensors where stage 1 of its run has the same."""
    tensors = {key: value.detach().cpu().contiguous() for key, value in state.items()}
    metadata = {key: value for key, value in metadata.items() if key != "borrowed"} | {"format": FORMAT}
    if frozen and (lender := find_lender(path)) is not None:
        borrowed = {"names": sorted(frozen), "digest": digest_tensors({name: tensors[name] for name in frozen})}
        if read_borrowed(lender, borrowed) is not None:
            tensors = {key: value for key, value in tensors.items() if key not in frozen}
            metadata["borrowed"] = borrowed
    metadata["digest"] = digest_content(tensors, metadata)
    try:
        write_tensor_file(path, tensors, {"network": json.dumps(metadata, sort_keys=True)}, SHARED)
    except OSError as error:
        raise UsageError(f"cannot write {path}: {error}. Free some disk space or choose another folder.") from error


def read_model_file(path: Path) -> tuple[dict[str, Tensor], dict[str, Any]]:
    """Return all tensors of a model, and its metadata. Raise UsageError where the file is missing, damaged or of a
    newer format, and where its frozen tensors are not found."""
    if not path.is_file():
        raise UsageError(f"there is no model file {path}: give the path of the model.safetensors of a run.")
    try:
        state, said = read_tensor_file(path)
    except (ValueError, OSError) as error:
        raise UsageError(f"{path} is damaged or not a safetensors file: write it again or use another.") from error
    try:
        metadata = parse_metadata(said)
        check_format(path, metadata)
        plain = {"model": str(metadata["model"]), "num_outputs": int(metadata["num_outputs"])}
        plain["input_shape"] = tuple(int(size) for size in metadata["input_shape"])
    except UsageError:
        raise
    except (AttributeError, KeyError, TypeError, ValueError) as error:
        raise UsageError(
            f"{path} does not contain the name of its network: give the model.safetensors of a run."
        ) from error
    if "digest" in metadata and metadata["digest"] != digest_content(state, metadata):  # older versions wrote none
        raise UsageError(f"{path} is damaged (its checksum does not match): write it again or use another.")
    if "borrowed" in metadata:
        lender = find_lender(path)
        frozen = read_borrowed(lender, metadata["borrowed"]) if lender else None
        if frozen is None:
            raise UsageError(
                f"{path} shares its frozen weights with stage1/model.safetensors of its run, which is missing or "
                "another one: copy the whole folder of the run, or export the model from there."
            )
        state |= frozen
    return state, upgrade_model(path, metadata | plain)


def read_metadata(path: Path) -> dict[str, Any] | None:
    """Return the metadata of a model file without its tensors; None of any other file."""
    try:
        metadata = parse_metadata(read_tensor_file(path, lambda _: False)[1])
    except (OSError, TypeError, ValueError):
        return None
    if "model" not in metadata or not metadata["input_shape"]:
        return None
    return upgrade_model(path, metadata)


def digest_content(tensors: Mapping[str, Tensor], metadata: Mapping[str, Any]) -> str:
    """Return the digest of everything that a file holds: safetensors keeps no checksum."""
    notes = {key: value for key, value in metadata.items() if key != "digest"}
    return digest_json({"tensors": digest_tensors(tensors), "notes": notes})


def find_lender(path: Path) -> Path | None:
    """Return the model file of stage 1 of the run in which another model file lies, if there is one."""
    stage = RunFolder(path.resolve().parent)
    lender = stage.parent.unpruned.stage1.model_path
    return lender if not stage.is_stage1 and lender.is_file() else None


def read_borrowed(lender: Path, borrowed: Mapping[str, Any]) -> dict[str, Tensor] | None:
    """Return the tensors of these names and this digest from a model file; None where it has others."""
    try:
        state = read_tensor_file(lender)[0]
        found = {name: state[name] for name in borrowed["names"]}
    except (OSError, KeyError, ValueError):
        return None
    return found if digest_tensors(found) == borrowed["digest"] else None


def complete_borrowers(stage1: Path) -> None:
    """Write the frozen tensors into the models of pruned runs that borrow them from a stage 1 that is to be deleted."""
    pruned = [stage for stage in RunFolder(stage1).parent.list_stages() if stage.is_stage2]
    for path in (path for stage in pruned for path in stage.path.rglob(RunFolder.model_path.name)):
        borrowed = (read_metadata(path) or {}).get("borrowed")
        if borrowed and read_borrowed(RunFolder(stage1).model_path, borrowed) is not None:
            write_model_file(path, *read_model_file(path))

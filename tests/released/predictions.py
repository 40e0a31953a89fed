"""Record what the archived models predict, so that tests/project/test_released_models.py can hold later versions to it.

    python -m tests.released.predictions     adds the models that predictions.json lacks

A record is never computed again: it says what the model's users have seen. It has the model's ``outputs`` for random
samples, and an excerpt of what ``python -m training.predict MODEL ARGUMENTS`` prints, for each of its ``commands``.

Paths are relative to the root of the checkout, because older models name their published networks by such paths.
"""

import contextlib
import io
import json
import shutil
import tempfile
from functools import partial
from pathlib import Path
from unittest import mock

import numpy as np
import safetensors
import torch

import decentralized as dl
from decentralized.training.predict import main as predict, open_model
from tests import import_beside_torchvision
from tests.released.archives import HOME, unpack_archives
from tests.released.objects import PROGRAMS

STORED = Path("tests/released")
RECORDS = HOME / "predictions.json"
MODEL = "model.safetensors"
DIGITS = STORED / "4877c18/data/pictures"  # grey images of 8 x 8 pixels, for runs whose data are no files
OWN_CODE = f"{STORED}/network.py:build"
SUFFIXES = {"images": ["png"], "audio": ["wav"], "text": ["txt"], "series": ["csv"], "table": ["csv", "json"]}
MOST_OUTPUTS = 12
MOST_LINES = 4


def list_models():
    """Return the folders of all archived models, such as 5c3ca8e/table/stage1, but not the published networks."""
    archives = [HOME / path.name.removesuffix(".tar.xz") for path in HOME.glob("*.tar.xz")]
    paths = [path for archive in archives for path in archive.rglob(MODEL)]
    return sorted(path.parent.relative_to(HOME).as_posix() for path in paths if not is_published(path))


def is_published(path):
    """Return whether transformers wrote a file."""
    with safetensors.safe_open(path, "pt") as file:
        return file.metadata() == {"format": "pt"}


def read_records():
    """Return the record of each model."""
    return json.loads(RECORDS.read_text())


def compute_record(name, commands):
    """Return what a model predicts today, in the form of a record."""
    with crop_at_border() if name == "models/timm_border" else contextlib.nullcontext():
        # The commands come first: their --code also lets open_model build a user's network.
        printed = {arguments: run_command(name, arguments) for arguments in commands}
        return {"outputs": compute_outputs(name), "commands": printed}


def crop_at_border():
    """Give the networks of timm the crop_mode 'border'. Those that have it are too large to archive."""
    timm = import_beside_torchvision("timm")
    create_model = partial(timm.create_model, pretrained_cfg_overlay={"crop_mode": "border"})
    return mock.patch.object(timm, "create_model", create_model)


def compute_outputs(name):
    """Return some of a model's outputs for two random samples."""
    random = np.random.RandomState(0)  # NumPy keeps this stream, unlike that of default_rng
    run_folder = (STORED / name).parent
    if program := find_program(name):
        objects = program(run_folder.parent)
        rows = objects["data"][0][:2] * random.uniform(0.8, 1.2, 13)
        outputs = torch.as_tensor(dl.open(run_folder, model=objects["model"]).predict_proba(rows))
    else:
        model = open_model(STORED / name / MODEL)
        samples = draw_samples(model.input_shape, random)
        is_regression = model.probabilities(samples) is None
        outputs = model.predicted(samples) if is_regression else model.outputs(samples)
    return [float(f"{value:.6g}") for value in select_evenly(outputs.flatten().tolist(), MOST_OUTPUTS)]


def find_program(name):
    """Return the program that has passed a model's network as an object, or None."""
    return next((program for word, program in PROGRAMS.items() if f"_{word}-" in name), None)


def draw_samples(shape, random):
    """Return two texts, sequences or images, as data sets hold them."""
    if len(shape) == 1:
        return torch.from_numpy(random.randint(10, size=(2, *shape), dtype=np.int32))
    if len(shape) == 2:  # the network gets one more column, which says which steps are there
        return torch.from_numpy(random.normal(size=(2, shape[0], shape[1] - 1))).float()
    return torch.from_numpy(random.randint(256, size=(2, *shape), dtype=np.uint8))


def run_command(name, arguments):
    """Return some lines that the command prints, their number, and the mean of the numbers that end all lines."""
    path = STORED / name / MODEL
    with tempfile.TemporaryDirectory() as folder, contextlib.redirect_stdout(io.StringIO()) as printed:
        if "series" in name:  # a forecast writes a plot beside its model
            path = shutil.copy(path, folder)
        assert predict([str(path), *arguments.split()]) == 0, f"{name} refuses {arguments}"
    lines = [line for line in printed.getvalue().splitlines() if not line.startswith("plot: ")]
    last_numbers = []
    for line in lines:
        with contextlib.suppress(ValueError):
            last_numbers.append(float(line.replace(",", "\t").rpartition("\t")[2]))
    excerpt = [line.removeprefix(f"{STORED}/") for line in select_evenly(lines, MOST_LINES)]
    return {"lines": excerpt, "count": len(lines), "mean": round(float(np.mean(last_numbers or [0])), 6)}


def select_evenly(values, most):
    """Return at most so many values, from the first to the last."""
    return [values[k] for k in np.linspace(0, len(values) - 1, min(most, len(values)), dtype=int)]


def choose_commands(name):
    """Return the arguments with which a new model is recorded: files of its run, also for each personal model."""
    folder = STORED / name
    if (folder / "commands.txt").is_file():
        return (folder / "commands.txt").read_text().splitlines()
    if "/objects/" in name:
        return []

    run_folder = STORED.joinpath(*name.split("/")[:2])
    config_path = run_folder / "stage1" / "config.json"
    data, code = run_folder, []  # a team's folder holds its data
    if config_path.is_file():
        config = json.loads(config_path.read_text())["config"]
        data = Path(config["dataset_path"] or DIGITS)
        code = ["--code", OWN_CODE] if ".py:" in config["model"] else []
    kind = "images" if code else open_model(folder / MODEL).kind
    if not kind:  # series and sounds of format 2 take only arrays
        return []

    find = data.glob if kind == "table" else data.rglob
    files = [data] if data.is_file() else [file for suffix in SUFFIXES[kind] for file in sorted(find(f"*.{suffix}"))]
    arguments = " ".join([*map(str, files[: 1 if kind == "table" else 2]), *code])
    owners = [path.stem.split("-")[-1] for path in sorted(folder.glob("personal/*.safetensors"))]
    return [arguments, *(f"{arguments} --owner {owner}" for owner in owners)]


def main():
    """Add the missing records, and write a line for each model."""
    unpack_archives()
    records = read_records()
    for name in list_models():
        if name not in records:
            records[name] = compute_record(name, choose_commands(name))
    lines = [f"{json.dumps(name)}: {json.dumps(record)}" for name, record in sorted(records.items())]
    RECORDS.write_text("{\n" + ",\n".join(lines) + "\n}\n")


if __name__ == "__main__":
    main()

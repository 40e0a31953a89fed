"""A trained model is applied to pictures with nothing but its file."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest
import safetensors.torch
import soundfile
import torch
from PIL import Image

from decentralized.data.dataset_loader import load_dataset
from decentralized.networks import load_model, save_model
from decentralized.training import predict
from decentralized.training.prediction.trained_model import TrainedModel, open_model
from decentralized.utils.errors import UsageError
from tests import ROOT
from tests.command import refused, summary, train
from tests.data.sound_files import sound_folder, tone

pytestmark = pytest.mark.numpy1  # also runs with NumPy 1



@pytest.mark.slow
def test_the_five_lines_of_the_page_on_runs_give_the_accuracy_of_the_summary(tmp_path):
    run_dir = train(tmp_path, "--model", "cnn", "--epochs", "3")
    text = (ROOT / "docs" / "manual" / "predicting.md").read_text()
    code = text[text.index("from decentralized.data.dataset_loader import load_dataset") :].partition("```")[0]
    code = code.replace("results/NAME/stage1", str(run_dir))
    done = subprocess.run([sys.executable, "-c", code], cwd=ROOT, capture_output=True, text=True, check=True)
    assert float(done.stdout) == pytest.approx(summary(run_dir)["test_accuracy"], abs=1e-6)
    assert len(code.strip().splitlines()) <= 5


def save_pictures(folder: Path, images_kCHW: torch.Tensor) -> list[str]:
    folder.mkdir()
    files = []
    for i, picture in enumerate(images_kCHW):
        array = picture[0].numpy() if len(picture) == 1 else picture.movedim(0, -1).numpy()
        files.append(str(folder / f"{i:02d}.png"))
        Image.fromarray(array).save(files[-1])
    return files


@pytest.mark.slow
def test_pictures_are_named(tmp_path, capsys):
    run_dir = train(tmp_path, "--epochs", "3")
    digits, model = load_dataset("digits"), open_model(run_dir / "model.safetensors")
    files = save_pictures(tmp_path / "pictures", digits.test_inputs_m[:20])
    expected = model.probabilities(digits.test_inputs_m[:20])
    capsys.readouterr()
    assert predict.main([str(run_dir / "model.safetensors"), str(tmp_path / "pictures"), "--top", "2"]) == 0
    rows = [line.split("\t") for line in capsys.readouterr().out.splitlines()]
    assert [row[0] for row in rows] == files
    assert [row[1] for row in rows] == [digits.task.names[c] for c in expected.argmax(1)]
    assert [float(row[2]) for row in rows] == pytest.approx(expected.max(1).values.tolist(), abs=1e-4)
    assert all(float(row[2]) >= float(row[4]) for row in rows)

    coloured = digits.test_inputs_m[:20].expand(-1, 3, -1, -1)  # the same pictures in a file of colours
    assert torch.equal(model.probabilities(model.decode(save_pictures(tmp_path / "coloured", coloured))), expected)


def describe_mlp(shape):
    return {"model": "mlp", "num_outputs": 2, "input_shape": list(shape)}


def test_grey_pictures_for_a_model_of_colours_and_the_other_way_round(tmp_path):
    def saved(channels: int, size: tuple[int, int]) -> TrainedModel:
        shape = (channels, *size)
        notes = {"mean": [0.5] * channels, "std": [0.25] * channels, "class_names": ["a", "b"]}
        path = tmp_path / f"{channels}-{size}.safetensors"
        save_model(load_model("mlp", 2, shape).state_dict(), path, describe_mlp(shape) | notes)
        return open_model(path)

    draw = np.random.default_rng(0)
    [grey] = save_pictures(tmp_path / "grey", torch.from_numpy(draw.integers(0, 256, (1, 1, 8, 8), dtype=np.uint8)))
    colour = torch.from_numpy(draw.integers(0, 256, (1, 3, 8, 8), dtype=np.uint8))
    [coloured] = save_pictures(tmp_path / "coloured", colour)
    assert saved(3, (8, 8)).decode([grey]).shape == (1, 3, 8, 8)
    as_grey = np.asarray(Image.open(coloured).convert("L")).astype(int)
    assert np.abs(saved(1, (8, 8)).decode([coloured])[0, 0].numpy().astype(int) - as_grey).max() <= 1
    with pytest.raises(UsageError, match="12x8 pixels"):
        saved(3, (8, 12)).decode([coloured])
    model, as_floats = saved(3, (8, 8)), colour / 255  # as ToTensor() gives them
    assert torch.equal(model.probabilities(as_floats), model.probabilities(colour))
    with pytest.raises(UsageError, match="uint8 samples of shape"):
        saved(3, (8, 8)).probabilities(colour[..., :5])


def test_what_cannot_be_applied_is_refused(tmp_path, capsys):
    shape = (1, 8, 8)
    path, picture = tmp_path / "model.safetensors", tmp_path / "picture.png"
    Image.fromarray(np.zeros((8, 8), np.uint8)).save(picture)
    state = load_model("mlp", 2, shape).state_dict()
    good = {"mean": [0.5], "std": [0.25], "class_names": ["a", "b"]}
    for odd in ({"mean": None}, {"std": [0.0]}, {"mean": [0.1, 0.2]}, {"class_names": ["a"]}, {"std": "x"}):
        save_model(state, path, describe_mlp(shape) | good | odd)
        assert "normalization" in refused(capsys, predict.main([str(path), str(picture)]))
    safetensors.torch.save_file(state, path, {"network": json.dumps(describe_mlp(shape))})
    assert "normalization" in refused(capsys, predict.main([str(path), str(picture)]))
    save_model(state, path, describe_mlp(shape) | good)
    assert "does not exist" in refused(capsys, predict.main([str(path), str(tmp_path / "missing.png")]))
    (tmp_path / "empty").mkdir()
    assert "contains no images" in refused(capsys, predict.main([str(path), str(tmp_path / "empty")]))
    picture.write_bytes(b"no picture")
    assert "picture.png" in refused(capsys, predict.main([str(path), str(picture)]))
    assert "--top" in refused(capsys, predict.main([str(path), str(picture), "--top", "0"]))
    assert "no model file" in refused(capsys, predict.main([str(tmp_path / "nothing"), str(picture)]))


@pytest.mark.slow
def test_images_are_read_as_in_training(tmp_path, capsys, monkeypatch):
    """Of 16 bits, half of them transparent or wide: every file of the training set gives its training sample."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    draw = np.random.default_rng(0)

    def deep(file, i):
        Image.fromarray((1000 + 40 * i + draw.integers(0, 400, (6, 9))).astype(np.uint16)).save(file)

    def mixed(file, i):
        pixels = draw.integers(0, 256, (6, 6 + i % 2, 4), dtype=np.uint8)
        Image.fromarray(pixels).save(file)

    for name, save in (("deep", deep), ("mixed", mixed)):
        for i in range(24):
            folder = tmp_path / name / ("train", "test")[i % 4 == 3] / "ab"[i // 12]
            folder.mkdir(parents=True, exist_ok=True)
            save(folder / f"{i}.png", i)
        flags = ["--dataset_name", "imagefolder", "--dataset_path", tmp_path / name, "--image_size", "8"]
        run_dir = train(tmp_path, *flags, "--min_shard", "1", "--num_workers", "2", name=f"run {name}")
        data = load_dataset("imagefolder", tmp_path / name, image_size=8)
        model = open_model(run_dir / "model.safetensors")
        assert torch.equal(model.decode([str(tmp_path / name / file) for file in data.sources]), data.inputs_n)
        assert len(data.notes) == 2  # both are said: what is squeezed, and what became of the rest


@pytest.mark.slow
def test_audio_is_named_and_damaged_files_do_not_stop_the_others(tmp_path, capsys, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    folder = sound_folder(tmp_path / "clips")
    flags = ["--dataset_name", "audiofolder", "--dataset_path", folder, "--model", "lstm_mean", "--sample_rate", "6000"]
    run_dir = train(tmp_path, *flags, "--min_shard", "1", "--num_workers", "2", "--batch_size", "4", "--epochs", "8")
    data = load_dataset("audiofolder", folder, sample_rate=6000, progress=False)
    model = open_model(run_dir / "model.safetensors")
    expected = model.probabilities(data.test_inputs_m)
    files = sorted(map(str, (folder / "test").rglob("*.wav")))
    found = model.decode(files)
    assert torch.equal(found.nan_to_num(9), data.test_inputs_m.nan_to_num(9))
    (folder / "test" / "low" / "9.wav").write_bytes(b"RIFF")
    long = folder / "test" / "low" / "long.flac"
    soundfile.write(long, tone(400, 5, 44100), 44100)
    capsys.readouterr()
    assert predict.main([str(run_dir / "model.safetensors"), str(folder / "test"), str(tmp_path / "none.wav")]) == 2
    said = capsys.readouterr()
    rows = [line.split("\t") for line in said.out.splitlines()]
    assert [row[0] for row in rows] == [*files, str(long)]
    assert [float(row[2]) for row in rows[:-1]] == pytest.approx(expected.max(1).values.tolist(), abs=1e-4)
    assert [line.startswith("error: ") for line in said.err.splitlines()] == [True, True]
    assert "9.wav" in said.err and "none.wav" in said.err

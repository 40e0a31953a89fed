"""The script beside an exported model gives the answers of ``predict`` for image files, without the project."""

import json
import shutil

import numpy as np
import pytest
import torch
from PIL import Image
from torch import nn

from decentralized.data.core.transforms import resize
from decentralized.data.readers.image_files import ORIENTATION, Reading, fitted
from decentralized.data.tasks.classification import Classification
from decentralized.data.tasks.regression import Regression
from decentralized.extras.export import onnx_file
from decentralized.extras.export.model_notes import describe_image_files, describe_inputs
from decentralized.extras.export.onnx_file import open_session
from decentralized.extras.export.script_file import has_script, write_script
from decentralized.extras.prediction.classify import say_classes
from decentralized.training import export
from decentralized.training.prediction.trained_model import TrainedModel, open_model
from tests.command import train
from tests.extras.export.consumer import run_consumer

FITS = ("crop", "pad", "stretch")
CLASSES = ('"""); raise SystemExit(7) #', "{émeu}\\n")
CONSUMER = """
import contextlib, glob, io, runpy
sys.modules["torch"] = None
found = {}
for script in glob.glob("*_predict.py"):
    sys.argv = [script, *json.load(open("files.json"))]
    with contextlib.redirect_stdout(io.StringIO()) as out, contextlib.redirect_stderr(io.StringIO()) as err:
        try:
            runpy.run_path(script, run_name="__main__")
        except SystemExit as end:
            found[script] = {"code": end.code, "out": out.getvalue(), "err": err.getvalue()}
"""


def make_photograph(width, height, seed=0):
    """Return patches of random colours, so that every turn and every shift changes the image."""
    patches = np.random.default_rng(seed).integers(256, size=(6, 7, 3), dtype=np.uint8)
    return Image.fromarray(patches).resize((width, height), Image.Resampling.BICUBIC)


def as_tensor(image):
    return torch.tensor(np.asarray(image)).permute(2, 0, 1)[None]


@pytest.fixture(scope="module")
def files(tmp_path_factory):
    """Return a JPEG file for each rotation tag, and files of other modes and depths."""
    folder = tmp_path_factory.mktemp("new")
    for tag in range(1, 9):
        tags = Image.Exif()
        tags[ORIENTATION] = tag
        make_photograph(160, 90, seed=tag).save(folder / f"tag{tag}.jpg", exif=tags)
    photograph = make_photograph(45, 31)
    transparent = photograph.copy()
    transparent.putalpha(make_photograph(45, 31, seed=9).convert("L"))
    deep = Image.fromarray(np.asarray(photograph.convert("L"), np.uint16) * 16)
    others = {
        "transparent.png": transparent, "deep.png": deep, "grey.jpg": photograph.convert("L"),
        "print.jpg": photograph.convert("CMYK"), "small.bmp": make_photograph(5, 9),
    }  # fmt: skip
    for name, image in others.items():
        image.save(folder / name)
    photograph.convert("P").save(folder / "palette.gif", transparency=0)
    return sorted(map(str, folder.iterdir()))


def make_model(shape, reading, task=None):
    """Return a linear model with random weights, whose answers depend on every pixel."""
    task = task or Classification(CLASSES)
    with torch.random.fork_rng():
        torch.manual_seed(0)
        network = nn.Sequential(nn.Flatten(), nn.Linear(int(np.prod(shape)), task.num_outputs)).eval()
    return TrainedModel(network, shape, torch.full(shape[:1], 0.5), torch.full(shape[:1], 0.25), task, reading)


@pytest.mark.parametrize("fit", FITS)
def test_tensors_are_fitted_as_files_are(fit):
    for width, height, size in [(160, 90, 16), (90, 160, 16), (48, 32, 10), (156, 117, 10), (31, 17, 9), (5, 9, 16)]:
        image = make_photograph(width, height)
        expected = as_tensor(fitted(image, size, fit)).float()
        assert (resize(as_tensor(image), size, fit) - expected).abs().max() <= 1
        assert (resize(as_tensor(image).float(), size, fit) - expected).abs().max() <= 1.01


@pytest.mark.parametrize(("channels", "reading"), [
    *((3, Reading(fit=fit, ground=255).record() | {"size": 16}) for fit in FITS),
    (1, Reading(fit="pad", ground=0, levels=(100.0, 3000.0)).record()),
    (3, {}),  # as the oldest model files have it
])  # fmt: skip
def test_the_script_reads_the_same_pixels_as_predict(files, channels, reading):
    pytest.importorskip("onnxruntime")
    from decentralized.extras.export.image_script import read_image

    model = make_model((channels, 16, 16), reading)
    metadata = {key: json.dumps(value) for key, value in (describe_inputs(model) | describe_image_files(model)).items()}
    np.testing.assert_array_equal([read_image(file, metadata) for file in files], model.decode(files))


def test_a_file_of_the_user_is_not_overwritten(tmp_path):
    model_path, script = tmp_path / "it's {new}.onnx", tmp_path / "it's {new}_predict.py"
    write_script(model_path)
    write_script(model_path)  # its own script is no reason to warn
    assert has_script(model_path) and '''MODEL = "it's {new}.onnx"''' in script.read_text()
    script.write_text("edited")
    with pytest.warns(UserWarning, match="exists and is left as it is"):
        write_script(model_path)
    assert script.read_text() == "edited" and not has_script(model_path)


@pytest.fixture(scope="module")
def exported(tmp_path_factory, files):
    """Export models. Return their folder, the run, the models by name, and what their scripts print for the files."""
    pytest.importorskip("onnxscript")
    top = tmp_path_factory.mktemp("script")
    for k in range(40):
        path = top / "images" / ("cat", "dog")[k % 2] / f"{k}.jpg"
        path.parent.mkdir(parents=True, exist_ok=True)
        make_photograph(64 + k, 36, seed=k).save(path)
    flags = ["--dataset_path", top / "images", "--image_size", 16, "--image_fit", "pad"]
    run = train(top, *flags, "--model", "mlp", "--num_workers", 2, "--partition", "iid").parent
    heat = Reading(fit="stretch", ground=255).record() | {"range": [-40.0, 50.0]}
    models = {
        "pad": open_model(run),
        "crop": make_model((3, 16, 16), Reading(fit="crop", ground=255).record() | {"size": 16}),
        "stretch": make_model((1, 8, 8), heat, Regression(["a", "b"], [10.0, 20.0], [2.0, 3.0])),
    }
    folder = top / "given"
    for name, model in models.items():
        export.export_model(model, folder / f"{name}.onnx")
    (folder / "broken.jpg").write_text("no image")
    (folder / "files.json").write_text(json.dumps(["broken.jpg", *files]))
    return folder, run, models, run_consumer(folder, CONSUMER)


@pytest.mark.slow
@pytest.mark.parametrize("fit", FITS)
def test_the_script_prints_what_predict_prints(exported, files, fit, capsys):
    _, _, models, printed = exported
    say_classes(models[fit], files, models[fit].decode(files), top=1)
    expected = [line.split("\t") for line in capsys.readouterr().out.splitlines()]
    result = printed[f"{fit}_predict.py"]
    rows = [line.split("\t") for line in result["out"].splitlines()]
    text_cells = 1 if fit == "stretch" else 2
    assert [row[:text_cells] for row in rows] == [row[:text_cells] for row in expected]
    numbers, expected_numbers = (np.array([row[text_cells:] for row in one], float) for one in (rows, expected))
    np.testing.assert_allclose(numbers, expected_numbers, atol=2e-4)
    assert result["code"] == 2 and result["err"].startswith("error: cannot read the image broken.jpg")
    assert result["err"].count("\n") == 1


@pytest.mark.slow
@pytest.mark.parametrize("fit", ["crop", "pad"])
def test_the_model_alone_fits_images_as_predict_does(exported, fit, tmp_path):
    folder, _, models, _ = exported
    session = open_session(folder / f"{fit}.onnx")
    for width, height in [(160, 90), (33, 50), (40, 40), (16, 16), (5, 9)]:
        image = make_photograph(width, height)
        image.save(tmp_path / "image.png")
        _, probabilities = session.run(None, {"inputs": as_tensor(image).numpy()})
        expected = models[fit].probabilities(models[fit].decode([str(tmp_path / "image.png")]))
        np.testing.assert_allclose(probabilities, expected, atol=0.005)


@pytest.mark.slow
def test_the_description_has_an_example_with_its_answer(exported):
    session = open_session(exported[0] / "pad.onnx")
    description = session.get_modelmeta().description
    logits, _ = session.run(None, {"inputs": np.full((1, 3, 16, 16), 255, np.uint8)})
    example = description.rpartition("begins with ")[2].removesuffix(".").split(", ")
    assert "red, green, blue" in description and "EXIF" in description and "_predict.py" in description
    np.testing.assert_allclose(np.array(example, float), logits[0], rtol=2e-3, atol=1e-5)


@pytest.mark.slow
def test_the_command_says_that_it_exports_and_names_the_script(exported, tmp_path, capsys, monkeypatch):
    folder, run, _, _ = exported
    monkeypatch.setattr(onnx_file, "write_onnx", lambda _, path: shutil.copy(folder / "pad.onnx", path))  # is slow
    for flags, progress in ([], ["exporting"]), (["--quiet"], []):
        assert export.main([run, tmp_path / "model.onnx", *flags]) == 0
        printed = capsys.readouterr()
        assert printed.err.split()[:1] == progress
        assert printed.out.endswith(f"python {tmp_path / 'model_predict.py'} IMAGE...\n")

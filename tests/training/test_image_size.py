"""Images of several sizes take the input size of a pretrained network."""

import numpy as np
import pytest
from PIL import Image

import decentralized as dl
from decentralized import main
from decentralized.networks.input_size import read_input_size
from decentralized.storage.run_files import read_json
from tests import import_beside_torchvision
from tests.command import refused
from tests.extras.hub.test_published_networks import publish
from tests.peers.teams import SmallTeam

pytestmark = pytest.mark.slow
SEVERAL_SIZES = [(30, 20), (20, 30), (24, 24)]


@pytest.fixture(scope="module")
def network(tmp_path_factory):
    """Return the name of a small DINOv2, which takes 16 x 16 pixels."""
    folder = tmp_path_factory.mktemp("dinov2")
    publish(folder, "dinov2")
    return f"hf:{folder}"


def write_photographs(folder, sizes, seed=0):
    """Write 40 noisy images of two colours, which take turns at the sizes."""
    draw = np.random.default_rng(seed)
    for k in range(40):
        name, colour = [("red", (150, 0, 0)), ("blue", (0, 0, 150))][k % 2]
        width, height = sizes[k % len(sizes)]
        (folder / name).mkdir(parents=True, exist_ok=True)
        pixels = draw.integers(100, size=(height, width, 3)) + colour
        Image.fromarray(pixels.astype(np.uint8)).save(folder / name / f"{k}.png")
    return folder


def make_command(folder, images, network):
    flags = ["--protocol", "ridge", "--model", network, "--num_workers", 2, "--partition", "iid"]
    return ["--dataset_path", images, *flags, "--results_dir", folder / "results", "--no-plots", "--no-compare_alone"]


@pytest.mark.parametrize(("sizes", "chosen"), [(SEVERAL_SIZES, 16), ([(30, 20)], None)])
def test_only_images_that_differ_are_resized_and_the_run_is_found_again(tmp_path, capsys, network, sizes, chosen):
    command = make_command(tmp_path, write_photographs(tmp_path / "images", sizes), network)
    assert main.main(command) == 0
    assert ("resized to 16x16 pixels" in capsys.readouterr().err) == bool(chosen)
    assert main.main([*command, "--resume"]) == 0
    [folder] = [path for path in (tmp_path / "results").iterdir() if path.is_dir()]
    assert read_json(folder / "stage1" / "config.json")["config"]["image_size"] == chosen
    assert dl.open(folder).summary["test_accuracy"] == 1


def test_a_network_without_pretrained_weights_needs_the_flag(tmp_path, capsys, network):
    command = make_command(tmp_path, write_photographs(tmp_path / "images", SEVERAL_SIZES), network)
    assert "such as --image_size 64" in refused(capsys, main.main([*command, "--no-pretrained"]))


def test_images_of_a_program(tmp_path, network):
    files = sorted(write_photographs(tmp_path / "images", SEVERAL_SIZES).glob("*/*.png"))
    images = [np.asarray(Image.open(file)) for file in files]
    labels = [file.parent.name for file in files]
    flags = dict(protocol="ridge", workers=2, partition="iid", results_dir=tmp_path, quiet=True, plots=False)
    run = dl.train((images, labels), model=network, **flags)
    assert run.config["image_size"] == 16 and list(run.predict(images)) == labels


def test_owners_whose_images_differ_among_and_between_them(tmp_path, network):
    sizes = [SEVERAL_SIZES, [(40, 30)], [(12, 12)]]
    folders = [write_photographs(tmp_path / str(k), own, seed=k) for k, own in enumerate(sizes)]
    team = SmallTeam(tmp_path, folders, f"--protocol ridge --model {network}", has_scores=False)
    owners = team.run("train")
    assert [tuple(owner.job.dataset.inputs_n.shape[1:]) for owner in owners] == [(3, 16, 16)] * 3
    assert [read_json(run.stage1.summary_path)["test_accuracy"] for run in team.runs] == [1, 1, 1]


def test_libraries_tell_the_size_without_a_download():
    import_beside_torchvision("timm")
    sizes = {
        "resnet18": 224, "torchvision:inception_v3": 299, "timm:test_vit.r160_in1k": 160, "timm:resnet18": 224,
        "mlp": None,
    }  # fmt: skip
    assert {name: read_input_size(name) for name in sizes} == sizes

"""A pretrained network is fine-tuned with a ledger, with personal models, and with --dp_noise."""

import gc

import pytest
import torch
from PIL import Image

import decentralized as dl
from decentralized.commands import load_command
from decentralized.utils.errors import UsageError
from tests.extras.hub.test_hub_runs import CLASSES, IMAGES, own_cache, prepare  # noqa: F401, a fixture

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore:the model always gives")]

SHORT = dict(workers=2, partition="iid", epochs=1, batch_size=4, threads=1, quiet=True)
NETWORK = "torchvision:shufflenet_v2_x0_5"  # the smallest one with BatchNorm


def fine_tune(folder, data, **flags):
    return dl.train(data, NETWORK, pretrained=True, image_size=32, results_dir=folder, **SHORT, **flags)


def test_the_ledger_of_a_fine_tuning_is_replayed(tmp_path, publish, capsys):
    pytest.importorskip("securesystemslib")
    publish(NETWORK)
    for k in range(12):
        folder = tmp_path / "images" / str(k % 2)
        folder.mkdir(parents=True, exist_ok=True)
        Image.fromarray(IMAGES[k, 0].numpy()).save(folder / f"{k}.png")
    fine_tune(tmp_path, tmp_path / "images", ledger=tmp_path / "ledger")
    assert load_command("ledger")(["verify", tmp_path / "ledger", "--replay", "all"]) == 0
    assert "bitwise identical" in capsys.readouterr().out


def test_a_replay_says_that_it_lacks_a_programs_arrays(tmp_path, capsys):
    pytest.importorskip("securesystemslib")
    dl.train((IMAGES[:19], CLASSES[:19]), "linear", ledger=tmp_path / "ledger", results_dir=tmp_path, **SHORT)
    gc.collect()
    assert load_command("ledger")(["verify", tmp_path / "ledger", "--replay", "all"]) == 2
    assert "a program's Python object" in capsys.readouterr().err


def test_a_private_fine_tuning_keeps_the_published_statistics_and_has_personal_models(tmp_path, publish):
    pytest.importorskip("opacus")
    published = torch.load(publish(NETWORK), weights_only=True)
    with pytest.warns(UserWarning, match="epsilon does not cover them"):
        run = fine_tune(tmp_path, (IMAGES[:21], CLASSES[:21]), dp_noise=1, personal=True)
    statistics = [tensor for name, tensor in run.workers[0].model.state_dict().items() if "running_" in name]
    expected = [tensor for name, tensor in published.items() if "running_" in name]
    assert torch.equal(torch.cat(statistics), torch.cat(expected))
    assert (run.predict_proba(IMAGES[:2], owner="1") != run.predict_proba(IMAGES[:2])).any(axis=None)


def test_a_text_encoder_trains_privately_but_its_head_alone_does_not(tmp_path):
    pytest.importorskip("opacus")
    model, data, flags, tokens = prepare(tmp_path, "bert")
    flags |= SHORT | {"dp_noise": 1, "results_dir": tmp_path}
    assert dl.train(data, model, **flags).model(tokens).isfinite().all()
    with pytest.raises(UsageError, match="statistics of all data"):
        dl.train(data, model, trainable="head", **flags)

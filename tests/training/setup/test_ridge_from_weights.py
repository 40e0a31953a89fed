"""A ridge regression that starts from an earlier run's model says that it does not build on its last layer."""

import pytest
import safetensors.torch

import decentralized as dl
from decentralized.storage.folder_reader import RunFolder
from tests.command import train

pytestmark = pytest.mark.slow
RIDGE = ("--model", "mlp", "--protocol", "ridge", "--trainable", "head")


def test_only_ridge_from_the_model_of_a_run_warns(tmp_path, capsys):
    model_path = RunFolder(train(tmp_path, "--model", "mlp", name="december")).model_path
    train(tmp_path, *RIDGE, "--weights", str(model_path), name="january")
    warning = capsys.readouterr().err
    assert "discards the last layer of the earlier run's model" in warning
    assert "give the old and the new data together" in warning
    with pytest.warns(UserWarning, match="discards the last layer"):
        model = dl.open(tmp_path / "december").model
        dl.train(model=model, protocol="ridge", trainable="head", results_dir=tmp_path, quiet=True, plots=False)

    bare_path = tmp_path / "bare.safetensors"
    safetensors.torch.save_file(safetensors.torch.load_file(model_path), bare_path)
    capsys.readouterr()
    train(tmp_path, *RIDGE, "--weights", str(bare_path), name="bare")
    train(tmp_path, "--model", "mlp", "--trainable", "head", "--weights", str(model_path), name="further")
    assert "discards" not in capsys.readouterr().err

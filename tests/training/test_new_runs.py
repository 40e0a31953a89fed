"""What is refused before a new run trains, and what is said as soon as it has."""

import json

import numpy as np
import pytest

import decentralized as dl
from decentralized import main, main_pruned
from decentralized.training import runner
from decentralized.utils.args import Config
from decentralized.utils.config.new_run import check_new_run
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import NETWORKS
from tests.command import arguments, load, prune, refused, train
from tests.data.exports import LABELS, SPLIT, make_features, save
from tests.peers.teams import SmallTeam, make_patients

SHARES = "--scheduler multistep --milestones 0.5 0.75"
GUESSING = "--mode all --byzantine 2:sign_flip"


def test_milestones_that_are_shares_are_refused_with_their_epochs(tmp_path, capsys):
    error = refused(capsys, main.main(arguments(tmp_path, *SHARES.split(), "--epochs", "8")))
    assert "--milestones 4 6" in error and not (tmp_path / "run").exists()
    with pytest.raises(UsageError, match="milestones 4 6"):
        dl.train("digits", "linear", epochs=8, scheduler="multistep", milestones=(0.5, 0.75), results_dir=tmp_path)


@pytest.mark.parametrize(
    "flags",
    [
        f"{SHARES} --epochs 1",
        f"{SHARES} 3 --epochs 8",
        "--model torchvision:vit_b_32 --trainable lora",
        f"--model mlp --trainable lora --weights {__file__}",
    ],
)
def test_settings_that_can_learn_pass(flags):
    check_new_run(parse(Config, flags.split(), ""))


@pytest.mark.parametrize("flags", [SHARES, "--trainable lora"])
def test_a_new_team_is_refused_too(tmp_path, flags):
    with pytest.raises(UsageError, match=flags.split()[-1]):
        SmallTeam(tmp_path, [make_patients(k) for k in range(2)], f"--model mlp {flags}")
    assert not (tmp_path / "team.json").exists()


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:the model")
def test_a_stored_run_with_such_milestones_goes_on(tmp_path, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(runner, "check_new_run", lambda config: None)
        stage = train(tmp_path, *SHARES.split())
    train(tmp_path, *SHARES.split(), "--resume", "--epochs", "3", "--compare_alone")
    folder = prune(tmp_path, "--epochs", "3", "--pruning_algorithm", "random")
    assert load(stage / "summary.json")["epochs"] == 3 and (folder / "alone").is_dir()


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore")
def test_a_stored_run_with_a_further_part_goes_on(tmp_path, monkeypatch, capsys):
    table = save(tmp_path / "rows.csv", make_features().assign(label=LABELS, split=[*SPLIT[2:], "other", "other"]))
    words = f"--dataset_path {table} --results_dir {tmp_path} --run_name run --num_workers 1 --no-plots".split()
    with monkeypatch.context() as patch:
        patch.setattr(runner, "check_new_data", lambda notes: None)
        assert main.main([*words, "--epochs", "1"]) == 0
    assert main.main([*words, "--epochs", "2", "--resume"]) == 0
    assert "'other' in the column 'split'" in refused(capsys, main.main([*words, "--overwrite"]))
    assert load(tmp_path / "run/stage1/summary.json")["epochs"] == 2


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore")
def test_an_older_run_with_a_further_part_gets_another_seed(tmp_path, monkeypatch):
    table = save(tmp_path / "rows.csv", make_features().assign(label=LABELS, split=[*SPLIT[2:], "other", "other"]))
    words = f"--dataset_path {table} --results_dir {tmp_path} --run_name run --num_workers 1 --epochs 1 --no-plots"
    with monkeypatch.context() as patch:
        patch.setattr(runner, "check_new_data", lambda notes: None)
        assert main.main([*words.split(), "--seeds", "2"]) == 0
    for path in tmp_path.rglob("config.json"):
        path.write_text(json.dumps(load(path) | {"format": 20}))
    assert main.main([*words.split(), "--seeds", "3", "--resume"]) == 0
    assert (tmp_path / "run/seed-2/stage1/summary.json").is_file()


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore")
def test_a_repeated_experiment_on_a_table_is_no_new_one(tmp_path):
    table = save(tmp_path / "rows.csv", make_features().assign(label=LABELS))
    words = f"--dataset_path {table} --results_dir {tmp_path} --run_name run --num_workers 2 --max_rounds 2 --no-plots"
    for _ in range(2):
        assert main.main([*words.split(), "--lr", "0.01", "0.02"]) == 0
    assert [path.name for path in tmp_path.glob("run/experiment*.json")] == ["experiment.json"]


def test_labels_of_arrays_are_no_column(tmp_path, capsys):
    np.savez(tmp_path / "a.npz", X=make_features(), y=LABELS)
    words = arguments(tmp_path, "--dataset_path", tmp_path / "a.npz", "--label_column", "y")
    assert "labels in the array y" in refused(capsys, main.main(words))


@pytest.mark.slow
def test_lora_on_random_weights_is_refused_in_either_stage(tmp_path, capsys, peft):
    assert "random weights of mlp" in refused(capsys, main.main(arguments(tmp_path, "--trainable", "lora")))
    flags = "--trainable", "lora", "--weights", train(tmp_path, name="first") / "model.safetensors"
    error = refused(capsys, main_pruned.main(arguments(tmp_path, *flags, "--model_B", "mlp_deep")))
    assert "random weights of mlp_deep" in error and not (tmp_path / "run").exists()


@pytest.mark.parametrize("flags", ["--model cnn_quick --logit_adjustment 0.5", "--class_weights balanced"])
def test_pydvl_refuses_another_loss_before_the_training(tmp_path, capsys, flags):
    error = refused(capsys, main_pruned.main(arguments(tmp_path, "--if_backend", "pydvl", *flags.split())))
    assert flags.split()[-2] in error and not (tmp_path / "run").exists()


def test_only_built_in_networks_are_found_in_any_letter_case(monkeypatch):
    spelt, plain = (
        parse(PruningConfig, ["--model", first, "--model_B", second], "")
        for first, second in (("ResNet18", "CNN"), ("resnet18", "cnn"))
    )
    assert spelt == plain
    monkeypatch.setitem(NETWORKS, "MLP", lambda outputs, shape: None)
    assert parse(Config, ["--model", "MLP"], "").model == "MLP"


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:the model always")
@pytest.mark.parametrize(
    "flags, has_baseline", [("--epochs 4", True), (GUESSING, False), (f"{GUESSING} --compare_alone", True)]
)
def test_the_result_comes_before_the_baseline_which_guessing_skips(tmp_path, capsys, monkeypatch, flags, has_baseline):
    def train_baselines(*arguments):
        assert "test accuracy" in capsys.readouterr().out
        original(*arguments)

    original = main.train_baselines
    monkeypatch.setattr(main, "train_baselines", train_baselines)
    monkeypatch.setattr("decentralized.visualization.report.draw_run", lambda *_: None)
    assert (train(tmp_path, "--plots", *flags.split()).parent / "alone").is_dir() == has_baseline

"""A default follows from the values of other settings, and never from whether these were typed."""

import random

import numpy as np
import pandas as pd
import pytest

import decentralized as dl
from decentralized import main, main_pruned
from decentralized.homogeneous.args import WalkConfig
from decentralized.training.core.data_split import resolve_workers
from decentralized.training.storage.run_folder import name_run
from decentralized.utils.args import Config
from decentralized.utils.config import defaults, parser
from decentralized.utils.config.parser import make_config, parse
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError
from decentralized.utils.process.command import restore_settings
from decentralized.utils.registry import BUILT_IN, NETWORKS
from decentralized.valuation.args import ValuationConfig
from tests.command import load

DATA = "digits fashionmnist cifar10 imagefolder audiofolder air timeseries table text".split()
MODELS = [None, *NETWORKS, "torchvision:resnet18", "timm:resnet18.a1_in1k"]
FURTHER = {
    "epochs": [5, 20], "batch_size": [8, 32], "lr": [0.05, 0.3], "optimizer": ["sgd", "nesterov", "adam", "adamw"],
    "momentum": [0.6, 0.9], "pretrained": [True], "trainable": ["head", "lora"], "recipe": ["skewed", "published"],
    "partition": ["natural", "preference", "iid"], "nonIID": [True], "alpha": [0.1], "owner_column": ["owner"],
    "dp_noise": [1.0], "aggregation": ["median"], "augment": ["none"], "scheduler": ["exponential", "multistep"],
    "restarts": [(2.0,)],
}  # fmt: skip


def configure(words, command=Config):
    return parse(command, words.split(), "")


def draw_flags(draws):
    flags = {"dataset_name": draws.choice(DATA), "model": draws.choice([None, draws.choice(MODELS)])}
    flags["protocol"] = draws.choice([None, draws.choice(BUILT_IN)])
    flags |= {name: draws.choice(FURTHER[name]) for name in draws.sample(list(FURTHER), draws.randrange(4))}
    return {name: value for name, value in flags.items() if value is not None}


def restate(draws, config):
    """Return some settings as flags: a few, or nearly all."""
    share = draws.choice([0.02, 0.1, 0.5, 1])
    settings = {name: getattr(config, name) for name in config.changing_results()}
    flags = {name: value for name, value in settings.items() if value is not None and draws.random() < share}
    if flags.keys() & {"epochs", "patience"}:  # a given length keeps a table's last round
        flags["keep_best"] = config.keep_best
    return flags


def check_restating(seed, count):
    draws = random.Random(seed)
    checked = 0
    while checked < count:
        command = draws.choice([Config, Config, PruningConfig, ValuationConfig, WalkConfig])
        flags = draw_flags(draws)
        if "partition" in flags or "owner_column" in flags or flags["dataset_name"] == "imagefolder":
            flags.setdefault("model", "cnn")  # files decide otherwise, as in the next test
        try:
            config = make_config(command, flags)
        except UsageError:
            continue
        restated = restate(draws, config) | flags
        again = make_config(command, restated)
        assert (again, name_run(again.plain())) == (config, name_run(config.plain())), restated
        checked += 1


@pytest.mark.fast_cases(1)
@pytest.mark.parametrize(("seed", "count"), [(0, 60), (1, 1000)])
def test_restating_any_settings_changes_nothing(seed, count):
    check_restating(seed, count)


def test_restating_finds_a_default_that_asks_what_was_typed(monkeypatch):
    def choose_badly(command, flags):
        is_typed = "epochs" in flags and "wd" not in flags
        return defaults.choose_defaults(command, flags) | ({"wd": 0.123} if is_typed else {})

    monkeypatch.setattr(parser, "choose_defaults", choose_badly)
    with pytest.raises(AssertionError):
        check_restating(0, 60)


@pytest.fixture
def files(tmp_path, monkeypatch):
    """Write a table with three owners, a wide table, and folders of grey and colour images."""
    from PIL import Image

    monkeypatch.chdir(tmp_path)
    random = np.random.default_rng(0)
    table = pd.DataFrame(random.normal(size=(90, 45)).round(2)).add_prefix("x").assign(label=["a", "b"] * 45)
    table.to_csv("wide.csv", index=False)
    table[["x0", "x1", "label"]].assign(site=["p", "q", "r"] * 30).to_csv("rows.csv", index=False)
    for folder, shape in ("grey", (8, 8)), ("colour", (8, 8, 3)):
        for k in range(24):
            (tmp_path / folder / f"c{k % 2}").mkdir(parents=True, exist_ok=True)
            Image.fromarray(random.integers(256, size=shape, dtype=np.uint8)).save(f"{folder}/c{k % 2}/{k}.png")
    with restore_settings():  # as in a command, which reads its data once
        yield


@pytest.mark.fast_cases(2)
@pytest.mark.parametrize(("words", "expected"), [
    ("rows.csv --owner_column site", {"model": "mlp_table", "partition": "natural", "num_workers": 3}),
    ("colour", {"model": "resnet_quick", "lr": 0.5, "epochs": 40, "keep_best": False}),
    ("rows.csv --owner_column site --num_workers 2", {"partition": None}),
    ("rows.csv --scheduler exponential", {"epochs": 150, "gamma": 0.96977}),
    ("wide.csv", {"model": "mlp_wide"}),
    ("grey", {"model": "cnn", "lr": 0.05}),
    ("colour --dp_noise 1", {"model": "cnn"}),
])  # fmt: skip
def test_restating_what_the_files_decide_changes_nothing(files, words, expected):
    flags = parser.read_flags(Config, ["--dataset_path", *words.split()], "")
    config = resolve_workers(make_config(Config, flags))
    assert {name: getattr(config, name) for name in expected} == expected
    draws = random.Random(words)
    for restated in [{"num_workers": config.num_workers}, *(restate(draws, config) for _ in range(8))]:
        assert resolve_workers(make_config(Config, restated | flags)) == config, restated


@pytest.mark.parametrize(("words", "expected"), [
    ("", "cnn sgd 0.05 0.9 32 40"),
    ("--dataset_name cifar10", "resnet_quick nesterov 0.5 0.6 32 None"),
    ("--dataset_name cifar10 --protocol fedavg", "resnet_quick sgd 0.05 0.9 32 None"),
    ("--dataset_name cifar10 --model resnet18 --lr 0.1", "resnet18 sgd 0.1 0.9 16 40"),
    ("--model_A cnn_smooth_stem", "cnn_smooth_stem sgd 0.004 0.9 8 20"),
    ("--model squeezenet --lr 0.001", "squeezenet adamw 0.001 0.9 8 40"),
    ("--model resnet18 --pretrained --momentum 0.9", "resnet18 sgd 0.001 0.9 16 3"),
    ("--model resnet18 --pretrained --recipe skewed", "resnet18 sgd 0.004 0.6 16 3"),
    ("--recipe skewed", "cnn sgd 0.2 0.9 16 40"),
    ("--dataset_name text --recipe skewed", "transformer adamw 0.001 0.9 8 10"),
    ("--dataset_name table --momentum 0.9", "mlp_table adamw 0.03 0.9 32 None"),
    ("--dataset_name table --protocol ridge", "mlp_table adamw 0.03 0.9 32 1"),
])  # fmt: skip
def test_both_scripts_have_the_same_defaults(words, expected):
    config = configure(words)
    assert config == configure(words, PruningConfig).plain()
    names = ("model", "optimizer", "lr", "momentum", "batch_size", "epochs")
    assert " ".join(str(getattr(config, name)) for name in names) == expected


def test_a_rate_leaves_the_eps_of_lora():
    assert configure("--model resnet18 --pretrained --trainable lora --lr 0.003").eps == 0.01


def test_an_alias_takes_the_published_weights_too():
    words = "timm:resnet18.a1_in1k --trainable head"
    assert configure(f"--model_A {words}", PruningConfig) == configure(f"--model {words}", PruningConfig)


@pytest.mark.parametrize(("words", "message"), [
    ("--dataset_name table --momentum 0.5", "add --optimizer sgd"),
    ("--eps 0.1", "--eps has no effect here: it needs --optimizer adam or adamw"),
    ("--protocol fedavg --mode all", "--mode has no effect here"),
    ("--protocol ridge --epochs 5", "--protocol ridge makes no steps"),
])  # fmt: skip
def test_a_flag_that_the_training_would_ignore_is_refused(words, message):
    with pytest.raises(UsageError, match=message):
        configure(words)


@pytest.mark.parametrize("words", [
    "--eps 1e-8", "--protocol fedavg --mode ring", "--dataset_name table --optimizer adamw --momentum 0.5",
])  # fmt: skip
def test_a_restated_flag_and_a_chosen_beta1_are_accepted(words):
    assert configure(words)


def test_a_flag_of_the_machine_only_warns():
    with pytest.warns(UserWarning, match="--no-tf32 has no effect"):
        configure("--device cpu --no-tf32")


@pytest.mark.parametrize(("words", "gamma"), [
    ("exponential --epochs 20", 0.79433), ("exponential --restarts 10", 0.63096), ("exponential --gamma 0.1", 0.1),
    ("multistep", 0.1),
])  # fmt: skip
def test_the_exponential_decay_fits_the_length(words, gamma):
    assert configure(f"--scheduler {words}").gamma == gamma


def test_a_record_with_another_schedule_gets_its_decay(finished_run):
    config = configure(f"--config {finished_run / 'stage1' / 'config.json'} --scheduler exponential --epochs 20")
    assert config.gamma == 0.79433


def test_a_python_run_tells_which_settings_were_given(tmp_path):
    flags = {"workers": 2, "max_train": 100, "max_rounds": 2, "results_dir": tmp_path, "plots": False, "quiet": True}
    origins = dl.train("digits", model="mlp_table", wd=0.01, **flags).origins
    assert [origins[name] for name in ("wd", "lr", "mode")] == ["given", "default", "default"]


@pytest.mark.slow
def test_a_pruning_with_all_defaults_takes_the_run_of_main_and_does_not_warn(tmp_path, capsys):
    flags = f"--results_dir {tmp_path} --no-plots"
    assert main.main(flags) == 0 and main_pruned.main(flags) == 0
    [run] = tmp_path.iterdir()
    assert sorted(stage.name for stage in run.glob("stage*")) == ["stage1", "stage2_if_0.95", "stage2_random_0.95"]
    assert load(run / "stage1" / "config.json")["config"]["model"] == "cnn"
    printed = "".join(capsys.readouterr())
    assert "warning" not in printed and "converged" not in printed


@pytest.mark.slow
@pytest.mark.parametrize(("model", "count"), [("cnn", 1), ("mlp", 0)])
def test_cascade_names_a_network_that_suits_it(tmp_path, capsys, model, count):
    flags = f"--model {model} --epochs 1 --max_train 200 --num_workers 2 --results_dir {tmp_path} --no-plots"
    assert main_pruned.main(f"{flags} --pruning_algorithm cascade --no-control") == 0
    assert capsys.readouterr().err.count("cnn_smooth_stem") == count

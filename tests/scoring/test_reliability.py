"""When main_pruned.py warns that scores are unlikely to predict retraining; the cases are measured ones."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
import torch

from decentralized.networks import load_model
from decentralized.scoring import method_limits, reliability
from decentralized.scoring.reliability import find_doubt, warn_of_unreliable_scores
from decentralized.storage.run_files import write_json
from decentralized.utils.config.pruning_flags import PruningConfig
from tests.helpers import small_samples


@pytest.fixture
def stage1(tmp_path, monkeypatch):
    """Makes a finished run of so many steps, as far as it is looked at; nothing was measured in it."""
    monkeypatch.setattr(reliability, "read_measured_smoothness", lambda stage1: stage1.smoothness)

    def make(model="mlp", steps=100, smoothness=None, **settings):
        samples = small_samples(n=2, dtype=torch.float32)
        task = SimpleNamespace(one_class=True, kind="classification", per_position=False)
        job = SimpleNamespace(
            model=load_model(model, 4, (1, 8, 8), seed=0), samples=samples, train_ids=torch.arange(2),
            val_ids=torch.arange(1000), dataset=SimpleNamespace(task=task), identity={"digest": "of this run"},
        )  # fmt: skip
        config = PruningConfig(model=model, **settings)
        return SimpleNamespace(
            job=job,
            config=config,
            folder=tmp_path,
            run=SimpleNamespace(num_steps=steps),
            smoothness=smoothness,
            selection=config.selection or "top",
            summary={"test_accuracy": 0.9},
        )

    return make


@pytest.mark.fast_cases(1)
@pytest.mark.parametrize(
    ("model", "steps", "settings", "reason"),
    [
        ("cnn", 80, {}, "ReLU or max-pooling"),  # LDS 0.52 after 40 epochs
        ("resnet18", 210, {}, "ReLU or max-pooling"),  # 0.18
        ("resnet9_smooth", 120, {"lr": 0.004}, None),  # Fashion-MNIST: 0.99
        ("resnet9_pooled", 100, {"lr": 0.1, "momentum": 0.9}, None),  # 0.97 and more
        ("resnet18_smooth", 84, {"lr": 0.1, "momentum": 0.9}, None),  # 0.94 and more
        ("resnet9_pooled", 390, {"lr": 0.1, "momentum": 0.9}, "too long for its learning rate"),  # Fashion-MNIST: -0.02
        ("resnet9_pooled", 400, {"lr": 0.2, "smooth_layers": True}, None),
        ("mlp", 80, {}, None),  # 0.97
        ("cnn_smooth_stem", 400, {"lr": 0.004}, None),  # 0.9 and more
        ("mlp", 80, {"lr": 0.5}, "too long for its learning rate"),  # 0.34
        ("mlp", 320, {}, None),  # 0.88
    ],
)
def test_networks_and_settings(stage1, model, steps, settings, reason):
    found = find_doubt(stage1(model, steps, **settings), "cascade")
    assert found is None if reason is None else reason in found


def test_smooth_layers_need_small_steps_with_batch_norm(stage1):
    plain, slow, fast = (stage1("cnn", 84, smooth_layers=True, lr=lr) for lr in (0.05, 0.01, 0.05))
    plain.job.model = load_model("cnn", 4, (1, 8, 8), seed=0, smooth=True)
    slow.job.model = fast.job.model = torch.nn.Sequential(torch.nn.BatchNorm2d(1), plain.job.model)
    assert find_doubt(plain, "cascade") is None
    assert find_doubt(slow, "cascade") is None  # LDS of VGG-11: 0.96
    assert "smaller --lr" in find_doubt(fast, "cascade")  # 0.22


def test_gpt_from_random_weights_is_doubted(stage1):
    run = stage1()
    for model, weights, is_doubted in (("gpt", None, True), ("gpt", "a.pt", False), ("gpt_smooth", None, False)):
        run.config = PruningConfig(model=model, weights=weights, optimizer="adamw", eps=0.01)
        assert (find_doubt(run, "cascade") is not None) == is_doubted


def test_a_large_published_network_is_left_to_kfac(stage1):
    run = stage1()
    run.config = PruningConfig(model="hf:encoder")
    layers = [torch.nn.Linear(400, 400) for _ in range(8)]
    run.job.model = torch.nn.Sequential(torch.nn.Flatten(), torch.nn.Linear(64, 400), *layers)
    assert "use kfac" in find_doubt(run, "cascade") and find_doubt(run, "kfac") is None


def test_first_order_methods_are_for_short_trainings(stage1):
    for method in ("dice", "delete"):
        assert find_doubt(stage1(steps=12, score_formula="published"), method) is None  # LDS 0.9
        assert "short" in find_doubt(stage1(steps=80, score_formula="published"), method)  # 0.2 to 0.5
        adam = {"optimizer": "adamw", "lr": 0.001, "score_formula": "published"}
        assert find_doubt(stage1(steps=60, **adam), method) is None  # 0.8
        assert "short" in find_doubt(stage1(steps=180, **adam), method)


def test_what_was_measured_counts_more_than_the_network(stage1):
    assert find_doubt(stage1("cnn", smoothness=0.9), "cascade") is None
    assert "metasmoothness of this run is 0.11" in find_doubt(stage1("mlp", smoothness=0.11), "cascade")
    run = stage1("cnn", smoothness=0.1)
    for lds, low, digest, doubted in (
        (0.9, 0.8, "of this run", None), (0.3, 0.1, "of this run", "correlation of 0.30"), (0.9, 0.8, "other", "0.10")
    ):  # fmt: skip
        methods = {"cascade": {"lds": lds, "interval": [low, 0.95]}}
        write_json(run.folder / "audit.json", {"run": digest, "target": "nodes", "methods": methods})
        found = find_doubt(run, "cascade")
        assert found is None if doubted is None else doubted in found


@pytest.mark.parametrize(
    ("settings", "words"),
    [
        ({"train_ratio": 0.2}, "removing 80 % of the samples at once"),
        ({"train_ratio": 0.2, "prune_steps": 4}, None),
        ({"train_ratio": 0.85}, None),
        ({"train_ratio": 0.2, "selection": "cover", "model": "cnn"}, None),
        ({"train_ratio": 0.2, "pruning_algorithm": "random"}, None),
    ],
)
def test_large_removals(stage1, settings, words, recwarn):
    warn_of_unreliable_scores(stage1(**settings))
    said = [str(warning.message) for warning in recwarn]
    assert said == [] if words is None else len(said) == 1 and words in said[0]


@pytest.mark.parametrize(
    ("method", "lr", "steps", "advice"),
    [("cascade", 0.002, 78, "None"), ("cascade", 0.004, 39, "--lr 0.002"), ("cascade", 0.002, 300, "--audit"),
     ("if", 0.002, 39, "only cascade")],
)  # fmt: skip
def test_only_cascade_is_trusted_after_a_short_and_gentle_fine_tuning(monkeypatch, method, lr, steps, advice):
    monkeypatch.setattr(method_limits, "find_rough_part", lambda job: "ReLU")
    config = PruningConfig(model="resnet18", pretrained=True, lr=lr, momentum=0.6)
    assert advice in str(reliability.doubt_flags(config, None, steps, method))

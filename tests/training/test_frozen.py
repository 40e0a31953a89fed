"""``--trainable head``: a frozen network computes features once, and workers train its last layer."""

import dataclasses
from pathlib import Path

import numpy as np
import pytest
import torch

import decentralized as dl
from decentralized import main, main_pruned
from decentralized.extras.texts.ignored_padding import find_ignored_padding
from decentralized.networks import find_head, load_model, read_trained
from decentralized.storage.run_files import read_predictions
from decentralized.training.core.frozen_features import BATCH, FrozenNetwork
from decentralized.training.prediction.trained_model import open_model
from decentralized.training.setup.build import build
from decentralized.utils.args import Config

FLAGS = "--max_train 200 --num_workers 3 --epochs 3 --model cnn --trainable head --quiet --no-plots"


@pytest.fixture(autouse=True)
def cache(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    return tmp_path / "cache"


def arguments(folder: Path, *flags: str) -> list[str]:
    return [*FLAGS.split(), "--results_dir", str(folder), "--run_name", "run", *flags]


def test_only_the_last_layer_changes_and_the_file_is_whole(tmp_path):
    assert main.main(arguments(tmp_path)) == 0
    stage, job = tmp_path / "run" / "stage1", build(Config(max_train=200, num_workers=3, epochs=3, trainable="head"))
    trained, fresh = read_trained(stage / "model.safetensors")[0], load_model("cnn", 10, (1, 8, 8), seed=None)
    fresh.load_state_dict(job.frozen.body.state_dict(), strict=False)  # the network that the run started from
    place, layer = find_head(trained)
    for name, tensor in trained.state_dict().items():
        if not name.startswith(place):
            assert torch.equal(tensor, fresh.state_dict()[name]), name
    assert layer.weight.shape == (10, job.engine.layout.P // 10 - 1)
    targets_m, predicted_m = read_predictions(stage)
    assert np.array_equal(open_model(stage).predicted(job.dataset.test_inputs_m).numpy(), predicted_m)
    assert (targets_m == predicted_m).mean() > 0.3


def test_features_are_standardized_outputs_of_the_network():
    job = build(Config(max_train=100, num_workers=2, trainable="head"))
    ids = torch.cat([job.train_ids, job.val_ids])
    features_mF = job.samples.plain(ids)[0]
    assert features_mF.mean(0).abs().max() < 1e-5
    assert (features_mF.std(0) - 1).abs().max() < 1e-4 or (features_mF.std(0) < 1e-4).any()
    again_mF = job.frozen.transform(job.dataset.inputs_n[ids[:5]])
    assert torch.allclose(again_mF, features_mF[:5], atol=1e-5)


@pytest.mark.slow
def test_features_are_computed_once_and_only_for_samples_that_are_used(monkeypatch, cache):
    counts, compute = [], FrozenNetwork.compute_features

    def count(self, samples, ids_m, *more):
        counts.extend([len(ids_m)] * (len(ids_m) != BATCH))  # not the probes, by which the network is recognized
        return compute(self, samples, ids_m, *more)

    monkeypatch.setattr(FrozenNetwork, "compute_features", count)
    config = Config(max_train=100, num_workers=2, trainable="head")
    first = build(config)
    assert counts == [243, 359]  # training and validation samples, test samples
    again = build(dataclasses.replace(config, lr=0.1, epochs=2))
    assert counts == [243, 359] and torch.equal(first.samples.inputs_n, again.samples.inputs_n)
    build(dataclasses.replace(config, max_train=150))
    assert counts[2:] and counts[2] <= 150 and len(counts) == 3
    [file] = (cache / "decentralized-learning" / "features").iterdir()
    file.write_bytes(file.read_bytes()[:-100])
    assert torch.equal(build(config).samples.inputs_n, first.samples.inputs_n) and counts[3:] == [243, 359]


def test_features_do_not_depend_on_threads_and_on_other_samples():
    job = build(Config(max_train=100, num_workers=2, trainable="head"))
    ids, samples = torch.randperm(1000, generator=torch.manual_seed(0))[:75], job.frozen.samples
    found = torch.cat(list(job.frozen.compute_features(samples, ids, threads=2)))
    for i in (0, 40, 74):
        assert torch.equal(next(job.frozen.compute_features(samples, ids[i : i + 1])), found[i : i + 1])


def test_an_interrupt_keeps_what_was_computed(monkeypatch):
    config, calls, compute = Config(max_train=100, num_workers=2, trainable="head"), [], FrozenNetwork.compute_features

    def interrupt(self, samples, ids_m, *more):
        for k, batch in enumerate(compute(self, samples, ids_m, *more)):
            if not calls and k == 3:
                calls.append(k)
                raise KeyboardInterrupt
            yield batch

    monkeypatch.setattr(FrozenNetwork, "compute_features", interrupt)
    with pytest.raises(KeyboardInterrupt):
        build(config)
    counts = []
    monkeypatch.setattr(
        FrozenNetwork, "compute_features",
        lambda self, samples, ids_m, *more: counts.append(len(ids_m)) or compute(self, samples, ids_m, *more),
    )  # fmt: skip
    build(config)
    assert counts == [BATCH, 243 - 3 * 32, 359]


@pytest.mark.slow
def test_other_inputs_have_other_features(tmp_path):
    """Also where the data set is the same and a flag corrupts it."""
    config = Config(max_train=100, num_workers=2, trainable="head")
    clean, noisy, again = (build(dataclasses.replace(config, bad_data=bad)) for bad in (None, "1:noise", None))
    assert not torch.equal(clean.samples.inputs_n, noisy.samples.inputs_n)
    assert torch.equal(clean.samples.inputs_n, again.samples.inputs_n)


@pytest.mark.slow
def test_scores_audits_and_explanations_are_those_of_the_last_layer(tmp_path):
    flags = "--pruning_algorithm cascade --audit --audit_groups 8 --methods cascade random --explain 0"
    assert main_pruned.main(arguments(tmp_path, *flags.split())) == 0
    run = dl.open(tmp_path / "run")
    assert run.audit(audit_groups=8, methods=["cascade"]).loc["cascade", "lds"] > 0.9


@pytest.mark.slow
def test_each_worker_has_its_model(tmp_path):
    assert main.main(arguments(tmp_path, "--protocol", "local")) == 0
    run = dl.open(tmp_path / "run")
    inputs, found = build(Config(max_train=200, num_workers=3, trainable="head")).dataset, run.summary
    correct = [
        (worker.model(inputs.test_inputs_m).argmax(1) == inputs.test_targets_m).double().mean().item()
        for worker in run.workers
    ]
    assert correct == pytest.approx(found["worker_test_accuracy"], abs=0.01)


def test_rounding_does_not_matter_to_the_cache(monkeypatch):
    """It depends on how many threads compute the features by which the network is recognized."""
    config, compute, counts = Config(max_train=100, num_workers=2, trainable="head"), FrozenNetwork.compute_features, []
    first = build(config)

    def round_differently(self, samples, ids_m, *more):
        counts.append(len(ids_m))
        return (batch * (1 + 1e-6) for batch in compute(self, samples, ids_m, *more))

    monkeypatch.setattr(FrozenNetwork, "compute_features", round_differently)
    again = build(config)
    assert counts == [BATCH] and torch.equal(first.samples.inputs_n, again.samples.inputs_n)


def test_a_run_starts_from_the_function_of_the_network():
    """Its last layer may be trained already, for features that are not standardized."""
    config = Config(max_train=100, num_workers=2, trainable="head", model="mlp")
    job, whole = build(config), build(dataclasses.replace(config, trainable="all"))
    ids = job.train_ids[:5]
    with torch.no_grad():
        outputs, expected = (one.model.eval()(one.samples.plain(ids)[0]) for one in (job, whole))
    torch.testing.assert_close(outputs, expected, rtol=1e-4, atol=1e-5)


@pytest.fixture
def texts(tmp_path):
    """Return the settings of a frozen transformer on short texts and a long one."""
    rows = [f"{'ab'[k % 2] * (k % 5)}{k},{k % 2}" for k in range(100)]
    (tmp_path / "texts.csv").write_text("\n".join(["text,label", *rows, "long " * 15 + ",0"]))
    return Config(
        dataset_name="text", dataset_path=str(tmp_path / "texts.csv"), model="transformer", layers=1, width=32,
        trainable="head", num_workers=2,
    )  # fmt: skip


def test_texts_are_not_padded_and_their_bits_depend_on_no_other_text(texts):
    frozen = build(texts).frozen
    tokens_nT = frozen.samples.inputs_n
    padded_nF = frozen.body(tokens_nT.long())
    batches = []
    frozen.body.register_forward_pre_hook(lambda _, inputs: batches.append(inputs[0]))
    features_nF = frozen.compute_inputs(tokens_nT)
    assert not any(frozen.padding in tokens_BT for tokens_BT in batches)
    assert torch.allclose(features_nF, padded_nF, atol=1e-5)
    for tokens_T, features_F in zip(tokens_nT, features_nF, strict=True):
        assert torch.equal(frozen.compute_inputs(tokens_T[None, tokens_T != frozen.padding])[0], features_F)
    assert frozen.compute_inputs(torch.full((1, 5), frozen.padding)).isfinite().all()


def test_parts_share_their_batches_and_long_texts_go_alone(texts, cache):
    job = build(texts)
    frozen = job.frozen
    assert torch.equal(job.samples.inputs_n, frozen.transform(job.dataset.inputs_n))
    assert torch.equal(job.test_samples.inputs_n, frozen.transform(job.dataset.test_inputs_m))
    long_texts = dataclasses.replace(frozen.samples, inputs_n=torch.ones(8, 70, dtype=torch.int64))
    assert len(frozen.split_batches(long_texts, torch.arange(8))[0]) == 1
    assert len(list((cache / "decentralized-learning" / "features").iterdir())) == 1


def test_texts_have_the_same_features_without_their_padding(texts, cache):
    job = build(texts)
    padded_BF = job.frozen.body(job.frozen.samples.inputs_n[:BATCH].long())
    assert torch.allclose(job.samples.inputs_n[:BATCH], (padded_BF - job.frozen.mean_F) / job.frozen.std_F, atol=1e-4)


def test_a_network_that_reads_the_padding_keeps_it(texts):
    body = build(texts).frozen.body
    body.norm.register_forward_hook(lambda _, inputs, states_BTW: states_BTW + states_BTW.mean(1, keepdim=True))
    assert find_ignored_padding(body, 8) is None

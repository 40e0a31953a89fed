"""The remedies for skew: proportional batches, shared statistics and adjusted logits, and the scores that follow."""

import copy
import csv

import numpy as np
import pytest
import torch
from safetensors.torch import load_file
from sklearn.datasets import load_digits
from torch import nn
from torch.nn import functional as F

import decentralized as dl
from decentralized import main
from decentralized.attribution.cascade import differentiate_run
from decentralized.attribution.method import compute_objective
from decentralized.data.core.batches import Batches
from decentralized.experiments.cells import list_cells
from decentralized.experiments.several_values import GridConfig
from decentralized.storage.upgrade import upgrade_record
from decentralized.training.core.prepared_job import Execution
from decentralized.training.core.skew import adjust_logits, size_batches
from decentralized.training.protocols import load_protocol
from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse
from decentralized.workers.engines.batch_widths import choose_widths
from decentralized.workers.worker_vision import Fleet
from tests.command import arguments, load, prune, refused, same_tensors, summary, train, train_until_killed
from tests.helpers import read_gradients
from tests.runs import digits_job, finite_difference, recorded

ALL = dict(batches="proportional", batch_norm="shared", logit_adjustment=0.5)
PLAIN = ("equal", "local", 0)
NETWORK = """
from torch import nn

def build(outputs, shape):
    layers = [layer for _ in range(2) for layer in (nn.Linear(64, 64), nn.BatchNorm1d(64), nn.ReLU())]
    return nn.Sequential(nn.Flatten(), *layers, nn.Linear(64, outputs))
"""


def make_job(**settings):
    """Return 24 steps of three unequal workers, with a plain BatchNorm and one without scale and shift."""
    torch.manual_seed(0)
    network = nn.Sequential(
        nn.Conv2d(1, 3, 3, stride=2), nn.BatchNorm2d(3), nn.Tanh(), nn.Flatten(),
        nn.Linear(27, 6), nn.BatchNorm1d(6, affine=False), nn.Tanh(), nn.Linear(6, 10),
    )  # fmt: skip
    usual = dict(num_workers=3, alpha=0.3, max_train=90, batch_size=8, epochs=6, worker_weights="samples", mode="line")
    return digits_job(network.double(), **usual | ALL | settings)


def train_fleet(job):
    fleet = job.make_fleet()
    for _ in load_protocol(job.config).run(fleet, job):
        pass
    return fleet


@pytest.fixture
def own_network(tmp_path):
    (tmp_path / "net.py").write_text(NETWORK)
    return "--model", f"{tmp_path}/net.py:build", "--engine", "auto"


# ---- batches --------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("seed", range(20))
def test_one_epoch_draws_every_sample(seed):
    draw = torch.Generator().manual_seed(seed)
    lengths = (torch.rand(7, generator=draw) ** 4 * 900 + 1).long().tolist()
    shards, B = torch.arange(sum(lengths)).split(lengths), 1 + 3 * seed
    batches = Batches(list(shards), size_batches(lengths, B), seed)
    steps = -(-sum(lengths) // (7 * B))
    drawn = torch.cat([batches.ids(torch.full((7,), t)).flatten() for t in range(steps)])
    assert drawn[drawn >= 0].unique().tolist() == list(range(sum(lengths)))
    assert batches.sizes_N.double().mean() <= B + 4


def test_equal_shards_keep_the_batch_size():
    assert size_batches([162] * 7 + [161], 32).tolist() == [32] * 8


@pytest.mark.parametrize("batches", ["proportional", "equal"])
def test_a_round_waits_for_the_largest_batch(batches):
    job = make_job(batches=batches)
    largest = int(job.batches.sizes_N.max())
    assert (largest > 8) == (batches == "proportional")
    assert load_protocol(job.config).plan(job, 0).seconds == pytest.approx(0.01 * largest / 8)


def test_only_a_very_large_batch_is_computed_in_passes():
    job = digits_job(num_workers=32, partition="sizes", sizes=(600,) + (1,) * 31, max_train=None, min_shard=1, **ALL)
    fleet = job.make_fleet()
    schedule = fleet.schedule(torch.zeros(32, dtype=torch.int64))
    large, small = (fleet.batch([k], schedule) for k in (0, 1))
    passes = [part for _, part in large.list_passes(job.engine.largest_pass)]
    assert len(passes) == 2 and torch.equal(torch.cat([part.ids for part in passes], 1), large.ids)
    assert [part for _, part in small.list_passes(job.engine.largest_pass)] == [small]


@pytest.mark.parametrize("engine", ["loop", "vmap"])
def test_without_batch_norm_the_passes_add_up_to_the_batch(engine):
    whole, cut = (digits_job(num_workers=3, alpha=0.3, epochs=1, engine=engine, **ALL) for _ in range(2))
    cut.engine.largest_pass = 15
    torch.testing.assert_close(train_fleet(cut).rows_RD, train_fleet(whole).rows_RD)


def test_each_pass_has_its_own_statistics():
    job = make_job(batch_norm="local", batches="equal", logit_adjustment=0.0, worker_weights="equal")
    job.engine.largest_pass = 4
    fleet = job.make_fleet()
    batch = fleet.batch([0], fleet.schedule(torch.zeros(3, dtype=torch.int64)))
    networks = [copy.deepcopy(job.model) for _ in range(2)]
    for network, inputs, targets in zip(networks, batch.inputs[0].chunk(2), batch.targets[0].chunk(2), strict=True):
        F.cross_entropy(network(inputs), targets).backward()
    gradients = read_gradients(fleet, 0, batch)
    torch.testing.assert_close(gradients[0], sum(network[0].weight.grad for network in networks) / 2)
    variance_K = job.engine.layout.state_dict(fleet.rows_RD[0])["1.running_var"]
    torch.testing.assert_close(variance_K, sum(network[1].running_var for network in networks) / 2)


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["shared", "local"])
def test_cascade_follows_the_passes(kind):
    job = make_job(batch_norm=kind)
    job.engine.largest_pass = 7
    check_cascade(job)


def test_only_very_unequal_batches_get_chunks_of_their_own():
    assert choose_widths([20, 32, 47], parameters=5000) == [47]
    assert choose_widths([4] * 500 + [9000], parameters=5000) == [4, 9000]


def test_a_sample_that_was_in_no_batch_has_no_score(tmp_path):
    folder = prune(tmp_path, "--max_rounds", 1, "--stage", 1, "--pruning_algorithm", "if")
    run = dl.open(folder)
    scores = run.scores("if").dropna()
    with (folder / "scores.csv").open(encoding="utf-8-sig") as file:
        scored = [int(row["id"]) for row in csv.DictReader(file) if row["score_if"]]
    assert scored == scores.index.tolist() and len(scored) == pytest.approx(4 * 32, abs=2)
    assert run.scores("el2n").count() == 300  # which is no influence


def test_an_absent_worker_skips_its_batches(monkeypatch):
    job, drawn = digits_job(num_workers=4, batch_size=8, epochs=1, absent_workers=0.3, batches="proportional"), set()
    make_batch = Fleet.batch
    monkeypatch.setattr(Fleet, "batch", lambda *given: drawn.update((b := make_batch(*given)).ids[0].tolist()) or b)
    train_fleet(job)
    assert set(recorded(job).undrawn_ids.tolist()) == set(job.train_ids.tolist()) - drawn != set()


@pytest.mark.slow
def test_a_large_worker_alone_makes_whole_epochs(tmp_path):
    flags = "--partition sizes --sizes 1 1 1 30 --max_train 1200 --epochs 5 --batches equal --compare_alone".split()
    alone = summary(train(tmp_path, *flags).parent / "alone")
    assert alone["worker_test_accuracy"][3] > 0.9


# ---- the adjustment -------------------------------------------------------------------------------------------------


def test_a_worker_with_the_shares_of_all_adjusts_nothing_even_if_classes_are_unequal():
    targets_n = torch.tensor([0] * 90 + [1] * 10).repeat(3)
    shards, val_ids = list(torch.arange(200).split(100)), torch.arange(200, 300)
    assert adjust_logits(0.5, targets_n, shards, val_ids, torch.tensor([180, 20])).offsets.abs().max() < 1e-12

    shards = [torch.arange(90), torch.arange(90, 200)]
    row_n, offsets = adjust_logits(0.5, targets_n, shards, val_ids, torch.tensor([180, 20]))
    assert offsets[0, 1].item() == pytest.approx(0.5 * torch.tensor(2 / 110 / 0.1).log().item())
    assert not offsets[row_n[val_ids]].any()


def test_scores_take_the_gradient_of_the_adjusted_loss():
    job = make_job()
    run, i = recorded(job), job.shards[1][:1]
    rows_ND = run.final()
    direction_NP = torch.randn(3, run.P, dtype=torch.float64)
    network = job.engine.layout.attach(copy.deepcopy(job.model), rows_ND[1].clone()).eval()
    inputs, labels = job.samples.plain(i)
    logits_1C = network(inputs) + job.trained_samples.adjustment.offsets[1]
    gradients = torch.autograd.grad(F.cross_entropy(logits_1C, labels), list(network.parameters()))
    pairs = zip(job.engine.layout.parameters, gradients, strict=True)
    expected = sum((entry.view(direction_NP[1]) * gradient).sum() for entry, gradient in pairs).item()
    assert run.sample_products(rows_ND, direction_NP)[i].item() == pytest.approx(expected)
    assert run.sample_products(rows_ND, direction_NP[None])[0, i].item() == pytest.approx(expected)

    residuals_mC = run.last_layer(torch.tensor([0.0, 1.0, 0.0])).train_residuals
    assert torch.allclose(residuals_mC[job.train_ids == i], logits_1C.softmax(1) - F.one_hot(labels, 10))


# ---- shared statistics ----------------------------------------------------------------------------------------------


def compute_plain_gradients(job, row_D, k, batch, share):
    """Return worker k's gradients by the formulas, with r and d as constants."""
    network = job.engine.layout.attach(copy.deepcopy(job.model), row_D.clone())
    gossiped_K, own_U = (entry.view(row_D) for entry in job.engine.layout.sharing)
    own_3K, x, first = own_U[:-1].view(3, -1), batch.inputs[0], 0
    for layer in network:
        if not isinstance(layer, nn.BatchNorm1d | nn.BatchNorm2d):
            x = layer(x)
            continue
        channels, shape = slice(first, first + layer.num_features), (1, -1) + (1,) * (x.dim() - 2)
        first = channels.stop
        own_mean, own_variance, own_gradient = own_3K[:, channels]
        deviation = (layer.running_var + layer.eps).sqrt()
        r = ((own_variance + layer.eps).sqrt() / deviation).clamp(1 / 3, 3)
        d = ((own_mean - layer.running_mean) / deviation).clamp(-3, 3)
        push = share * job.worker_weights_N[k] * (own_gradient - gossiped_K[channels]) / deviation / x[:, 0].numel()
        x.register_hook(push.view(shape).add)
        x = F.batch_norm(x, None, None, training=True, eps=layer.eps) * r.view(shape) + d.view(shape)
        x = x * layer.weight.view(shape) + layer.bias.view(shape) if layer.affine else x
    loss = job.worker_weights_N[k] * F.cross_entropy(x + job.trained_samples.adjustment.offsets[k], batch.targets[0])
    return torch.autograd.grad(loss, list(network.parameters()))


@pytest.mark.parametrize("share", [0.0, 0.25])
def test_the_gradient_is_that_of_autograd_with_constant_corrections(share):
    job = make_job()
    job.engine.sharing.backward_share = share
    fleet = train_fleet(job)
    batch = fleet.batch([2], fleet.schedule(torch.full((3,), 24)))
    expected = compute_plain_gradients(job, fleet.rows_RD[2], 2, batch, share)
    other = compute_plain_gradients(job, fleet.rows_RD[2], 2, batch, 0.25 - share)
    found = read_gradients(fleet, 2, batch)
    torch.testing.assert_close(list(found), list(expected), rtol=1e-6, atol=1e-9)
    assert not torch.allclose(found[0], other[0], rtol=1e-3)


@pytest.mark.parametrize("protocol", ["gossip", "qg", "d2", "fedavg"])
def test_all_is_mixed_but_a_workers_own_statistics(protocol, monkeypatch):
    widths, mix_into = set(), Fleet.mix_into
    monkeypatch.setattr(Fleet, "mix_into", lambda *given: widths.add(given[2].shape[1]) or mix_into(*given))
    rows_ND = train_fleet(job := make_job(mode="all", protocol=protocol, epochs=2)).rows_RD
    own = job.engine.layout.own_floats
    assert own == 3 * 9 + 1 and torch.allclose(rows_ND[0, :-own], rows_ND[1, :-own])
    assert not torch.allclose(rows_ND[0, -own:], rows_ND[1, -own:], atol=0.01)
    assert sum(widths) == rows_ND.shape[1] - own
    plan = load_protocol(job.config).plan(job, 0)
    assert plan.sent_bytes == plan.messages * 8 * sum(widths)


def test_the_name_of_a_graph_does_not_change_the_training():
    ring, everybody = (train_fleet(make_job(mode=mode)).rows_RD for mode in ("ring", "all"))  # of three workers
    torch.testing.assert_close(ring, everybody)


@pytest.mark.parametrize(("mode", "share"), [("all", 0.5), ("ring", 0.25)])
def test_a_stored_run_keeps_its_backward_share_and_one_pass(mode, share):
    execution = dict(device="cpu", engine="loop", threads=1, channels_last=False, batch_parts=1)
    record = upgrade_record({"format": 19, "config": {"mode": mode}, "execution": execution})
    assert Execution(**record["execution"]) == Execution(**execution, backward_share=share, largest_pass=None)


class Branching(nn.Module):
    """Call one layer twice, also by a second name, and another one only for some batches."""

    def __init__(self):
        super().__init__()
        self.first, self.second, self.head = nn.Linear(64, 4), nn.Linear(4, 4), nn.Linear(4, 10)
        self.norm = self.again = nn.BatchNorm1d(4)
        self.rare = nn.BatchNorm1d(4)

    def forward(self, x):
        hidden = self.again(3 + self.second(self.norm(self.first(x.flatten(1))).tanh())).tanh()
        is_skipped = self.training and x[0, 0, 3, 3] > 0
        return self.head(hidden if is_skipped else hidden + self.rare(hidden).tanh())


class HalvesNorm(nn.BatchNorm1d):
    """Normalize the halves of a batch apart, by the function and not by the parent class."""

    def forward(self, x):
        state = self.running_mean, self.running_var, self.weight, self.bias
        return torch.cat([F.batch_norm(half, *state, self.training, self.momentum) for half in x.chunk(2)])


def make_branching_job(**settings):
    torch.manual_seed(0)
    usual = dict(num_workers=2, max_train=64, batch_size=8, epochs=6, batch_norm="shared")
    return digits_job(Branching().double(), **usual | settings)


@pytest.mark.parametrize("kind", ["twice", "halves"])
def test_all_calls_of_a_layer_count_in_its_statistics(kind):
    network = Branching() if kind == "twice" else nn.Sequential(nn.Flatten(), nn.Linear(64, 10), HalvesNorm(10))
    job = digits_job(network.double(), num_workers=2, batch_size=8, batch_norm="shared")
    name, inputs = "norm" if kind == "twice" else "2", []
    fleet = job.make_fleet()
    plain = copy.deepcopy(network)
    plain.get_submodule(name).register_forward_pre_hook(lambda _, given: inputs.append(given[0]))
    plain(fleet.batch([0], fleet.schedule(torch.zeros(2, dtype=torch.int64))).inputs[0])
    calls = torch.cat(inputs).chunk(2)

    fleet.step(torch.zeros(2, dtype=torch.int64), lr=0.0)
    own_3K = job.engine.layout.sharing[-1].view(fleet.rows_RD[0])[:-1].view(3, -1)[:, : calls[0].shape[1]]
    torch.testing.assert_close(own_3K[0], sum(call.mean(0) for call in calls) / 2)
    torch.testing.assert_close(own_3K[1], sum(call.var(0) for call in calls) / 2)


@pytest.mark.slow
def test_sharing_does_not_harm_layers_that_are_called_twice_or_skipped():
    losses = []
    for kind in ("shared", "local"):
        job = make_branching_job(batch_norm=kind, max_train=800, batch_size=16, epochs=8, partition="iid")
        fleet, ids_m = train_fleet(job), torch.arange(len(job.test_samples.targets_n))
        losses.append(fleet.evaluate(job.test_samples, ids_m, fleet.consensus())["loss"].item())
    assert losses[0] < 1.1 * losses[1]


def check_cascade(job):
    run = recorded(job)
    _, gradient_ND = compute_objective(run, run.final(), "nodes")
    slopes_n = differentiate_run(run, gradient_ND)
    for shard in job.shards[:2]:
        assert slopes_n[shard[0]].item() == pytest.approx(finite_difference(job, int(shard[0])), rel=1e-4)
    torch.testing.assert_close(differentiate_run(run, torch.stack([gradient_ND, -gradient_ND]))[1], -slopes_n)


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["shared", "local"])
def test_cascade_follows_layers_that_are_called_twice_or_skipped(kind):
    check_cascade(make_branching_job(batch_norm=kind))


def test_under_a_server_a_round_keeps_its_correction_and_ends_with_the_mixture():
    job = make_job(protocol="fedavg", batches="equal", epochs=2)
    fleet, P = train_fleet(job), job.engine.layout.P
    places_U, _ = job.engine.sharing.locate(fleet.device)
    k = int(job.whole_N.argmax())

    def read_means():
        return fleet.rows_RD[k, P + places_U[:-1]].view(2, 3, -1).clone()

    common_3K, own_3K = read_means()
    steps = int(fleet.server_rounds.steps_N[k])
    for step in range(steps - 1):
        fleet.step(torch.full((3,), 2 * steps + step), lr=0.1, workers=[k])
    later_common_3K, later_own_3K = read_means()
    assert not torch.allclose(later_own_3K, own_3K)
    torch.testing.assert_close(later_own_3K[0] - later_common_3K[0], own_3K[0] - common_3K[0])

    fleet.step(torch.full((3,), 3 * steps - 1), lr=0.1, workers=[k])
    sent_3K, last_own_3K = read_means()
    torch.testing.assert_close(sent_3K[:2], last_own_3K[:2] + torch.outer(
        torch.tensor([0.0, 1.0]).double(), (own_3K[0] - common_3K[0]).square()
    ))  # fmt: skip


def test_a_server_corrects_only_the_second_half_of_its_rounds():
    def train_parameters(kind):
        job = make_job(protocol="fedavg", batches="equal", epochs=4, batch_size=4, batch_norm=kind, num_workers=2)
        fleet = job.make_fleet()
        return [fleet.rows_RD[0, : fleet.layout.P].clone() for _ in load_protocol(job.config).run(fleet, job)]

    pairs = zip(train_parameters("shared"), train_parameters("local"), strict=True)
    assert [torch.allclose(*pair) for pair in pairs] == [True, True, False, False]


@pytest.mark.slow
def test_fedavg_learns_from_unequal_scanners(tmp_path):
    X, y = load_digits(return_X_y=True)
    owner = np.arange(len(y)) % 3
    gain, offset = np.array([[15, 4, 2], [0, 150, 40]])[:, owner, None, None]
    scans = (X.reshape(-1, 8, 8) * gain + offset).astype("uint8")

    def measure(**flags):
        torch.manual_seed(0)
        network = nn.Sequential(nn.Conv2d(1, 8, 3), nn.BatchNorm2d(8), nn.ReLU(), nn.Flatten(), nn.Linear(288, 10))
        run = dl.train(
            (scans[:1200], y[:1200], scans[1200:], y[1200:]), owners=(owner[:1200], owner[1200:]), model=network,
            protocol="fedavg", epochs=8, quiet=True, results_dir=tmp_path, **flags,
        )  # fmt: skip
        return run.summary["test_accuracy"]

    assert measure() > measure(batch_norm="local") + 0.1


@pytest.mark.slow
@pytest.mark.parametrize("settings", [
    {}, {"protocol": "qg"}, {"optimizer": "adamw", "lr": 0.01, "eps": 1e-3}, {"engine": "vmap"},
    {"protocol": "fedavg"},
])  # fmt: skip
def test_cascade_is_the_derivative_of_a_retraining(settings):
    check_cascade(make_job(**settings))


@pytest.mark.parametrize("settings", [{"engine": "threads", "threads": 2}, {"engine": "vmap"}])
def test_all_engines_train_alike(settings):
    torch.testing.assert_close(train_fleet(make_job(**settings)).rows_RD, train_fleet(make_job()).rows_RD)


class TimeFirstNorm(nn.BatchNorm1d):
    def forward(self, x):
        return super().forward(input=x.transpose(1, 2)).transpose(1, 2)


class Transpose(nn.Module):
    def forward(self, x):
        return x.transpose(1, 2)


def test_a_subclass_may_rearrange_its_input():
    rows = []
    for norm in ([TimeFirstNorm(8)], [Transpose(), nn.BatchNorm1d(8), Transpose()]):
        torch.manual_seed(0)
        network = nn.Sequential(nn.Flatten(1, 2), nn.Linear(8, 8), *norm, nn.Flatten(), nn.Linear(64, 10))
        rows.append(train_fleet(digits_job(network.double(), num_workers=2, batch_size=8, epochs=1, **ALL)).rows_RD)
    torch.testing.assert_close(*rows)


@pytest.mark.slow
def test_trained_statistics_are_not_replaced_by_the_first_batch(tmp_path, own_network):
    weights = train(tmp_path, *own_network, "--epochs", 10) / "model.safetensors"
    further = train(tmp_path, *own_network, "--weights", weights, "--max_rounds", 1, "--alpha", 0.1, name="further")
    before, after = (load_file(path) for path in (weights, further / "model.safetensors"))
    for name in [name for name in before if name.endswith("running_var")]:
        assert (after[name] > 0.85 * before[name]).all()


@pytest.mark.slow
def test_workers_with_one_class_each_learn_with_batch_norm(tmp_path, own_network):
    flags = *own_network, *"--partition shards --shards_per_worker 1 --num_workers 10 --max_train 1200".split()
    shared = summary(train(tmp_path, *flags, "--epochs", 30))["test_accuracy"]
    local = summary(train(tmp_path, *flags, "--epochs", 30, "--batch_norm", "local", name="local"))["test_accuracy"]
    assert shared > 0.8 and local < 0.6


@pytest.mark.slow
def test_a_run_resumes_and_stores_an_ordinary_network(tmp_path, own_network, capsys):
    flags = *own_network, "--logit_adjustment", 0.5, "--batch_size", 8, "--flip_labels", 0.1, "--no-quiet"
    train_until_killed(tmp_path, 25, *flags)
    said = capsys.readouterr().err
    assert "Dirichlet shards (--alpha" in said and "flipped training labels" in said
    [line] = [line for line in said.splitlines() if line.startswith("non-IID")]
    assert all(flag in line for flag in ("--batches proportional", "--batch_norm shared", "--logit_adjustment 0.5"))
    assert "larger batches for larger shards, so that an epoch has every sample" in line
    assert main.main(["--results_dir", str(tmp_path), "--run_name", "run", "--resume"]) == 0
    stage, again = tmp_path / "run/stage1", ["--results_dir", str(tmp_path), "--run_name", "again"]
    assert main.main(["--config", str(stage / "config.json"), *again]) == 0
    assert same_tensors(stage / "model.safetensors", tmp_path / "again/stage1/model.safetensors")
    exec(NETWORK, namespace := {})
    names = [name for name in namespace["build"](10, ()).state_dict() if "num_batches" not in name]
    assert len(load_file(stage / "model.safetensors")) == len(names)


@pytest.mark.slow
def test_every_method_scores_a_run_with_all_remedies(tmp_path, own_network):
    flags = *own_network, "--logit_adjustment", 0.5, "--batch_size", 8, "--epochs", 3, "--dice_hops", 2
    folder = prune(tmp_path, *flags, "--audit", "--audit_groups", 6, "--methods", "if", "dice", "delete", "cascade")
    assert set(load(folder / "audit.json")["methods"]) >= {"if", "delete", "cascade"}


# ---- the defaults ---------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("flags", "expected"), [
    ("--model mlp", ("proportional", "shared", 0)),
    ("--model cnn_quick", ("proportional", "shared", 0.5)),
    ("--model cnn_quick --mode all", ("proportional", "shared", 0.5)),
    ("--model resnet18", ("proportional", "shared", 0)),
    ("--model squeezenet", ("proportional", "shared", 0.5)),
    ("--model squeezenet --pretrained", ("proportional", "shared", 0.0)),
    ("--model mlp --recipe skewed", ("proportional", "shared", 0.5)),
    ("--model cnn_quick --aggregation median", ("proportional", "local", 0.5)),
    ("--model cnn_quick --protocol fedavg", ("equal", "shared", 0)),
    ("--model cnn_quick --protocol chained", PLAIN),
    ("--model cnn_quick --num_workers 1", PLAIN),
    ("--model mlp --dp_noise 1", PLAIN),
])  # fmt: skip
def test_the_defaults(flags, expected):
    config = parse(Config, flags.split(), "")
    assert (config.batches, config.batch_norm, config.logit_adjustment) == expected


def test_private_training_refuses_them(tmp_path, capsys):
    words = arguments(tmp_path, "--dp_noise", "1", "--batches", "proportional")
    assert "--batches has no effect" in refused(capsys, main.main(words))


def test_the_cells_of_a_grid_use_the_same_ones():
    _, cells = list_cells("--model cnn_quick --protocol gossip fedavg".split(), GridConfig)
    remedies = {(cell.config.batches, cell.config.batch_norm, cell.config.logit_adjustment) for cell in cells}
    assert remedies == {("equal", "shared", 0)}


@pytest.mark.parametrize("flags", ["--model cnn_quick", "--model resnet18", "--recipe skewed", "--dataset_name air"])
def test_no_default_depends_on_the_graph(flags):
    ring, *others = (vars(parse(Config, [*flags.split(), "--mode", mode], "")) for mode in ("ring", "all", "base"))
    assert all({**other, "mode": "ring"} == ring for other in others)

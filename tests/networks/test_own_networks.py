"""Networks as users bring them: from libraries, from their own files, with their own weights, and what is said of those
that cannot be trained. Common architectures go through training, a kill, resuming, scores and prediction."""

from __future__ import annotations

import shutil
import sys

import pytest
import torch
from PIL import Image
from torch import nn

from decentralized import main
from decentralized.networks import load_model
from decentralized.networks.architectures.torchvision_models import vgg11
from decentralized.scoring.stage1 import open_stage1
from decentralized.training import predict
from decentralized.training.measuring.observers import Observer
from decentralized.training.prediction.trained_model import open_model
from decentralized.training.setup.build import build
from decentralized.training.trainer import train
from decentralized.utils import user_code as own_code
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.registry import NETWORKS
from decentralized.workers.derivatives import Derivatives
from tests import ROOT
from tests.command import load, refused
from tests.runs import digits_job
from tests.small_networks import shrink_networks

OWN = '''
import torch
from torch import nn

def plain(outputs, shape):
    return nn.Sequential(nn.Flatten(), nn.Linear(64, 12), nn.ReLU(), nn.Dropout(0.2), nn.Linear(12, outputs))

class Vision(nn.Module):
    """Patches as tokens."""

    def __init__(self, outputs, shape):
        super().__init__()
        self.patches = nn.Conv2d(shape[0], 16, 2, 2)
        self.first, self.places = nn.Parameter(torch.zeros(1, 1, 16)), nn.Parameter(torch.randn(1, 17, 16) * 0.02)
        layer = nn.TransformerEncoderLayer(16, 2, 32, 0.1, "gelu", batch_first=True, norm_first=True)
        self.layers, self.norm = nn.TransformerEncoder(layer, 2, enable_nested_tensor=False), nn.LayerNorm(16)
        self.head = nn.Linear(16, outputs)

    def forward(self, images):
        tokens = self.patches(images).flatten(2).transpose(1, 2)
        tokens = torch.cat([self.first.expand(len(tokens), -1, -1), tokens], 1) + self.places
        return self.head(self.norm(self.layers(tokens))[:, 0])

class Steps(nn.Module):
    """A transformer encoder on sequences."""

    def __init__(self, outputs, shape):
        super().__init__()
        self.up, self.head = nn.Linear(shape[1], 8), nn.Linear(8, outputs)
        self.layer = nn.TransformerEncoderLayer(8, 2, 16, 0.1, batch_first=True)

    def forward(self, steps):
        return self.head(self.layer(self.up(steps))[:, -1])

class Recurrent(nn.Module):
    """PyTorch's own LSTM, with dropout between its layers."""

    def __init__(self, outputs, shape):
        super().__init__()
        self.cells, self.head = nn.LSTM(shape[1], 8, 2, batch_first=True, dropout=0.2), nn.Linear(8, outputs)

    def forward(self, steps):
        return self.head(self.cells(steps)[0][:, -1])

class Tied(nn.Module):
    """Two layers with one weight."""

    def __init__(self, outputs, shape):
        super().__init__()
        self.a, self.b, self.head = nn.Linear(64, 64), nn.Linear(64, 64), nn.Linear(64, outputs)
        self.b.weight = self.a.weight

    def forward(self, images):
        return self.head(self.b(self.a(images.flatten(1)).tanh()).tanh())

class Constants(nn.Module):
    """An index, a mask, angles that no state_dict has, random features that are no buffer, and a size found late."""

    def __init__(self, outputs, shape):
        super().__init__()
        self.blocks, self.head = nn.ModuleList([nn.Linear(8, 8), nn.Linear(8, 8)]), nn.LazyLinear(outputs)
        order, angles, self.features = torch.randperm(8), torch.randn(8), torch.randn(8, 8)
        for block in self.blocks:
            block.register_buffer("order", order)
            block.register_buffer("angles", angles, persistent=False)
        self.register_buffer("mask", torch.ones(8, 8).tril().bool())

    def forward(self, images):
        rows = images[:, 0] @ self.features
        for block in self.blocks:
            rows = torch.tanh(block(rows[..., block.order] * block.angles))
        scores = (rows @ rows.transpose(1, 2)).masked_fill(~self.mask, -torch.inf)
        return self.head((scores.softmax(-1) @ rows).flatten(1))

def softmax(outputs, shape):
    return nn.Sequential(nn.Flatten(), nn.Linear(64, outputs), nn.Softmax(1))
'''
FEW = '''
from sklearn.datasets import load_digits
import torch
from decentralized.data.core.arrays import Arrays
from decentralized.data.tasks.classification import Classification

def few(path, options):
    """A hundred digits, large enough for networks that halve an image five times."""
    digits = load_digits()
    images = torch.tensor(digits.images * 15, dtype=torch.uint8)[:100, None].repeat_interleave(4, 2)
    images, labels = images.repeat_interleave(4, 3), torch.tensor(digits.target)[:100]
    return Arrays(images[:80], labels[:80], images[80:], labels[80:], Classification(tuple("0123456789")))
'''
SMALL = ("--num_workers", "2", "--no-dirichlet", "--no-plots", "--quiet", "--max_train", "60", "--max_rounds", "3")


@pytest.fixture
def own(tmp_path, monkeypatch):
    """A user's file. What was named in one test is forgotten in the next."""
    monkeypatch.setattr(own_code, "_named", {})
    (tmp_path / "nets.py").write_text(OWN)
    yield tmp_path / "nets.py"
    for name in [name for name in sys.modules if name.startswith("own_code_")]:
        del sys.modules[name]


class Kill(Observer):
    """Ends the training after its second round."""

    def round(self, event):
        if event.done == 2:
            raise KeyboardInterrupt


ON_IMAGES = ["mlp", "cnn", "OWN:plain", "OWN:Tied", "OWN:Constants"]
ON_SERIES = ["OWN:Steps", "OWN:Recurrent"]
LARGE = ["resnet18", "vgg11", "torchvision:mobilenet_v3_small", "torchvision:efficientnet_b0"]


@pytest.mark.ci_every(3)
@pytest.mark.filterwarnings("ignore:the model always gives the same prediction")
@pytest.mark.filterwarnings("ignore:only .* validation samples")
@pytest.mark.fast_cases(1)
@pytest.mark.filterwarnings("ignore:scores of 'if' may be unreliable")
@pytest.mark.parametrize("model", [*ON_IMAGES, *ON_SERIES, "OWN:Vision", *LARGE])
def test_common_architectures_go_all_the_way(own, model, monkeypatch):
    """Train, kill, resume to the same bits, score by every method, and predict."""
    folder, series = own.parent, model in ON_SERIES
    model = model.replace("OWN", str(own))
    if own_code.is_own(model):
        own_code.allow(model)
    settings = {
        "model": model, "num_workers": 2, "partition": "iid", "quiet": True, "max_train": 60, "max_rounds": 3,
        "results_dir": str(folder), "checkpoint_every": 1, "plots": False, "batch_size": 8,
        "dice_rounds": 1, "delete_checkpoints": 1,
    }  # fmt: skip
    if series:
        settings |= {"dataset_name": "timeseries", "dataset_path": str(ROOT / "tests/released/4877c18/data/series")}
    if model in LARGE:
        shrink_networks(monkeypatch)
        data = own.with_name("few.py")
        data.write_text(FEW)
        own_code.allow(f"{data}:few")
        settings |= {"dataset_name": f"{data}:few", "lr": 1e-3, "val_fraction": 0.2, "max_train": 24}
    whole = PruningConfig(run_name="whole", **settings)
    train(build(whole), folder / "whole" / "stage1")
    with pytest.raises(KeyboardInterrupt):
        train(build(PruningConfig(run_name="killed", **settings)), folder / "killed" / "stage1", observers=[Kill()])
    assert not (folder / "killed/stage1/summary.json").exists()
    train(build(PruningConfig(run_name="killed", **settings)), folder / "killed" / "stage1")
    files = [folder / name / "stage1" / "model.safetensors" for name in ("whole", "killed")]
    assert files[0].read_bytes() == files[1].read_bytes()

    stage1 = open_stage1(whole)
    for method in ("cascade", "dice", "delete", "if"):
        scores_n = stage1.scores(method)[0][stage1.job.train_ids]
        assert scores_n.isfinite().all() and scores_n.std() > 0, method
    data = stage1.job.dataset
    predicted = open_model(files[0]).predicted(data.test_inputs_m[:9])
    kept = torch.from_numpy(__import__("numpy").load(folder / "whole/stage1/predictions.npz")["predicted"][:9])
    torch.testing.assert_close(predicted.to(kept.dtype), kept, rtol=1e-3, atol=1e-4)


@pytest.mark.slow
def test_own_code_runs_only_where_it_is_named(own, capsys, monkeypatch):
    name, folder = f"{own}:plain", str(own.parent)
    assert main.main(["--model", name, *SMALL, "--results_dir", folder, "--run_name", "a"]) == 0
    record = own.parent / "a" / "stage1" / "config.json"
    assert load(record)["files"].keys() == {"model"}
    monkeypatch.setattr(own_code, "_named", {})
    replay = ["--config", str(record), "--results_dir", folder, "--run_name", "b", "--quiet", "--no-plots"]
    assert "nets.py:plain is your own code" in refused(capsys, main.main(replay))
    images = own.parent / "images"
    images.mkdir()
    Image.new("L", (8, 8)).save(images / "a.png")
    file = str(record.parent / "model.safetensors")
    assert "--code" in refused(capsys, predict.main([file, str(images)]))
    assert predict.main([file, str(images), "--code", name]) == 0 and "a.png\t" in capsys.readouterr().out
    assert "use FILE.py:FUNCTION" in refused(capsys, predict.main([file, str(images), "--code", "plain"]))
    monkeypatch.setattr(own_code, "_named", {})
    (own.parent / "elsewhere").mkdir()
    moved = shutil.move(own, own.parent / "elsewhere" / "nets.py")
    assert main.main([*replay, "--model", f"{moved}:plain"]) == 0
    first, second = ((own.parent / run / "stage1" / "model.safetensors").read_bytes() for run in "ab")
    assert first == second
    moved.write_text(OWN.replace("0.2", "0.3"))
    again = ["--model", f"{moved}:plain", *SMALL, "--results_dir", folder, "--run_name", "a", "--resume"]
    assert "has a different --model" in refused(capsys, main.main(again))


@pytest.mark.slow
def test_own_data_algorithms_and_graphs(own, capsys):
    own.write_text('''
import scipy.sparse as sp
import torch
from decentralized.data.core.arrays import Arrays
from decentralized.data.tasks.classification import Classification
from decentralized.training.protocols.gossip import Gossip

def load(path, options):
    labels = torch.arange(200) % 2
    images = ((torch.rand(200, 1, 8, 8) + labels[:, None, None, None]) * 100).to(torch.uint8)
    return Arrays(images[:150], labels[:150], images[150:], labels[150:], Classification(("dark", "bright")))

def pair(num_workers, **_):
    return [sp.csr_array([[0.5, 0.5], [0.5, 0.5]])]

class Mine(Gossip):
    """Gossip."""
''')
    flags = ["--dataset_name", f"{own}:load", "--mode", f"{own}:pair", "--protocol", f"{own}:Mine", "--model", "mlp"]
    words = [*flags, "--num_workers", "2", "--no-plots", "--quiet", "--epochs", "3", "--results_dir", str(own.parent)]
    assert main.main([*words, "--run_name", "own"]) == 0
    assert load(own.parent / "own/stage1/summary.json")["test_accuracy"] > 0.9
    assert "'Mime'. Did you mean 'Mine'" in refused(capsys, main.main([*words, "--protocol", f"{own}:Mime"]))


@pytest.mark.fast_cases(4)
@pytest.mark.parametrize("model,words", [
    ("OWN:softmax", "ends with Softmax"), ("OWN:nothing", "unknown function in"), ("no.py:f", "does not exist"),
    ("torchvision:resnet19", "Did you mean 'resnet18'"), ("torchvision:alexnet", "does not accept samples"),
    ("timm:resnet18", "pip install timm"),
])  # fmt: skip
def test_what_cannot_be_trained_is_a_line(own, capsys, monkeypatch, model, words):
    if model.startswith("timm"):
        monkeypatch.setitem(sys.modules, "timm", None)  # as if it were not installed
    flags = ["--model", model.replace("OWN", str(own)), *SMALL, "--results_dir", str(own.parent)]
    assert words in refused(capsys, main.main(flags))


def flat(outputs, *layers):
    return nn.Sequential(nn.Flatten(), nn.Linear(64, 12), *layers, nn.Linear(12, outputs))


class Cast(nn.Sequential):
    """Computes in another precision than a run does."""

    def forward(self, images):
        return super().forward(images.bfloat16()).float()


class Changing(nn.Sequential):
    """Changes the samples that it is given."""

    def forward(self, images):
        return super().forward(images.sub_(0.5))


NETS = {
    "no network": (lambda o, s: None, "returns a NoneType"),
    "a network itself": (nn.Linear(64, 10), "is a network instance: give a function"),
    "another precision": (lambda o, s: Cast(*flat(o)).bfloat16(), "does not accept samples .*dtype"),
    "scripted": (lambda o, s: torch.jit.script(flat(o)), "is wrapped in nn.DataParallel or torch.jit"),
    "old weight norm": (lambda o, s: flat(o, nn.utils.weight_norm(nn.Linear(12, 12))), "from torch.nn.utils.parametr"),
    "counter": (lambda o, s: flat(o, nn.BatchNorm1d(12, momentum=None)), "momentum=None"),
    "changes samples": (lambda o, s: Changing(*flat(o)), "changes its inputs in place"),
    "batch": (lambda o, s: flat(o, nn.BatchNorm1d(12, track_running_stats=False)), "a batch of one sample"),
    "takes other samples": (lambda o, s: nn.Sequential(nn.Flatten(), nn.Linear(63, o)), "does not accept samples"),
    "other outputs": (lambda o, s: nn.Sequential(nn.Flatten(), nn.Linear(64, o + 1)), "returns 11 per sample"),
    "sigmoid": (lambda o, s: nn.Sequential(nn.Flatten(), nn.Linear(64, o), nn.Sigmoid()), "seems to end with Sigmoid"),
    "wrong axis": (lambda o, s: nn.Sequential(nn.Flatten(), nn.Linear(64, o), nn.LogSoftmax(0)), "changes the outp"),
}


@pytest.mark.filterwarnings("ignore:`torch.nn.utils.weight_norm` is deprecated")
@pytest.mark.parametrize("name", NETS)
def test_a_network_is_checked_before_it_trains(monkeypatch, name):
    monkeypatch.setitem(NETWORKS, "mine", NETS[name][0])
    with pytest.raises(ValueError, match=NETS[name][1]):
        digits_job(model="mine")


def test_a_network_that_mixes_samples_is_warned_of(monkeypatch):
    class Steps(nn.Module):
        """Attention over the samples, as without batch_first."""

        def __init__(self, outputs, shape):
            super().__init__()
            self.layer, self.head = nn.TransformerEncoderLayer(8, 2, 16, 0.0), nn.Linear(8, outputs)

        def forward(self, images):
            return self.head(self.layer(images[:, 0]).mean(1))

    monkeypatch.setitem(NETWORKS, "mine", Steps)
    with pytest.warns(UserWarning, match="batch_first=True"):
        digits_job(model="mine")


def test_bfloat16_networks_train_in_the_precision_of_the_run(monkeypatch):
    monkeypatch.setitem(NETWORKS, "mine", lambda o, s: flat(o).bfloat16())
    job = digits_job(model="mine", num_workers=2, partition="iid")
    assert {tensor.dtype for tensor in job.model.parameters()} == {job.samples.dtype}


def test_buffers_of_a_single_worker_may_be_in_the_graph(monkeypatch):
    """Where a chunk of batched workers has one, its buffers are no copies."""

    class Scaled(nn.Module):
        def __init__(self, outputs, shape):
            super().__init__()
            self.a, self.head = nn.Linear(64, 12), nn.Linear(12, outputs)
            self.register_buffer("scale", torch.rand(12))

        def forward(self, images):
            return self.head(self.a(images.flatten(1)) * self.scale)

    monkeypatch.setitem(NETWORKS, "mine", Scaled)
    rows = []
    for engine in ("loop", "vmap"):
        fleet = digits_job(model="mine", num_workers=1, partition="iid", engine=engine).make_fleet()
        fleet.step(torch.zeros(1, dtype=torch.int64), 0.1)
        rows.append(fleet.rows_RD)
    torch.testing.assert_close(*rows)


def test_layers_without_a_gradient_are_refused_and_frozen_ones_stay(monkeypatch):
    def network(frozen):
        def create(outputs, shape):
            layers = nn.Sequential(nn.Flatten(), nn.Linear(64, 12), nn.ReLU(), nn.Linear(12, outputs))
            layers[1].requires_grad_(not frozen)
            if not frozen:
                layers.spare = nn.Identity()
                layers.spare.weight = nn.Parameter(torch.zeros(3))
            return layers

        return create

    monkeypatch.setitem(NETWORKS, "mine", network(frozen=False))
    with pytest.warns(UserWarning, match=r"not trained: spare\.weight"):
        digits_job(model="mine")
    monkeypatch.setitem(NETWORKS, "mine", network(frozen=True))
    fleet = digits_job(model="mine", num_workers=2, partition="iid").make_fleet()
    before_ND = fleet.rows_RD.clone()
    fleet.step(torch.zeros(2, dtype=torch.int64), 0.1)
    assert before_ND.shape == (2, 130) and not torch.equal(fleet.rows_RD, before_ND)


class Located(nn.Sequential):
    """Changes its mode as networks of transformers do, which look at their device then."""

    def train(self, mode=True):
        assert all(parameter.device.type == "cpu" for parameter in self.parameters())
        return super().train(mode)


@pytest.mark.parametrize("engine", ["loop", "vmap"])
def test_a_network_may_ask_for_its_device_when_its_mode_changes(monkeypatch, engine):
    layers = lambda outputs, shape: Located(nn.Flatten(), nn.Linear(64, outputs))  # noqa: E731
    monkeypatch.setitem(NETWORKS, "mine", layers)
    job = digits_job(model="mine", num_workers=2, partition="iid", engine=engine, batch_size=1)
    fleet = job.make_fleet()
    fleet.step(torch.zeros(2, dtype=torch.int64), 0.1)
    gradient_RD = Derivatives(fleet).validation_gradient(fleet.rows_RD, job.samples, torch.arange(9))[1]
    assert gradient_RD.abs().sum(1).gt(0).all()


def test_a_start_from_own_weights(tmp_path, capsys):
    source = load_model("mlp", 7, (1, 8, 8), seed=5)
    torch.save({"state_dict": {f"module.{k}": v for k, v in source.state_dict().items()}}, tmp_path / "a.pt")
    with pytest.warns(UserWarning, match="initialized at random: 3.weight, 3.bias"):
        job = digits_job(model="mlp", weights=str(tmp_path / "a.pt"))
    layers = dict(source.named_parameters())
    same = [torch.equal(e.view(job.initial_ND[0]).float(), layers[e.name]) for e in job.engine.layout.parameters
            if layers[e.name].shape == e.shape]  # fmt: skip
    assert same and all(same)
    (tmp_path / "b.pt").write_bytes(b"no weights")
    flags = ["--model", "mlp", "--results_dir", str(tmp_path), *SMALL, "--weights"]
    assert "cannot be read as a state_dict" in refused(capsys, main.main([*flags, str(tmp_path / "b.pt")]))
    torch.save({"other": torch.zeros(3)}, tmp_path / "c.pt")
    assert "matches no layer of this network" in refused(capsys, main.main([*flags, str(tmp_path / "c.pt")]))


def test_vgg_has_the_published_size():
    count = sum(p.numel() for p in vgg11(10, (3, 32, 32)).parameters())
    convolutions = [(3, 64), (64, 128), (128, 256), (256, 256), (256, 512), (512, 512), (512, 512), (512, 512)]
    assert count == sum(9 * a * b + b for a, b in convolutions) + 2 * (512 * 512 + 512) + 5130


def test_equal_shards_of_skewed_classes():
    job = digits_job(partition="dirichlet_equal", alpha=0.05, num_workers=8, model="mlp")
    sizes = [len(shard) for shard in job.shards]
    classes = [len(job.dataset.targets_n[shard].unique()) for shard in job.shards]
    assert max(sizes) - min(sizes) <= 1 and sorted(torch.cat(job.shards).tolist()) == job.train_ids.tolist()
    assert sum(classes) / 8 < 5

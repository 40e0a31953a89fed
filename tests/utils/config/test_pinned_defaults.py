"""The settings and the run names that flags lead to stay as they are, because stored runs are found by them.

After a deliberate change: python -m tests.utils.config.test_pinned_defaults
"""

import itertools
import json
import random
from pathlib import Path

import pytest

from decentralized.homogeneous.args import WalkConfig
from decentralized.training.storage.run_folder import name_run
from decentralized.utils.args import Config
from decentralized.utils.config.pruning_flags import PruningCommand
from decentralized.utils.digest import digest_json
from decentralized.utils.errors import UsageError
from decentralized.valuation.args import ValuationConfig

PINS = Path(__file__).with_name("pinned_defaults.json")
COMMANDS = (Config, PruningCommand, ValuationConfig, WalkConfig)
NETWORKS = """default squeezenet squeezenet_bn shufflenet resnet18 resnet34 resnet50 densenet121 vgg11 cnn cnn_quick
    resnet_quick cnn_smooth cnn_smooth_group cnn_smooth_direct cnn_smooth_stem resnet9_smooth resnet9_pooled
    resnet18_smooth cnn_group cnn_20_50 linear mlp mlp_smooth mlp_deep mlp_table mlp_wide lstm lstm_ar lstm_mean gru
    transformer gpt gpt_smooth torchvision:resnet18 timm:resnet18.a1_in1k timm:resnet50""".split()
ALGORITHMS = (
    "gossip qg d2 tracking choco relay pushsum diloco local fedavg fedprox scaffold fedasync chained ridge".split()
)
DATA = "digits cifar10 imagefolder audiofolder air timeseries table table-0a1b2c text".split()
FURTHER = [
    ("epochs", 5), ("epochs", 20), ("batch_size", 32), ("lr", 0.05), ("wd", 0.0005), ("optimizer", "sgd"),
    ("optimizer", "nesterov"), ("optimizer", "adam"), ("optimizer", "adamw"), ("momentum", 0.6), ("momentum", 0.9),
    ("pretrained", True), ("trainable", "head"), ("trainable", "lora"), ("trainable", "all"), ("recipe", "skewed"),
    ("num_workers", 1), ("num_workers", 4), ("partition", "natural"), ("partition", "preference"), ("nonIID", True),
    ("alpha", 0.1), ("owner_column", "owner"), ("dp_noise", 1.0), ("aggregation", "median"), ("augment", "none"),
    ("milestones", (2.0,)), ("stages", 2), ("model_A", "cnn_quick"), ("model_A", "mlp_wide"), ("model_B", "mlp"),
]  # fmt: skip
PAIRS = [dict(flags) for count in (1, 2) for flags in itertools.combinations(FURTHER, count)]
NAMED = 25  # every so many cases also get their run name, which takes far longer


def list_cases(network):
    """Yield all data with all algorithms, and all further flags with drawn ones of these."""
    axes = {"dataset_name": DATA, "protocol": ALGORITHMS}
    for values in itertools.product(*axes.values()):
        yield dict(zip(axes, values, strict=True))
    draws = random.Random(network)
    for flags in PAIRS:
        yield {name: draws.choice(values) for name, values in axes.items() if draws.random() < 0.5} | flags


def resolve_cases(network):
    for number, flags in enumerate(list_cases(network)):
        flags = flags | ({} if network == "default" else {"model": network})
        for command in COMMANDS:
            given = {name: value for name, value in flags.items() if hasattr(command, name)}
            defaults = command.choose_defaults(given)
            yield sorted(defaults.items())
            if number % NAMED == 0 and command in (Config, PruningCommand):
                try:
                    yield name_run(command(**defaults, **given))
                except UsageError:
                    yield "refused"


def digest_cases(network):
    return digest_json(list(resolve_cases(network)))[:16]


def mark_case(network):
    is_fast = network in ("default", "resnet18")
    return pytest.param(network, marks=() if is_fast else pytest.mark.slow)


@pytest.mark.parametrize("network", map(mark_case, NETWORKS))
def test_flags_lead_to_the_pinned_settings_and_names(network):
    assert digest_cases(network) == json.loads(PINS.read_text())[network]


if __name__ == "__main__":
    PINS.write_text(json.dumps({network: digest_cases(network) for network in NETWORKS}, indent=1) + "\n")

"""Flags that do nothing are said, contradictions refused; the table knows every flag, and what it says is true."""

from __future__ import annotations

import contextlib
import dataclasses
import json
import re
import warnings
from types import SimpleNamespace

import pytest

from decentralized import main, main_pruned
from decentralized.utils.args import Config
from decentralized.utils.config import parser
from decentralized.utils.config.conditions import asks_graph, only, without_effect
from decentralized.utils.config.fields import POSITIVE, declared, flag, flag_group, select_group
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import BUILT_IN
from decentralized.valuation.args import ValuationConfig
from tests.command import arguments, metrics, refused, same_tensors, train

# flag -> [(a command line in which it does nothing, one in which it counts)], as far as they show a condition that
# no other flag has shown, or are needed to show that the flag changes no result there
EXAMPLES: dict[str, list[tuple[str, str]]] = {
    "batches": [
        ("--batches proportional --protocol fedavg", "--batches proportional"),
        ("--batches proportional --num_workers 1", "--batches proportional"),
    ],
    "batch_norm": [
        ("--batch_norm shared --aggregation median", "--batch_norm shared"),
        ("--batch_norm shared --protocol chained", "--batch_norm shared --protocol fedavg"),
    ],
    "category_columns": [("--category_columns zip", "--category_columns zip --dataset_name table")],
    "logit_adjustment": [("--logit_adjustment 1 --protocol local", "--logit_adjustment 1")],
    "history": [("--history 7", "--history 7 --dataset_name air")],
    "photo_augment": [("--photo_augment flip", "--photo_augment flip --dataset_name cifar10")],
    "horizon": [("--horizon 2", "--horizon 2 --dataset_name timeseries")],
    "sound_seconds": [("--sound_seconds 2", "--sound_seconds 2 --dataset_name audiofolder")],
    "final_average": [
        ("--final_average --protocol relay --mode tree", "--final_average --protocol qg"),
        ("--final_average --num_workers 1", "--final_average"),
    ],
    "worker_weights": [("--worker_weights samples --protocol fedavg", "--worker_weights samples")],
    "absent_workers": [("--absent_workers 0.1 --protocol fedavg", "--absent_workers 0.1")],
    "lost_messages": [
        ("--lost_messages 0.5 --protocol diloco", "--lost_messages 0.5"),
        ("--lost_messages 0.1 --protocol choco", "--lost_messages 0.1"),
        ("--lost_messages 0.1 --num_workers 1", "--lost_messages 0.1 --protocol tracking"),
    ],
    "lora_rank": [("--lora_rank 4", "--lora_rank 4 --trainable lora")],
    "sample_rate": [("--sample_rate 16000", "--sample_rate 16000 --dataset_name audiofolder")],
    "image_fit": [("--image_fit pad", "--image_fit pad --image_size 16")],
    "target_column": [("--target_column pm10", "--target_column pm10 --dataset_name timeseries")],
    "sites": [("--sites files", "--sites files --dataset_name timeseries")],
    "date_order": [("--date_order dmy", "--date_order dmy --dataset_name timeseries")],
    "decimal_mark": [("--decimal_mark comma", "--decimal_mark comma --dataset_name timeseries")],
    "find_missing": [("--no-find_missing", "--no-find_missing --dataset_name timeseries")],
    "separate_tests": [("--no-separate_tests", "--no-separate_tests --dataset_name table")],
    "tokenizer": [("--tokenizer bpe", "--tokenizer bpe --dataset_name text")],
    "vocabulary": [("--vocabulary 500 --dataset_name text", "--vocabulary 500 --tokenizer bpe --dataset_name text")],
    "context": [("--context 64", "--context 64 --dataset_name text")],
    "text_column": [("--text_column words", "--text_column words --dataset_name text")],
    "label_column": [("--label_column kind", "--label_column kind --dataset_name text")],
    "label_kind": [("--label_kind value", "--label_kind value --dataset_name table")],
    "group_column": [("--group_column who", "--group_column who --dataset_name table")],
    "owner_column": [("--owner_column who", "--owner_column who --dataset_name text")],
    "layers": [("--layers 2", "--layers 2 --model gpt")],
    "heads": [("--heads 2 --model cnn", "--heads 2 --model transformer")],
    "width": [("--width 64 --model lstm", "--width 64 --model transformer")],
    "neighbors": [("--neighbors 4", "--neighbors 4 --mode nearest")],
    "base_neighbors": [("--base_neighbors 2", "--base_neighbors 2 --mode base")],
    "torus": [("--torus 2 4", "--torus 2 4 --mode torus")],
    "branches": [("--branches 3", "--branches 3 --mode tree")],
    "order": [("--order cta --protocol qg", "--order cta")],
    "qg_momentum": [("--qg_momentum 0.5", "--qg_momentum 0.5 --protocol qg")],
    "compression": [("--compression sign", "--compression sign --protocol choco")],
    "compression_share": [
        ("--compression_share 0.5 --protocol choco --compression sign", "--compression_share 0.5 --protocol choco")
    ],
    "compression_bits": [
        ("--compression_bits 8 --protocol choco", "--compression_bits 8 --protocol choco --compression quantize")
    ],
    "consensus_step": [("--consensus_step 0.5", "--consensus_step 0.5 --protocol choco")],
    "outer_lr": [("--outer_lr 0.5", "--outer_lr 0.5 --protocol diloco")],
    "outer_momentum": [("--outer_momentum 0.5", "--outer_momentum 0.5 --protocol diloco")],
    "prox": [("--prox 0.1 --protocol fedavg", "--prox 0.1 --protocol fedprox")],
    "server_lr": [("--server_lr 0.5", "--server_lr 0.5 --protocol scaffold")],
    "dataset_path": [("--dataset_path x --dataset_name digits", "--dataset_path x --dataset_name cifar10")],
    "download": [
        ("--download", "--download --dataset_name svhn"),
        ("--download --dataset_name imagefolder", "--download --dataset_name cifar100"),
    ],
    "nonIID": [("--nonIID --dirichlet", "--nonIID --no-dirichlet")],
    "node_datasize": [
        ("--node_datasize 20", "--node_datasize 20 --nonIID"),
        ("--node_datasize 20 --partition iid", "--node_datasize 20 --partition preference"),
    ],
    "alpha": [
        ("--alpha 0.3 --no-dirichlet", "--alpha 0.3 --dirichlet"),
        ("--alpha 0.3 --partition iid", "--alpha 0.3 --nonIID"),
    ],
    "flip_kind": [("--flip_kind pairs", "--flip_kind pairs --flip_labels 0.2")],
    "min_shard": [("--min_shard 3 --partition iid", "--min_shard 3")],
    "self_balancing": [("--self_balancing --partition shards", "--self_balancing --partition dirichlet")],
    "shards_per_worker": [("--shards_per_worker 3", "--shards_per_worker 3 --partition shards")],
    "mode": [
        ("--mode all --protocol fedavg", "--mode all"),
        ("--mode all --protocol local", "--mode all --protocol chained --chain_order shortest"),
        ("--mode all --num_workers 1", "--mode all --num_workers 2"),
    ],
    "topology_file": [
        ("--topology_file x --protocol fedavg", "--topology_file x --mode file"),
        ("--topology_file x --num_workers 1", "--topology_file x --mode file --num_workers 2"),
        ("--topology_file x", "--topology_file x --mode file"),
    ],
    "aggregation": [("--aggregation median --num_workers 1", "--aggregation median")],
    "local_steps": [
        ("--local_steps 3 --protocol fedavg", "--local_steps 3 --protocol local"),
        ("--local_steps 3 --protocol ridge", "--local_steps 3 --protocol gossip"),
    ],
    "batch_size": [("--batch_size 8 --protocol ridge", "--batch_size 8")],
    "lr": [("--lr 0.1 --protocol ridge", "--lr 0.1")],
    "optimizer": [("--optimizer adam --protocol ridge", "--optimizer adam")],
    "sizes": [("--sizes 1 2", "--sizes 1 2 --partition sizes --num_workers 2")],
    "server_weights": [("--server_weights equal", "--server_weights equal --protocol fedavg")],
    "fraction_fit": [("--fraction_fit 0.5", "--fraction_fit 0.5 --protocol fedavg")],
    "server_momentum": [("--server_momentum 0.5 --protocol chained", "--server_momentum 0.5 --protocol fedavg")],
    "local_epochs": [
        ("--local_epochs 2", "--local_epochs 2 --protocol fedavg"),
        ("--local_epochs 2 --protocol local", "--local_epochs 2 --protocol chained"),
    ],
    "keep_momentum": [
        ("--keep_momentum", "--keep_momentum --protocol fedasync"),
        ("--keep_momentum --protocol fedavg --momentum 0", "--keep_momentum --protocol fedavg"),
    ],
    "async_alpha": [("--async_alpha 0.3 --protocol fedavg", "--async_alpha 0.3 --protocol fedasync")],
    "staleness_exponent": [("--staleness_exponent 1", "--staleness_exponent 1 --protocol fedasync")],
    "buffer_size": [("--buffer_size 2", "--buffer_size 2 --protocol fedasync")],
    "policy": [
        ("--policy FILE --protocol chained", "--policy FILE --protocol chained --chain_order policy"),
    ],
    "chain_order": [("--chain_order random", "--chain_order random --protocol chained")],
    "latency_ms": [("--latency_ms 5 --protocol local", "--latency_ms 5")],
    "bandwidth_mbps": [("--bandwidth_mbps 5 --protocol local", "--bandwidth_mbps 5 --protocol fedavg")],
    "compare_alone": [("--compare_alone --protocol local", "--compare_alone")],
    "finetune_head": [("--finetune_head", "--finetune_head --finetune 1")],
    "ledger_keys": [("--ledger_keys x", "--ledger_keys x --ledger y")],
    "beta2": [("--beta2 0.9", "--beta2 0.9 --optimizer adam")],
    "eps": [("--eps 1e-7", "--eps 1e-7 --optimizer adamw")],
    "gamma": [
        ("--gamma 0.5", "--gamma 0.5 --scheduler exponential"),
        ("--gamma 0.5 --scheduler constant", "--gamma 0.5 --scheduler multistep"),
    ],
    "milestones": [
        ("--milestones 1", "--milestones 1 --scheduler multistep"),
        ("--milestones 1 --scheduler exponential", "--milestones 1 --scheduler multistep"),
    ],
    "keep_best": [("--keep_best --patience 2", "--keep_best")],
    "min_delta": [("--min_delta 0.1", "--min_delta 0.1 --patience 2")],
    "dp_clip": [("--dp_clip 2", "--dp_clip 2 --dp_noise 1")],
    "dp_delta": [("--dp_delta 0.1 --dp_noise 0", "--dp_delta 0.1 --dp_noise 1")],
    "tf32": [("--no-tf32 --device cpu", "--no-tf32")],
    "amp": [("--amp --dtype float64", "--amp")],
    "channels_last": [
        ("--channels_last --model mlp", "--channels_last"),
        ("--channels_last --model lstm_mean", "--channels_last --model densenet121"),
    ],
    "mirrored_weights": [("--mirrored_weights --model mlp", "--no-mirrored_weights --model squeezenet")],
    "head_scale": [("--head_scale 2 --model mlp", "--head_scale 2 --model cnn_quick")],
    "winograd": [("--no-winograd --model mlp", "--no-winograd")],
    "threads": [
        ("--threads 1 --engine loop", "--threads 1"),
        ("--threads 1 --device cuda:0", "--threads 1 --device cpu"),
    ],
    "batch_parts": [("--batch_parts 2 --stages 2", "--batch_parts 2")],
    "microbatches": [("--microbatches 4", "--microbatches 4 --stages 2")],
    "run_name": [("--run_name a --stage1_dir x", "--run_name a")],
    "results_dir": [("--results_dir a --stage1_dir x", "--results_dir a")],
    "pruning_algorithm": [("--pruning_algorithm if --stage 1", "--pruning_algorithm if --stage 2")],
    "train_ratio": [
        ("--train_ratio 0.7 --audit", "--train_ratio 0.7 --audit --pruning_algorithm if"),
        ("--train_ratio 0.7 --pruning_algorithm noprune", "--train_ratio 0.7 --pruning_algorithm random"),
        ("--train_ratio 0.7 --choose_ratio 0.9", "--train_ratio 0.7"),
        ("--train_ratio 0.7 --drop_workers 1", "--train_ratio 0.7"),
    ],
    "control": [
        ("--no-control --pruning_algorithm random", "--no-control --pruning_algorithm if"),
        ("--no-control --train_ratio 1", "--no-control --train_ratio 0.9"),
        ("--no-control --audit", "--no-control --audit --pruning_algorithm if"),
    ],
    "score_formula": [("--score_formula published --pruning_algorithm kfac", "--score_formula published")],
    "check_with": [("--check_with hf:a --audit", "--check_with hf:a --wrong_labels drop")],
    "distill": [("--distill --audit", "--distill")],
    "prune_scope": [("--prune_scope global --audit", "--prune_scope global")],
    "model_B_settings": [("--model_B_settings lr=0.1", "--model_B_settings lr=0.1 --model_B mlp")],
    "model_B": [("--model_B mlp --audit", "--model_B mlp --pruning_algorithm noprune")],
    "stage2_epochs": [("--stage2_epochs 3 --audit", "--stage2_epochs 3")],
    "methods": [("--methods if", "--methods if --audit")],
    "dice_hops": [
        ("--dice_hops 2", "--dice_hops 2 --audit"),
        ("--dice_hops 2 --audit --methods if", "--dice_hops 2 --audit --methods if dice"),
    ],
    "dice_rounds": [("--dice_rounds 2 --pruning_algorithm if", "--dice_rounds 2 --audit")],
    "if_backend": [("--if_backend pydvl --pruning_algorithm dice", "--if_backend pydvl --audit")],
    "delete_checkpoints": [("--delete_checkpoints 2 --pruning_algorithm if", "--delete_checkpoints 2 --audit")],
    "kfac_checkpoints": [("--kfac_checkpoints 2 --explain 0 --methods if", "--kfac_checkpoints 2 --explain 0")],
    "target": [
        ("--target consensus --pruning_algorithm random", "--target consensus --pruning_algorithm if"),
    ],
    "objective": [
        ("--objective error --pruning_algorithm random", "--objective error --pruning_algorithm if"),
        ("--objective error --edges", "--objective error --edges --audit"),
    ],
    "prune_steps": [
        ("--prune_steps 2 --audit", "--prune_steps 2"),
        ("--prune_steps 2 --pruning_algorithm random", "--prune_steps 2 --pruning_algorithm if"),
    ],
    "choose_ratio": [
        ("--choose_ratio 0.9 --audit", "--choose_ratio 0.9"),
        ("--choose_ratio 0.9 --pruning_algorithm random", "--choose_ratio 0.9 --pruning_algorithm if"),
    ],
    "val_folds": [
        ("--val_folds 2 --audit", "--val_folds 2"),
        ("--val_folds 2 --pruning_algorithm random", "--val_folds 2 --pruning_algorithm if"),
    ],
    "smoothness": [("--smoothness --stage 1", "--smoothness"), ("--smoothness --audit", "--smoothness --edges")],
    "audit_groups": [("--audit_groups 5 --audit --stage 1", "--audit_groups 5 --audit"), ("--audit_groups 5", "")],
    "audit_fraction": [
        ("--audit_fraction 0.1 --edges", "--audit_fraction 0.1 --edges --audit"),
        ("--audit_fraction 0.1", "--audit_fraction 0.1 --smoothness"),
    ],
    "cluster": [("--cluster local:2 --edges", "--cluster local:2 --edges --audit")],
    "cluster_options": [
        ("--cluster slurm:2 --cluster_options a.yaml", "--cluster slurm:2 --cluster_options a.yaml --smoothness"),
    ],
    "overwrite": [("--overwrite --audit", "--overwrite --audit --pruning_algorithm if")],
}


def said(words: str) -> list[str]:
    """What is said of the flags of a command line of main_pruned.py: warnings, or the line that refuses it."""
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        try:
            parse(PruningConfig, words.split(), "")
        except UsageError as error:
            return [str(error)]
    return [str(warning.message) for warning in caught]


@pytest.mark.slow
def test_every_condition_has_examples():
    """A new flag with a condition that others have, such as that of its group, needs none."""
    conditions = {row for f in dataclasses.fields(PruningConfig) for row in declared(PruningConfig, f.name, "when")}
    shown = {find_reason(name, silent) for name, examples in EXAMPLES.items() for silent, _ in examples}
    assert [row.needs for row in conditions - shown] == []


def find_reason(name: str, words: str):
    """Return the condition for which a flag does nothing in a command line."""
    config = dataclasses.replace(PruningConfig(), **typed(words))
    return next(row for row in declared(PruningConfig, name, "when") if not row.counts(config))


def test_a_group_gives_its_flags_a_section_a_condition_and_a_check():
    @flag_group("toys", when=only("protocol", "qg"))
    class ToyFlags:
        toy: int = flag(1, help="how many", check=POSITIVE, when=only("mode", "star"))

        def check_together(self):
            if self.toy > self.num_workers:
                raise UsageError("--toy is above --num_workers")

    @dataclasses.dataclass(frozen=True)
    class WithToys(ToyFlags, Config):
        pass

    for words, reason in ("--toy 2", "--protocol qg"), ("--toy 2 --protocol qg", "--mode star"):
        with pytest.raises(UsageError, match=f"--toy has no effect here: it needs {reason}"):
            parse(WithToys, words.split(), "")
    assert select_group(parse(WithToys, "--toy 2 --protocol qg --mode star".split(), ""), ToyFlags) == {"toy": 2}
    for toy, line in (0, "greater than 0"), (9, "above --num_workers"):
        with pytest.raises(UsageError, match=line):
            WithToys(toy=toy)


def test_a_flag_that_is_declared_anew_keeps_its_conditions_and_marks():
    assert declared(ValuationConfig, "alpha", "when") == declared(Config, "alpha", "when") != ()
    assert "named" in declared(ValuationConfig, "alpha", "marks")


@pytest.mark.fast_cases(25)
@pytest.mark.parametrize("name", EXAMPLES)
def test_flags_without_effect(name):
    for silent, counted in EXAMPLES[name]:
        lines = [line for line in said(silent) if line.startswith((f"--{name} ", f"--no-{name} "))]
        assert len(lines) == 1 and "{" not in lines[0] and "\n" not in lines[0], silent
        assert not [line for line in said(counted) if line.startswith((f"--{name} ", f"--no-{name} "))], counted


def typed(words: str) -> dict:
    """The flags of a command line, by name, without any look at whether they fit."""
    config, plain = parse(PruningConfig, words.split(), "", varied=True), PruningConfig()
    return {k: v for k, v in vars(config).items() if v != getattr(plain, k)}


def test_defaults_and_replayed_values_are_not_spoken_of(tmp_path):
    assert said("") == []
    file = tmp_path / "config.json"
    file.write_text(json.dumps({"config": {"gamma": 0.5, "local_epochs": 3, "dirichlet": True}}))
    assert said(f"--config {file}") == []
    assert len(said(f"--config {file} --gamma 0.6")) == 1
    [line] = said(f"--config {file} --nonIID")  # the recorded --dirichlet goes on to decide
    assert "--nonIID" in line and "--no-dirichlet" in line


def test_a_switch_that_is_off_stays_off_in_silence():
    assert said("--no-download --no-audit --keep_momentum False --no-overwrite --no-finetune_head") == []


CONTRADICTIONS = (
    "--dirichlet --partition iid", "--no-dirichlet --partition dirichlet", "--nonIID --partition shards",
    "--no-nonIID --partition preference", "--stage1_dir x --stage 1", "--stage1_dir x --seeds 2",
)  # fmt: skip


@pytest.mark.parametrize("words", CONTRADICTIONS)
def test_contradictions_are_refused_by_the_command(words, tmp_path, capsys):
    line = refused(capsys, main_pruned.main(["--results_dir", str(tmp_path), "--num_workers", "4", *words.split()]))
    assert "contradicts" in line and line.count("--") >= 2
    assert not list(tmp_path.iterdir())


ALGORITHMS = """
from decentralized.training.protocols import Protocol
from decentralized.training.protocols.chained import Chained
from decentralized.training.protocols.gossip import Choco, Gossip, Local
from decentralized.training.protocols.server import FedAvg

class Server(FedAvg): ...
class Heir(Server): ...
class Neighbours(Gossip): ...
class Alone(Local): ...
class Compressed(Choco): ...
class Walk(Chained): ...
class New(Protocol): ...
"""


@pytest.mark.parametrize(
    ("name", "counts", "silent", "in_graph"),
    [
        ("Server", "--fraction_fit 0.5 --local_epochs 2 --server_momentum 0.5", "--mode line --local_steps 2", False),
        ("Heir", "--fraction_fit 0.5 --latency_ms 2", "--mode line --prox 0.5", False),
        ("Neighbours", "--mode line --local_steps 2 --order cta", "--fraction_fit 0.5 --consensus_step 0.5", True),
        ("Alone", "--local_steps 2", "--mode line --latency_ms 2", False),
        ("Compressed", "--mode line --consensus_step 0.5 --compression_share 0.1", "--order cta", True),
        ("Walk", "--chain_order shortest --mode line --local_epochs 2", "--local_steps 2", True),
        ("New", "--mode line --local_steps 2 --local_epochs 2 --prox 0.5 --order cta --latency_ms 2", "", True),
    ],
)
def test_an_algorithm_of_ones_own_has_the_flags_of_the_one_it_derives_from(tmp_path, name, counts, silent, in_graph):
    file = tmp_path / "own.py"
    file.write_text(ALGORITHMS)
    assert said(f"--protocol {file}:{name} {counts}") == []
    for word, value in zip(silent.split()[::2], silent.split()[1::2], strict=True):
        assert f"{word} has no effect" in said(f"--protocol {file}:{name} {counts} {word} {value}")[0]
    assert asks_graph(Config(protocol=f"{file}:{name}", chain_order="shortest")) == in_graph


def test_the_class_of_another_programs_algorithm_is_not_needed():
    assert asks_graph(SimpleNamespace(protocol="theirs", chain_order="fixed"))


def test_main_refuses_a_flag_that_the_training_ignores(tmp_path, capsys):
    assert "--gamma has no effect" in refused(capsys, main.main(arguments(tmp_path, "--gamma", "0.5")))
    assert not any(tmp_path.iterdir())


def test_only_the_first_process_warns(monkeypatch):
    monkeypatch.setenv("RANK", "1")
    assert said("--dice_hops 2") == []
    assert "contradicts" in said("--dirichlet --partition iid")[0]


# ---- is it true? A run with such a flag equals the run without it -----------------------------------------

NUMERIC = {f.name for f in dataclasses.fields(Config) if f.metadata["changes_results"]}
HARMLESS = [
    words for name in EXAMPLES.keys() & NUMERIC for words, _ in EXAMPLES[name]
    if "no effect" in said(words)[-1] and not re.search("topology_file|cuda|model|imagefolder|name t[ea]", words)
]  # fmt: skip


@pytest.fixture(scope="module")
def without(tmp_path_factory):
    """Runs without the flag, each made once, by what else their command lines say."""
    folder, made = tmp_path_factory.mktemp("without"), {}

    def run(rest: tuple[str, ...]):
        if rest not in made:
            made[rest] = train(folder, *SHORT, *rest, name=str(len(made)))
        return made[rest]

    return run


SHORT = ("--epochs", "1", "--max_train", "150", "--speed_spread", "0.3", "--min_shard", "2")


def rest_of(words: str, name: str) -> tuple[str, ...]:
    """A command line without one flag and its value."""
    flags = words.split(" --")
    return tuple(
        word
        for flag in flags
        if flag.removeprefix("--").split()[0] not in (name, f"no-{name}")
        for word in f"--{flag.removeprefix('--')}".split()
    )


@pytest.mark.ci_every(3)
@pytest.mark.fast_cases(1)
@pytest.mark.parametrize("words", sorted(HARMLESS))
def test_a_flag_that_is_said_to_do_nothing_does_nothing(words, without, tmp_path, monkeypatch):
    name = words.split()[0].removeprefix("--").removeprefix("no-")
    monkeypatch.setattr(parser, "check_given", lambda *_: None)
    plain = without(rest_of(words, name))
    run = train(tmp_path, *SHORT, *words.split())
    assert metrics(run) == metrics(plain)
    assert same_tensors(run / "model.safetensors", plain / "model.safetensors")


@pytest.mark.slow
def test_the_comparison_can_fail(without, tmp_path):
    run = train(tmp_path, *SHORT, "--gamma", "0.5", "--scheduler", "exponential", "--epochs", "2")
    plain = without(("--scheduler", "exponential", "--epochs", "2"))
    assert metrics(run) != metrics(plain)


def change_idle_flags(config: Config) -> Config:
    """Return a configuration with another value for each number, switch and choice that is said to do nothing."""
    changed = config
    for field in dataclasses.fields(Config):
        value = getattr(config, field.name)
        if field.name not in NUMERIC or all(row.counts(config) for row in declared(Config, field.name, "when")):
            continue
        usual = {"bool": [not value], "int": [2, 3], "float": [0.3, 2.0]}.get(str(field.type).split(" |")[0], [])
        for other in field.metadata["choices"] or usual:
            with contextlib.suppress(UsageError):
                candidate = dataclasses.replace(changed, **{field.name: other})
                given = {name: None for name in NUMERIC if getattr(candidate, name) != getattr(config, name)}
                if other != value and len(list(without_effect(candidate, given))) == len(given):
                    changed = candidate
                    break
    return changed


@pytest.mark.slow
@pytest.mark.ci_every(2)
@pytest.mark.parametrize("protocol", BUILT_IN)
def test_no_algorithm_reads_a_flag_that_is_said_to_do_nothing(protocol, tmp_path, monkeypatch):
    monkeypatch.setattr(parser, "check_given", lambda *_: None)
    words = [*SHORT, "--epochs", "3", "--protocol", protocol, *(["--mode", "tree"] if protocol == "relay" else [])]
    config = parse(Config, arguments(tmp_path, *words), "", varied=True)
    changes = {name: value for name, value in vars(change_idle_flags(config)).items() if value != getattr(config, name)}
    changes.pop("epochs", None)  # which ridge only shows in its curves
    idle_words = [word for name, value in changes.items() for word in (f"--{name}", value)]
    runs = train(tmp_path, *words), train(tmp_path, *words, *idle_words, name="changed")
    assert len(changes) > 20
    assert metrics(runs[0]) == metrics(runs[1])
    assert same_tensors(*(max(run.glob("checkpoints/*.safetensors")) for run in runs))

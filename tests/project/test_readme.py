"""The commands of the README and of the examples, as a user types them."""

from __future__ import annotations

import re
import shlex
import warnings
from pathlib import Path

import pytest
import torch

from decentralized import main, main_pruned
from decentralized.data import index as data_index, resize as data_resize
from decentralized.experiments.cells import list_cells
from decentralized.experiments.pruning_grid import WITHIN_CELL
from decentralized.experiments.several_values import has_several_values, remove_flags, take_flags
from decentralized.experiments.training_grid import plan_grid
from decentralized.peers.__main__ import make_parser as make_peers_parser
from decentralized.pruning.jobs.scoring_only import configure_command
from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse, read_flags
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.valuation.args import ValuationConfig
from decentralized.visualization import runs as visualization_runs
from tests import ROOT
from tests.pages import read_blocks

# The generated reference repeats the texts of --help, in which an explanation follows each command.
DOCS = [page for page in sorted(ROOT.glob("docs/*/*.md")) if page.parent.name != "reference"]
PAGES = [ROOT / "README.md", *sorted((ROOT / "examples").glob("*/README.md")), *DOCS]
WORDS = r"(?: [^`#|\n]+(?:\\\n[^`#|\n]+)*)?"  # over several lines where they end in a backslash
COMMAND = re.compile(rf"python main(?:_pruned)?\.py{WORDS}")


def in_one_line(typed: str) -> str:
    """A command without the ends of its lines, and without the file that takes its output."""
    return " ".join(typed.partition(" > ")[0].replace("\\", " ").split())


TYPED = sorted({in_one_line(found) for page in PAGES for found in COMMAND.findall(page.read_text())})
NAMES = "NAME|IMAGES|REVIEWS|TEXTS|PATIENTS|PICTURES|SERIES|SOUND|CIFAR|FASHION|TABLES|HOST|FILE|FOLDER"
PLACEHOLDERS = re.compile(rf"\b({NAMES})\b")
# What a user's folder holds, or a recorded run: these flags name something that is not here.
ELSEWHERE = ("--config", "--corrections", "--dataset_path", "--keep_samples", "--resume", "--stage1_dir", "--weights")


@pytest.fixture
def place_ideas(tmp_path):
    """Return a function that lets the words of a command name a file with the code of docs/manual/own-ideas.md."""
    blocks = re.findall(r"```python\n(.*?)```", (ROOT / "docs/manual/own-ideas.md").read_text(), re.S)
    (tmp_path / "ideas.py").write_text(blocks[0].partition("small =")[0] + blocks[2].partition("hardest =")[0])
    return lambda words: [word.replace("ideas.py", str(tmp_path / "ideas.py")) for word in words]


def test_the_readme_has_commands():
    assert len(TYPED) >= 15


@pytest.mark.slow
def test_the_python_example_of_the_readme_runs_as_printed(tmp_path, monkeypatch, capsys):
    (example,) = read_blocks("README.md")
    monkeypatch.chdir(tmp_path)
    names: dict = {"__name__": "readme"}
    with torch.random.fork_rng(devices=[]):
        torch.manual_seed(0)  # the example draws the weights of its network
        exec(compile(example, "README.md", "exec"), names)  # noqa: S102
    printed = capsys.readouterr().out
    assert names["run"].summary["test_accuracy"] > 0.9
    assert "[0 1 2 3 4]" in printed
    assert "probability" in printed


@pytest.mark.parametrize("typed", [pytest.param(t, marks=pytest.mark.slow) if "hf:" in t else t for t in TYPED])
def test_every_command_is_understood_and_every_flag_counts(typed, place_ideas):
    program, *words = place_ideas(shlex.split(typed)[1:])
    if "..." in words or any(word.startswith("--help") for word in words) or "--config" in words:
        pytest.skip("stands for flags of the user's own, or names a run")
    kinds = {"IMAGES": "imagefolder", "REVIEWS": "text", "TEXTS": "text", "PATIENTS.csv": "table"}
    kinds["TABLES/heart.csv"] = "table"
    kinds["flowers.csv"] = kinds["mine.csv"] = "table"
    kinds["CIFAR"] = kinds["photos"] = "imagefolder"
    if "--dataset_name" not in words:  # which a command recognizes in a folder that is there
        words += [word for path, kind in kinds.items() if path in words for word in ("--dataset_name", kind)]
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        if has_several_values(words, PruningConfig):
            assert list_cells(take_flags(remove_flags(words, ["list"]), WITHIN_CELL)[0], PruningConfig)[1]
        elif program == "main_pruned.py":
            configure_command(read_flags(PruningConfig, words, ""))
        else:
            parse(Config, words, "")


APPLICATION = re.compile(rf"python -m (valuation|data\.index|data\.resize|training\.grid|visualization\.runs)({WORDS})")
OF_APPLICATIONS = sorted(
    {(module, in_one_line(words)) for page in PAGES for module, words in APPLICATION.findall(page.read_text())}
)


@pytest.mark.parametrize("module,typed", [(module, typed) for module, typed in OF_APPLICATIONS if typed])
def test_commands_of_applications_are_understood(module, typed, place_ideas):
    words = place_ideas(shlex.split(typed))
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        if module == "valuation":
            parse(ValuationConfig, words, "")
        elif module == "training.grid":
            assert len(plan_grid(words).cells) > 1
        elif module == "visualization.runs":
            assert visualization_runs.parser().parse_args(words).folder == "results"
        else:
            {"data.index": data_index, "data.resize": data_resize}[module]._parser().parse_args(words)


OF_PEERS = {found for page in PAGES for found in re.findall(rf"python -m peers({WORDS})", page.read_text())}


@pytest.mark.parametrize("typed", sorted(filter(None, map(in_one_line, OF_PEERS))))
def test_commands_of_real_owners_are_understood(typed):
    assert make_peers_parser().parse_args(shlex.split(typed)).command == typed.split()[0]


NOT_HERE = ("dataset_name", "...", *ELSEWHERE)
ON_DIGITS = [t for t in TYPED if not PLACEHOLDERS.search(t) and not any(word in t for word in NOT_HERE)]
SHORTER = ("--epochs", "0.5", "--max_train", "300", "--min_shard", "2", "--no-plots", "--quiet")
FEWER = ("--audit_groups", "3", "--audit_queries", "2", "--methods", "cascade", "random")


@pytest.mark.ci_every(2)
@pytest.mark.slow
@pytest.mark.parametrize("typed", [t for t in ON_DIGITS if "--help" not in t])
@pytest.mark.usefixtures("forked_processes")
def test_commands_on_the_digits_run(typed, tmp_path: Path, place_ideas):
    """Each with fewer epochs, samples and groups."""
    program, *words = place_ideas(shlex.split(typed)[1:])
    network = re.search(r"```python\n(# my_net\.py\n.*?)```", (ROOT / "docs/manual/own-ideas.md").read_text(), re.S)
    (tmp_path / "my_net.py").write_text(network[1])
    words = [word.replace("my_net.py", str(tmp_path / "my_net.py")) for word in words]
    words += ["--results_dir", str(tmp_path), *SHORTER]
    if has_several_values(words, PruningConfig):
        words += ["--seeds", "1"]
    if "--dp_noise" in words:
        pytest.importorskip("opacus")
    if "pydvl" in words:
        pytest.importorskip("pydvl")
    if "--ledger" in words:
        pytest.importorskip("securesystemslib")
        words += ["--ledger", str(tmp_path / "ledger")]  # the last one counts
    words += FEWER if "--audit" in words else ()
    assert (main_pruned if program == "main_pruned.py" else main).main(words) == 0

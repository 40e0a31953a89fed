"""Pin what a pruning, a comparison of methods and a correction store.

python -m tests.pruning.test_pinned_stages    write pinned_stages.json anew
"""

import json
import tempfile
from pathlib import Path

import pytest

from tests.command import load, prune

PINNED = Path(__file__).with_name("pinned_stages.json")
TRAINING = "--epochs 12 --flip_labels 0.2 --dtype float64 --scheduler multistep --milestones 8 --threads 1"
TRAINING += " --batches equal --worker_weights equal"
COMMANDS = {
    "pruning": "--pruning_algorithm if --train_ratio auto --stage2_from stage1",
    "shorter": "--pruning_algorithm if --train_ratio 0.7 --prune_scope global --stage2_epochs 9",
    "methods": "--pruning_algorithm if delete --train_ratio 0.7 auto --stage2_from stage1",
    "shares": "--train_ratio 0.6 1 --pruning_algorithm if --prune_scope global --stage2_from stage1 --no-control",
    "drop": "--wrong_labels drop --stage2_from stage1",
    "relabel": "--wrong_labels relabel --checked_labels val --stage2_epochs 9",
}


def describe_stages(folder, name):
    """Return a line for each stage: its files, settings, record and test loss."""
    lines = {}
    for path in sorted(prune(folder, *TRAINING.split(), *COMMANDS[name].split(), name=name).glob("*/config.json")):
        record = load(path)
        files = sorted(file.stem for file in path.parent.iterdir() if file.stem.startswith(("kept", "new", "start")))
        settings = [record["config"][key] for key in ("epochs", "milestones", "warmup_step", "worker_weights")]
        pruning = sorted(item for item in record.get("pruning", {}).items() if item[0] != "stage1")
        loss = load(path.with_name("summary.json"))["test_loss"]
        lines[path.parent.name] = f"{files} {settings} {pruning} {loss:.3f}"
    return lines


@pytest.mark.slow
@pytest.mark.parametrize("name", COMMANDS)
def test_the_stages_are_as_pinned(name, tmp_path):
    assert describe_stages(tmp_path, name) == load(PINNED)[name]


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        PINNED.write_text(json.dumps({name: describe_stages(Path(folder), name) for name in COMMANDS}, indent=1) + "\n")

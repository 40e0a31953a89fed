"""Store small runs, as the checked-out version writes them, for tests of every later one.

    python tests/released/store.py            in the root of a checkout: writes tests/released/<commit>/
    python tests/released/store.py table      only what is new

All paths are relative, so that the records name no machine. Rooms need their packages ('make ledger homogeneous').
"""

from __future__ import annotations

import csv
import datetime
import json
import os
import shutil
import subprocess
import sys
import wave
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import numpy as np
from PIL import Image

COMMON = "--num_workers 2 --epochs 1 --threads 1 --engine threads --no-plots --quiet".split()
SCORED = [*COMMON, "--checkpoint_every", "3"]
LEFT = {  # states where they are large
    "digits/stage1/trajectory": 1,
    "digits/stage2_if*/checkpoints": 1,
    "digits/stage2_random*/checkpoints": 0,
    "residual/stage1/checkpoints": 0,
    "classes/stage1/checkpoints": 0,
    "classes/stage1/models": 0,
    "winograd/stage1/models": 0,
    "weighted/stage1/trajectory": 0,
    "weighted/stage2_*/checkpoints": 0,
    "shared/stage2_*/checkpoints": 1,
    "s*/stage1/checkpoints": 1,
    "s*/stage1/trajectory": 0,
}
DIGITS = ["--model", "mlp", "--max_train", "200", "--batch_size", "16"]
SMOOTH = "--model tests/released/network.py:build --smooth_layers --max_train 200 --batch_size 16 --epochs 3".split()
RESIDUAL = "--model resnet9_smooth --max_train 128".split()
WEIGHTED = "--worker_weights samples --partition sizes --sizes 1 4 --train_ratio 0.6 --prune_scope global".split()
AUDITED = "--audit --audit_groups 4 --audit_queries 0 --methods cascade --pruning_algorithm cascade".split()
DISTILLED = "--partition preference --alpha 0.3 --pruning_algorithm if --train_ratio 0.3 --distill".split()
AUTO = "--model linear --max_train 600 --epochs 10 --flip_labels 0.2 --pruning_algorithm if --train_ratio auto".split()
AUTO_BY_CHECKS = "--pruning_algorithm if --train_ratio auto --no-control".split()
BY_KFAC = "--pruning_algorithm kfac --train_ratio auto --no-control --explain 0 1 --methods kfac".split()
CONTINUED = "--flip_kind pairs --pruning_algorithm kfac --stage2_from stage1".split()
CENTRED = "--model mlp --flip_kind pairs --stage2_from stage1 --no-control --pruning_algorithm dice delete".split()
EARLY = "--pruning_algorithm if dice --train_ratio auto --stage2_from stage1 --stage2_epochs 2 --no-control".split()
BATCHNORM = "--model tests/released/network.py:build --train_ratio 0.6 --no-control".split()
CCS = "--pruning_algorithm el2n --selection ccs --train_ratio 0.2 --no-control".split()
MIXED = "--amp --epochs 4 --pruning_algorithm if --train_ratio 0.6 --no-control".split()
RIDGE = "--model mlp --max_train 200 --protocol ridge --class_weights balanced --stage 1".split()
SKEWED = "--num_workers 4 --alpha 0.3 --logit_adjustment 0.5 --batch_norm shared --bad_data 1:label_flip".split()
SHARED = ["--model", "tests/released/network.py:build", *"--max_train 600 --epochs 8 --batch_size 16".split(), *SKEWED]
WINOGRAD = "--model cnn --winograd --partition iid --max_train 256 --batch_size 64 --epochs 2".split()
STOPPED = "--epochs 9 --lr 0.9 --scheduler constant --eval_every 2 --checkpoint_every 2 --patience 2".split()
ROOMS = {
    "valuation": "-m valuation --max_train 60 --epochs 2 --num_workers 3 --min_shard 5",
    "ledger": "main.py --ledger {folder}/ledger/signed --num_workers 2 --min_shard 2 --max_train 40 --batch_size 10 "
    "--epochs 2 --model mlp",
    "agent": "-m homogeneous --num_workers 3 --max_train 60 --episodes 2 --max_hops 4 --seeds 1 --partitions 0",
    "jobs": "-m valuation --max_train 60 --epochs 1 --num_workers 3 --min_shard 5 --cluster recipes",
}
AWAITS = 75  # the exit code of a command that has written jobs for others


def pictures(folder: Path) -> list[str]:
    """Grey ones of 8 x 8 pixels in two classes; some are transparent in places, some have 16 bits."""
    draw = np.random.default_rng(0)
    for part, count in (("train", 30), ("test", 6)):
        for label, name in enumerate(("bright", "dark")):
            (folder / part / name).mkdir(parents=True)
            for i in range(count):
                grey = (draw.integers(0, 120, (8, 8)) + 120 * (1 - label)).astype(np.uint8)
                image = Image.fromarray(grey)
                if i % 5 == 0:
                    image = Image.merge("LA", (image, Image.fromarray(np.where(grey % 4, 255, 0).astype(np.uint8))))
                elif i % 5 == 1:
                    image = Image.fromarray(grey.astype(np.uint16) * 257)
                image.save(folder / part / name / f"{i:02d}.png")
    return "--dataset_name imagefolder --model mlp --batch_size 8 --min_shard 2".split()


def sound(folder: Path) -> list[str]:
    """High and low tones, of two sampling rates."""
    for part, count in (("train", 20), ("test", 4)):
        for name, hertz in (("high", 1500), ("low", 300)):
            (folder / part / name).mkdir(parents=True)
            for i in range(count):
                rate = 16_000 if i % 4 == 0 else 8000
                tone = 8000 * np.sin(2 * np.pi * (hertz + 20 * i) * np.arange(rate // 16) / rate)
                with wave.open(str(folder / part / name / f"{i:02d}.wav"), "wb") as file:
                    file.setparams((1, 2, rate, 0, "NONE", ""))
                    file.writeframes(tone.astype("<i2").tobytes())
    return "--dataset_name audiofolder --model lstm_mean --sound_seconds 0.06 --batch_size 8 --min_shard 2".split()


def series(folder: Path) -> list[str]:
    """Two sites over 90 days, with a value that is missing and one that stands for it."""
    folder.mkdir(parents=True)
    draw = np.random.default_rng(0)
    for site in ("east", "west"):
        with open(folder / f"{site}.csv", "w", newline="") as file:
            table = csv.writer(file)
            table.writerow(["time", "load", "wind"])
            for day in range(90):
                time = datetime.date(2024, 1, 1) + datetime.timedelta(day)
                load, wind = 5 + np.sin(day / 3) + draw.normal() / 9, draw.normal()
                table.writerow([time, "" if day == 40 else -200 if day == 50 else f"{load:.3f}", f"{wind:.3f}"])
    return "--dataset_name timeseries --model gru --history 4 --horizon 2 --batch_size 8 --partition natural".split()


def text(folder: Path) -> list[str]:
    """Sentences of two kinds."""
    for part, count in (("train", 30), ("test", 6)):
        for name, word in (("rain", "wet"), ("sun", "dry")):
            (folder / part / name).mkdir(parents=True)
            for i in range(count):
                (folder / part / name / f"{i:02d}.txt").write_text(f"Day {i} was {'very ' * (i % 3)}{word}.\n")
    return "--dataset_name text --layers 1 --heads 2 --width 8 --context 32 --min_shard 2".split()


def table(folder: Path) -> list[str]:
    """Patients with a number, a date, a word and a gap; hospitals are workers."""
    folder.mkdir(parents=True)
    draw = np.random.default_rng(0)
    with open(folder / "patients.csv", "w", newline="") as file:
        rows = csv.writer(file)
        rows.writerow(["age", "admitted", "sex", "hospital", "outcome"])
        for i in range(60):
            age, sex = int(draw.integers(20, 90)), "fm"[i % 2]
            day = datetime.date(2024, 1, 1) + datetime.timedelta(int(draw.integers(300)))
            hospital, outcome = "north" if i % 3 else "south", "ill" if age > 55 else "well"
            rows.writerow(["" if i == 7 else age, day, sex, hospital, outcome])
    return "--dataset_name table --owner_column hospital --partition natural --model mlp --batch_size 8".split()


def hub(folder: Path) -> list[str]:
    """Write the texts of :func:`text`, and beside them a tiny BERT as Hugging Face stores it."""
    import tokenizers
    import torch

    import decentralized.utils.torchvision_shim  # noqa: F401, transformers imports torchvision

    # isort: split
    import transformers

    text(folder)
    network = folder.with_name("encoder")
    words = {word: i for i, word in enumerate("[PAD] [UNK] [CLS] [SEP] Day was very wet dry .".split())}
    sizes = {"hidden_size": 8, "num_hidden_layers": 1, "num_attention_heads": 2, "intermediate_size": 16}
    torch.manual_seed(0)
    config = transformers.BertConfig(vocab_size=len(words), max_position_embeddings=16, **sizes)
    transformers.BertModel(config).save_pretrained(network)
    tokenizer = tokenizers.Tokenizer(tokenizers.models.WordLevel(words, unk_token="[UNK]"))
    tokenizer.pre_tokenizer = tokenizers.pre_tokenizers.Whitespace()
    tokenizer.post_processor = tokenizers.processors.BertProcessing(("[SEP]", 3), ("[CLS]", 2))
    tokenizer.save(str(network / "tokenizer.json"))
    return f"--dataset_name text --model hf:{network} --context 8 --lora_rank 2 --min_shard 2".split()


def checked(folder: Path) -> list[str]:
    """Write cheap labels, and a sheet with checked ones."""
    from tests.extras.checked.cheap_tables import make_animals

    folder.mkdir(parents=True)
    animals, true = make_animals(300)
    animals.to_csv(folder / "animals.csv", index=False)
    rows = [f"animals.csv, line {row + 2}" for row in range(120)]
    with open(folder.with_name("sheet.csv"), "w", newline="") as file:
        csv.writer(file).writerows([("source", "checked"), *zip(rows, true, strict=False)])
    flags = "--model linear --optimizer sgd --lr 0.1 --epochs 8"
    return [*flags.split(), "--checked_labels", str(folder.with_name("sheet.csv"))]


def groups(folder: Path) -> list[str]:
    """Write cheap labels in groups, with a column of checked ones."""
    from tests.extras.checked.cheap_tables import check_rows, make_animals

    folder.mkdir(parents=True)
    animals = check_rows(*make_animals(400), count=202)
    animals.assign(nest=[f"nest {row // 4}" for row in range(400)]).to_csv(folder / "animals.csv", index=False)
    return "--model mlp --optimizer sgd --lr 0.1 --epochs 8 --checked_labels expert --group_column nest".split()


def write_judged_images(folder: Path) -> list[str]:
    """Write coloured images, with every fifth training image misfiled, and beside them a tiny judge."""
    from tests.extras.hub.test_published_networks import publish

    draw, colours = np.random.default_rng(0), ("red", "green", "blue")
    for i, part in enumerate(["train"] * 150 + ["val"] * 60 + ["test"] * 30):
        is_misfiled = part == "train" and i % 5 == 0
        path = folder / part / colours[(i + is_misfiled) % 3] / f"{i:03d}.png"
        path.parent.mkdir(parents=True, exist_ok=True)
        blocks = draw.uniform(0, 100, (4, 4, 3)) + 120 * np.eye(3)[i % 3]
        Image.fromarray(blocks.astype(np.uint8)).resize((8, 8)).save(path)
    judge = folder.with_name("judge")
    publish(judge, "dinov2")
    return f"--model linear --batch_size 8 --checked_labels val --check_with hf:{judge} --wrong_labels relabel".split()


def write_bursts(folder: Path) -> list[str]:
    """Write coloured scenes that count as photographs. Training scenes have three frames. Every fifth is misfiled."""
    draw, colours = np.random.default_rng(0), ("red", "green", "blue")
    for scene, part in enumerate(["train"] * 60 + ["val"] * 30 + ["test"] * 15):
        is_misfiled = part == "train" and scene % 5 == 0
        class_folder = folder / part / colours[(scene + is_misfiled) % 3]
        class_folder.mkdir(parents=True, exist_ok=True)
        blocks = draw.uniform(0, 100, (4, 4, 3)) + 120 * np.eye(3)[scene % 3]
        for frame in range(3 if part == "train" else 1):
            image = Image.fromarray((blocks + draw.uniform(0, 30, blocks.shape)).astype(np.uint8))
            image.resize((16, 16), Image.Resampling.NEAREST).save(class_folder / f"{scene:03d}_{frame}.png")
    return f"--dataset_path {folder} --model linear --batch_size 8 --epochs 3 --lr 0.001".split()


def store_bursts(folder: Path) -> None:
    """Prune the bursts early, and correct them in another run with a tiny judge."""
    from tests.extras.hub.test_published_networks import publish

    command = ["main_pruned.py", *COMMON, *write_bursts(folder / "data" / "bursts"), "--results_dir", str(folder)]
    run([*command, *EARLY, "--run_name", "early"])
    judge = folder / "data" / "burst_judge"
    publish(judge, "dinov2")
    run([*command, "--check_with", f"hf:{judge}", "--wrong_labels", "relabel", "--run_name", "bursts"])


def store_large_table(folder: Path) -> None:
    """Prune a table of overlapping classes. It is large enough for triage to keep the influential samples."""
    path = folder / "data" / "large.csv"
    path.parent.mkdir(parents=True, exist_ok=True)
    classes = np.arange(10_000) % 3
    features = np.random.default_rng(0).normal(size=(len(classes), 3)) + 2.5 * np.eye(3)[classes]
    with open(path, "w", newline="") as file:
        table = csv.writer(file)
        table.writerow(["cough", "fever", "rash", "label"])
        table.writerows([*row, "abc"[label]] for row, label in zip(features.round(2), classes, strict=True))
    training = "--model linear --optimizer sgd --lr 0.02 --partition iid --epochs 3".split()
    pruning = "--pruning_algorithm if --train_ratio 0.75 --no-control".split()
    place = ["--results_dir", str(folder), "--run_name", "influential"]
    run(["main_pruned.py", *COMMON, *training, *pruning, "--dataset_path", str(path), *place])


def store_many_classes(folder: Path) -> None:
    """Train a quick network on 30 patterns, so that its last layer is scaled."""
    path = folder / "data" / "classes.npz"
    path.parent.mkdir(parents=True, exist_ok=True)
    draw, classes = np.random.default_rng(0), np.arange(300) % 30
    images = draw.uniform(0, 200, (30, 8, 8))[classes] + draw.uniform(0, 50, (300, 8, 8))
    np.savez_compressed(path, X=images.astype(np.uint8), y=classes)
    place = ["--results_dir", str(folder), "--run_name", "classes"]
    run(["main.py", *COMMON, "--model", "cnn_quick", "--lr", "0.005", "--dataset_path", str(path), *place])


def store_best_round(folder: Path) -> None:
    """Prune a table of default length. It memorizes its wrong labels, so the run returns to its best round."""
    from tests.training.measuring.test_keep_best import make_table

    path = folder / "data" / "noisy.csv"
    path.parent.mkdir(parents=True, exist_ok=True)
    make_table(0.25).to_csv(path, index=False)
    training = "--model mlp --optimizer sgd --lr 0.05 --num_workers 2 --partition iid".split()
    training += "--threads 1 --engine threads --no-plots --quiet".split()
    pruning = "--pruning_algorithm if --train_ratio 0.8 --no-control".split()
    place = ["--results_dir", str(folder), "--run_name", "best"]
    run(["main_pruned.py", *training, *pruning, "--dataset_path", str(path), *place])


def export(folder: Path) -> list[str]:
    """Write parts with longer names as JSON: vectors, lists of labels, two annotators, and rejected labels."""
    folder.mkdir(parents=True)
    draw = np.random.default_rng(0)
    for name, count in (("weak_train", 60), ("gold_test", 20)):
        vectors = (draw.normal(size=(count, 4)) + 3 * np.eye(4)[np.arange(count) % 2]).round(2).tolist()
        records = [
            {"vector": vector, "label": ["ab"[k % 2]], "annotator": who, "answer": "accept" if k % 9 else "reject"}
            for k, vector in enumerate(vectors) for who in ("ann", "bob")
        ]  # fmt: skip
        (folder / f"{name}.json").write_text(json.dumps(records))
    return "--model linear --batch_size 8 --min_shard 2 --epochs 4 --lr 0.1".split()


def run(words: list[str]) -> None:
    """A command of the checkout."""
    print(" ".join(words), flush=True)
    done = subprocess.run([sys.executable, *words], env={**os.environ, "OMP_NUM_THREADS": "1"})
    if done.returncode not in (0, AWAITS):
        raise SystemExit(f"exit code {done.returncode}")


def store_team(folder: Path) -> None:
    """Train two real owners on the loopback, and leave their runs before the scores, beside their simulation."""
    table(folder)
    header, *rows = (folder / "patients.csv").read_text().splitlines()
    (folder / "patients.csv").unlink()
    peers, names, team = ["-m", "peers"], ("north", "south"), str(folder / "team.json")
    for name, address in zip(names, (["--address", "127.0.0.1:7400"], []), strict=True):
        (folder / f"{name}.csv").write_text("\n".join([header, *(row for row in rows if name in row), ""]))
        run([*peers, "key", name, "--out", str(folder / "keys"), *address])
    cards = [str(folder / "keys" / f"{name}.card") for name in names]
    run([*peers, "team", *cards, "--out", team, *"--model mlp --epochs 2 --batch_size 8 --val_fraction 0.2".split()])
    place = ["--results_dir", str(folder), "--threads", "1", "--quiet", "--run_name"]
    commands = [
        [*peers, "train", team, "--key", str(folder / "keys" / f"{name}.key"), "--no-plots", "--no-compare_alone",
         "--dataset_path", str(folder / f"{name}.csv"), *place, name]
        for name in names
    ]  # fmt: skip
    with ThreadPoolExecutor(2) as threads:
        list(threads.map(run, commands))
    run([*peers, "simulate", team, *(f"{name}={folder / name}.csv" for name in names), *place, "simulated"])
    shutil.rmtree(folder / "keys")
    for path in folder.glob("*/owner.json"):
        path.write_text(path.read_text().replace(f"{Path.cwd()}/", ""))


def trim(folder: Path) -> None:
    """Leave few states, as in a run that lost the others, and no private keys."""
    for path in folder.rglob("*.pem"):
        path.unlink()
    for pattern, count in LEFT.items():
        for states in folder.glob(pattern):
            for path in sorted(states.iterdir(), reverse=True)[count:]:
                path.unlink()


def main() -> None:
    """Store all kinds, or those that are named on the command line."""
    sys.path.insert(0, ".")
    commit = subprocess.run(["git", "rev-parse", "--short=7", "HEAD"], capture_output=True, text=True).stdout.strip()
    folder, asked = Path("tests/released") / commit, sys.argv[1:]
    shutil.rmtree(folder, ignore_errors=True)

    def is_asked(name: str) -> bool:
        return not asked or name in asked

    place = ["--results_dir", str(folder), "--run_name"]
    of_digits = {
        "digits": ["main_pruned.py", *SCORED, *DIGITS, "--pruning_algorithm", "if", "--train_ratio", "0.6"],
        "distilled": ["main_pruned.py", *SCORED, *DIGITS, *DISTILLED],
        "auto": ["main_pruned.py", *COMMON, *AUTO, "--flip_kind", "pairs"],
        "continued": ["main_pruned.py", *COMMON, *AUTO, *CONTINUED, "--model", "mlp"],
        "batchnorm": ["main_pruned.py", *COMMON, *AUTO, *CONTINUED, *BATCHNORM],
        "centred": ["main_pruned.py", *COMMON, *AUTO, *CENTRED],
        "ccs": ["main_pruned.py", *SCORED, *DIGITS, *CCS],
        "stopped": ["main.py", *COMMON, *DIGITS, *STOPPED],
        "frozen": ["main_pruned.py", *SCORED, *DIGITS, "--trainable", "head", "--stage", "1"],
        "smooth": ["main_pruned.py", *SCORED, *SMOOTH, "--stage", "1"],
        "residual": ["main.py", *COMMON, *RESIDUAL],
        "winograd": ["main.py", *COMMON, *WINOGRAD],
        "local": ["main.py", *SCORED, *DIGITS, "--protocol", "local"],
        "d2": ["main.py", *SCORED, *DIGITS, "--protocol", "d2", "--num_workers", "4"],
        "weighted": ["main_pruned.py", *SCORED, *DIGITS, *WEIGHTED, *AUDITED],
        "amp": ["main_pruned.py", *COMMON, *DIGITS, *MIXED],
        "ridge": ["main_pruned.py", *COMMON, *RIDGE],
        "averaged": ["main.py", *COMMON, *DIGITS, "--num_workers", "4", "--final_average", "--max_rounds", "3"],
    }
    for name, words in of_digits.items():
        if is_asked(name):
            run([*words, *place, name])
    if is_asked("shared"):
        words = ["main_pruned.py", *COMMON, *SHARED, "--no-control", *place, "shared"]
        run([*words, "--pruning_algorithm", "if", "--train_ratio", "0.6"])
        run([*words, "--drop_workers", "harmful"])
    for make in (pictures, sound, series, text, table, hub):
        if is_asked(make.__name__):
            data = folder / "data" / make.__name__
            flags = [*make(data), "--dataset_path", str(data), "--stage", "1"]
            flags += ["--model", "mlp_table"] * (make is table)
            run(["main_pruned.py", *SCORED, *flags, *place, make.__name__])
    for make in (checked, export):
        if is_asked(make.__name__):
            data = folder / "data" / make.__name__
            command = ["main_pruned.py", *COMMON] if make is checked else ["main.py", *SCORED]
            words = [*command, *make(data), "--dataset_path", str(data), *place, make.__name__]
            run([*words, *AUTO_BY_CHECKS] if make is checked else words)
            if make is checked:
                run([*words, "--wrong_labels", "relabel"])
    if is_asked("groups"):
        data = folder / "data" / "groups"
        words = ["main_pruned.py", *COMMON, *groups(data), "--dataset_path", str(data), *place, "groups"]
        run([*words, *BY_KFAC])
        run([*words, "--wrong_labels", "relabel"])
    if is_asked("judged"):
        data = folder / "data" / "judged"
        run(["main_pruned.py", *SCORED, *write_judged_images(data), "--dataset_path", str(data), *place, "judged"])
    if is_asked("bursts"):
        store_bursts(folder)
    if is_asked("influential"):
        store_large_table(folder)
    if is_asked("classes"):
        store_many_classes(folder)
    if is_asked("best"):
        store_best_round(folder)
    if is_asked("objects"):
        run(["-m", "tests.released.objects", str(folder / "objects")])
    for name, command in ROOMS.items():
        if is_asked(name):
            run([*command.format(folder=folder).split(), "--no-plots", "--quiet", *place, name])
    if is_asked("team"):
        store_team(folder / "team")
    trim(folder)


if __name__ == "__main__":
    main()

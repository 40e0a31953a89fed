"""Texts: as people have them, as tokens, as what networks learn, and as what a model writes."""

from __future__ import annotations

import io
import json
import math
import shutil
import sys
from pathlib import Path

import numpy as np
import pytest
import torch
import torch.nn.functional as F
from torch import nn

from decentralized import main, main_pruned
from decentralized.data.core.arrays import Arrays, ReadOptions
from decentralized.data.tasks.language import Language
from decentralized.data.tasks.task import NOTHING
from decentralized.extras.clusters.job_files import Recipe, parse_recipe
from decentralized.extras.explain import explain
from decentralized.extras.texts.text_dataset import text
from decentralized.extras.texts.text_files import read_texts
from decentralized.extras.texts.tokens import Tokenizer, rules_of
from decentralized.networks import load_model
from decentralized.networks.weight_files import copy_weights
from decentralized.scoring.stage1 import open_stage1
from decentralized.storage.score_sentences import describe_explanations
from decentralized.training import predict
from decentralized.training.measuring.observers import Observer
from decentralized.training.prediction.trained_model import open_model
from decentralized.training.setup.build import build
from decentralized.training.trainer import train
from decentralized.utils.config.parser import parse
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import DATASETS, NETWORKS
from decentralized.visualization import samples
from tests.command import load, refused

SMALL = {"layers": 1, "heads": 2, "width": 16, "context": 24}
GREEK = "Μῆνιν ἄειδε θεά"


@pytest.fixture(autouse=True)
def cache(monkeypatch, tmp_path):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))


def words_of(arrays, i=0, part="inputs_n"):
    """A sample as text."""
    return Tokenizer(arrays.reading["tokenizer"]).text(getattr(arrays, part)[i].tolist())


def folders(path: Path, each: int = 20) -> Path:
    """Two classes that one letter tells apart."""
    for kind, letter in (("a", "x"), ("b", "y")):
        (path / kind).mkdir(parents=True)
        for i in range(each):
            (path / kind / f"{i:02}.txt").write_text(f"{'lorem ipsum'[i % 7 :]} {letter * 3}", encoding="utf-8")
    return path


def books(path: Path) -> Path:
    """Three owners with texts of their own."""
    for name, line in (("one", "abcabd "), ("two", "abcabe "), ("three", "xyzxyz ")):
        (path / name).mkdir(parents=True)
        (path / name / "book.txt").write_text(line * 60, encoding="utf-8")
    return path


# ---- files -------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "cp1252"])
def test_texts_are_read_in_the_encodings_that_people_have(tmp_path, encoding):
    wanted = {"cp1252": "Die Bäume blühen früh", "utf-16-le": "plain words"}.get(encoding, f"{GREEK} and more")
    folders(tmp_path / "data")
    (tmp_path / "data" / "a" / "00.txt").write_bytes(wanted.encode(encoding))
    arrays = text(tmp_path / "data", ReadOptions())
    both = [*(words_of(arrays, i) for i in range(len(arrays.inputs_n))),
            *(words_of(arrays, i, "test_inputs_m") for i in range(len(arrays.test_inputs_m)))]  # fmt: skip
    assert wanted in both and len(both) == 40 and arrays.task.names == ("a", "b")


def test_texts_in_an_encoding_that_nobody_can_guess_are_a_line(tmp_path):
    folders(tmp_path)
    for file in tmp_path.rglob("*.txt"):
        file.write_bytes("слово".encode("koi8-r"))
    with pytest.raises(UsageError, match="40 of 40 text files cannot be read: .*not valid UTF-8: save it in UTF-8"):
        text(tmp_path, ReadOptions())


ROWS = [
    {"text": f"text, {i}\nand more", "label": "no" if i % 3 else "yes", "author": f"who {i % 2}"} for i in range(30)
]


def write_rows(path: Path, kind: str) -> Path:
    """The rows in a file of this kind."""
    path.mkdir()
    if kind == "jsonl":
        (path / "all.jsonl").write_text("".join(json.dumps(row) + "\n" for row in ROWS), encoding="utf-8")
        return path
    import pandas as pd
    table = pd.DataFrame(ROWS)
    if kind == "csv":
        table.to_csv(path / "all.csv", index=False)
    elif kind == "semicolons":
        table.to_csv(path / "all.csv", index=False, sep=";", encoding="utf-16")
    elif kind == "parquet":
        table.to_parquet(path / "all.parquet")
    else:
        datasets = pytest.importorskip("datasets")
        features = datasets.Features({
            "text": datasets.Value("string"), "label": datasets.ClassLabel(names=["no", "yes"]),
            "author": datasets.Value("string"),
        })  # fmt: skip
        rows = [{**row, "label": int(row["label"] == "yes")} for row in ROWS]
        datasets.disable_progress_bars()
        datasets.Dataset.from_list(rows, features=features).save_to_disk(path)
    return path


@pytest.mark.slow
def test_classes_of_a_parquet_file_have_their_names(tmp_path):
    """Hugging Face datasets stores numbers, -1 where there is no class, and the names beside them."""
    datasets = pytest.importorskip("datasets")
    features = datasets.Features(text=datasets.Value("string"), label=datasets.ClassLabel(names=["no", "yes"]))
    rows = [{"text": f"word {i}", "label": i % 3 - 1} for i in range(12)]
    datasets.Dataset.from_list(rows, features=features).to_parquet(tmp_path / "all.parquet")
    found = read_texts(tmp_path, ReadOptions())
    wanted = {(f"word {i}", ["no", "yes"][i % 3 - 1]) for i in range(12) if i % 3}
    assert {(s.text, s.label) for s in found.samples} == wanted


def test_words_that_pandas_takes_for_missing_are_classes(tmp_path):
    pytest.importorskip("openpyxl")
    import pandas as pd

    rows = {"text": list("abcd"), "label": ["None", "-", "None", "-"]}
    pd.DataFrame(rows).to_excel(tmp_path / "a.xlsx", index=False)
    assert {s.label for s in read_texts(tmp_path, ReadOptions()).samples} == {"None", "-"}


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["csv", "semicolons", "jsonl", "parquet", "saved"])
def test_tables_hold_texts_labels_and_owners(tmp_path, kind):
    arrays = text(write_rows(tmp_path / "data", kind), ReadOptions())
    assert len(arrays.inputs_n) == 24 and len(arrays.test_inputs_m) == 6 and arrays.task.names == ("no", "yes")
    for i in range(24):
        row = ROWS[int(words_of(arrays, i).split()[1])]
        assert words_of(arrays, i) == row["text"] and arrays.task.names[arrays.targets_n[i]] == row["label"]
        assert arrays.owners.names[arrays.owners.owner_n[i]] == row["author"]
    assert any("6 of 30 texts are held out" in note for note in arrays.notes)


@pytest.mark.parametrize("word", ["word ", "word, "])
def test_a_cell_holds_a_whole_book(tmp_path, word):
    """Longer than Python's csv module takes unasked, with blanks and commas that separate no columns."""
    book = (word * 40_000).strip()
    (tmp_path / "all.csv").write_text(f'text,label\none two,short\n"{book}",long\nthree four,short\n')
    assert sorted((s.text, s.label) for s in read_texts(tmp_path, ReadOptions()).samples) == [
        ("one two", "short"), ("three four", "short"), (book, "long"),
    ]  # fmt: skip


def test_columns_can_be_named_and_missing_ones_are_said(tmp_path):
    (tmp_path / "data").mkdir()
    (tmp_path / "data" / "train.csv").write_text("cuisine,recipe\ngreek,olives\nthai,rice\n,soup\n")
    (tmp_path / "data" / "test.csv").write_text("cuisine,recipe\ngreek,oil\nthai,\n")
    with pytest.raises(UsageError, match="no column 'text'.*cuisine, recipe.*--text_column"):
        text(tmp_path / "data", ReadOptions())
    with pytest.raises(UsageError, match="no column 'label'"):
        text(tmp_path / "data", ReadOptions(text_column="recipe"))
    with pytest.raises(UsageError, match="Did you mean 'cuisine'"):
        text(tmp_path / "data", ReadOptions(text_column="recipe", label_column="cuisin"))
    arrays = text(tmp_path / "data", ReadOptions(text_column="Recipe", label_column="cuisine"))
    assert [words_of(arrays, i) for i in range(2)] == ["olives", "rice"] and len(arrays.test_inputs_m) == 1
    assert arrays.skipped == ("train.csv, line 4 (without a label)", "test.csv, line 3 (empty)")


def test_titles_above_a_table_are_no_texts(tmp_path):
    (tmp_path / "data").mkdir()
    rows = "".join(f'"row, {i}",{("good", "Good", "bad")[i % 3]}\n' for i in range(12))
    (tmp_path / "data" / "all.csv").write_text(f"Answers of 2024,\n,\ntext,label\n{rows}")
    arrays = text(tmp_path / "data", ReadOptions())
    assert arrays.task.names == ("Good", "bad", "good") and len(arrays.inputs_n) == 9
    assert {words_of(arrays, i) for i in range(9)} <= {f"row, {i}" for i in range(12)}
    assert "above line 3 are left out" in arrays.notes[0]


def test_cells_of_every_type_are_read(tmp_path):
    """Lists, numbers that may be missing, and half of an emoji, as programs that cut texts leave it."""
    pytest.importorskip("pyarrow")
    import pandas as pd
    words = pd.array(["one", None, "two", "three"], dtype="string")
    stars = pd.array([1, 2, None, 1], dtype="Int64")
    frame = pd.DataFrame({"text": words, "label": stars, "tags": [["a", "b"], [], None, ["c"]]})
    frame.to_parquet(tmp_path / "all.parquet")
    found = read_texts(tmp_path, ReadOptions())
    assert {(s.text, s.label) for s in found.samples} == {("one", "1"), ("", "2"), ("three", "1")}
    assert found.skipped == ["all.parquet, line 3 (without a label)"]
    (tmp_path / "all.parquet").unlink()
    emojis = '{"text": "so \\ud83d", "label": 1}\n{"text": "\\ud83d\\ude00", "label": 0}\n'
    (tmp_path / "all.jsonl").write_text(emojis * 2)
    arrays = text(tmp_path, ReadOptions())
    assert {words_of(arrays, i) for i in range(len(arrays.inputs_n))} == {"so \ufffd", "\U0001f600"}


@pytest.mark.parametrize("cell", [["one", "two"], {"en": "one", "de": "two"}, "b'one two'", "['one' 'two']"])
def test_texts_in_lists_objects_and_bytes_are_unpacked(tmp_path, cell):
    lines = [json.dumps({"text": cell, "label": i % 2}) for i in range(4)]
    (tmp_path / "all.jsonl").write_text("\n".join(lines))
    assert {sample.text for sample in read_texts(tmp_path, ReadOptions()).samples} == {"one two"}


def test_splits_that_are_no_parts_are_said(tmp_path):
    datasets = pytest.importorskip("datasets")
    datasets.disable_progress_bars()
    rows = datasets.Dataset.from_list(ROWS)
    datasets.DatasetDict(train=rows, test=rows.select([]), more=rows).save_to_disk(tmp_path / "some")
    found = read_texts(tmp_path / "some", ReadOptions())
    assert len(found.samples) == 30 and found.skipped == ["more (not a train, validation or test split)"]
    datasets.DatasetDict(en=rows, de=rows).save_to_disk(tmp_path / "none")
    with pytest.raises(UsageError, match="has the splits en, de, but none for training"):
        read_texts(tmp_path / "none", ReadOptions())


def test_what_lies_beside_a_table_is_no_text(tmp_path):
    folder = write_rows(tmp_path / "data", "csv")
    (folder / "README.txt").write_text("About these data.")
    assert len(text(folder, ReadOptions()).inputs_n) == 24
    (folder / "all.csv").rename(folder / "test.csv")
    with pytest.raises(UsageError, match="no texts to train on"):
        text(folder, ReadOptions())


def test_what_is_cut_is_said(tmp_path):
    folders(tmp_path / "data")
    arrays = text(tmp_path / "data", ReadOptions(context=8))
    assert arrays.inputs_n.shape[1] == 8 and any("--context 15 keeps all" in note for note in arrays.notes)


# ---- tokens ------------------------------------------------------------------------------------------------------


def test_learned_tokens_are_the_same_each_time_and_stand_for_the_text(tmp_path):
    pytest.importorskip("tokenizers")
    texts = [f"{GREEK} {i} lorem ipsum dolor" for i in range(50)]
    one, two = (Tokenizer.learned(texts, 300) for _ in range(2))
    assert one.rules == two.rules and one.size <= 300
    [tokens] = one.encoded([texts[3]])
    assert one.text(tokens) == texts[3] and len(tokens) < len(texts[3].encode())
    (tmp_path / "tokenizer.json").write_text(one.rules, encoding="utf-8")
    assert rules_of(str(tmp_path / "tokenizer.json")) == one.rules
    (tmp_path / "bad.json").write_text("{}")
    with pytest.raises(UsageError, match="not a .*tokenizer.json"):
        Tokenizer(rules_of(str(tmp_path / "bad.json"))).size  # noqa: B018


def test_without_the_library_there_is_a_line(tmp_path, capsys, monkeypatch):
    monkeypatch.setitem(sys.modules, "tokenizers", None)
    flags = ["--dataset_name", "text", "--dataset_path", str(folders(tmp_path / "data")), "--tokenizer", "bpe"]
    assert 'pip install ".[text]"' in refused(capsys, main.main(flags))


def test_language_is_every_token_once(tmp_path):
    (tmp_path / "book.txt").write_text("abcdefghij" * 5)
    arrays = text(tmp_path / "book.txt", ReadOptions(language=True, context=10))
    inputs, targets = (torch.cat(pair).flatten() for pair in ((arrays.inputs_n, arrays.test_inputs_m),
                                                              (arrays.targets_n, arrays.test_targets_m)))  # fmt: skip
    assert bytes(targets[:50].tolist()) == b"abcdefghij" * 5 and targets[50] == 256
    assert inputs[0] == 256 and torch.equal(inputs[1:51], targets[:50]) and (targets[51:] == NOTHING).all()
    assert arrays.sources[1] == "book.txt, part 2 of 6" and arrays.owners.names == ("book",)


def halves(path: Path) -> Path:
    """An owner whose last sixth is written in other words than the rest, and in letters of several bytes."""
    path.mkdir()
    (path / "one.txt").write_text("the worker learns " * 400 + f"{GREEK} zyxwvu " * 40, encoding="utf-8")
    return path


def spelled(arrays, targets) -> bytes:
    """What a model is to predict there."""
    tokens = targets[(targets >= 0) & (targets < arrays.vocabulary - 1)].tolist()
    rules = arrays.reading["tokenizer"]
    return bytes(tokens) if rules == "bytes" else Tokenizer(rules).text(tokens).encode()


def test_a_tokenizer_learns_from_training_texts_only(tmp_path):
    """Whether tests are the end of a text, or parts with a name."""
    pytest.importorskip("tokenizers")
    asked = {"tokenizer": "bpe", "vocabulary": 400, "context": 64}
    halves(tmp_path / "book")
    for part, word in (("train", "learns "), ("val", "valley "), ("test", "zyxwvu ")):
        for label in "ab":
            (tmp_path / "parts" / part / label).mkdir(parents=True)
            (tmp_path / "parts" / part / label / "0.txt").write_text(f"{word * 50}{label}")

    def vocabulary(folder, **options):
        rules = text(tmp_path / folder, ReadOptions(**asked, **options)).reading["tokenizer"]
        return {token.strip("\u0120") for token in json.loads(rules)["model"]["vocab"]}

    for folder, language in (("book", True), ("parts", False), ("parts", True)):
        assert vocabulary(folder, language=language) & {"learns", "valley", "zyxwvu"} == {"learns"}


def test_bits_a_byte_count_the_bytes_of_the_text_that_is_measured(tmp_path):
    """Of a model that holds all tokens for equally likely, for any tokenizer and any part of the data."""
    library = pytest.importorskip("tokenizers")
    words = library.Tokenizer(library.models.WordLevel({"?": 0, "the": 1, "worker": 2, "learns": 3}, unk_token="?"))
    words.pre_tokenizer = library.pre_tokenizers.Whitespace()  # leaves out blanks
    halves(tmp_path / "data")
    found = {
        name: text(tmp_path / "data", ReadOptions(language=True, vocabulary=400, context=64, tokenizer=rules))
        for name, rules in (("bytes", "bytes"), ("bpe", "bpe"), ("words", words.to_str()))
    }
    whole, tests = (spelled(found[name], found[name].test_targets_m) for name in ("bytes", "bpe"))
    assert whole.endswith(tests) and len(whole) - len(tests) < 2  # the same text, but for a letter that was divided
    for name, arrays in found.items():
        parts = [(arrays.test_targets_m, len(tests if name == "words" else spelled(arrays, arrays.test_targets_m)))]
        if name != "words":  # whose text cannot be spelled from its tokens
            parts.append((arrays.targets_n[:20], len(spelled(arrays, arrays.targets_n[:20]))))
        for targets, size in parts:
            outputs = torch.zeros(1, *targets.shape, arrays.vocabulary)
            wanted = int((targets >= 0).sum()) * math.log2(arrays.vocabulary) / size
            sums_RK = arrays.task.sums(outputs, targets[None])
            assert arrays.task.of_sums(sums_RK, len(targets))["bits_a_byte"].item() == pytest.approx(wanted, rel=1e-3)
            kept_mK = arrays.task.kept(outputs, targets[None])[0].numpy()
            assert arrays.task.score(kept_mK, None) == pytest.approx(wanted, rel=1e-3)


# ---- networks and losses -----------------------------------------------------------------------------------------


def network(name: str, outputs: int, T: int = 12, dtype=torch.float64):
    sizes = {"vocabulary": 257, "layers": 2, "heads": 2, "width": 16}
    return load_model(name, outputs, (T,), seed=1, sizes=sizes).to(dtype)


def test_later_tokens_change_no_earlier_output():
    model, tokens = network("gpt", 257), torch.randint(0, 256, (3, 12), generator=torch.Generator().manual_seed(0))
    changed = tokens.clone()
    changed[:, 7:] = 5
    before, after = model(tokens), model(changed)
    torch.testing.assert_close(before[:, :7], after[:, :7])
    assert not torch.allclose(before[:, 7], after[:, 7])
    assert model.head.weight is model.tokens.weight


def test_the_smooth_gpt_starts_with_uniform_predictions():
    model = network("gpt_smooth", 257)
    assert not model(torch.arange(24).view(2, 12)).any()
    assert model.tokens.weight.std().item() == pytest.approx(0.3, rel=0.05)


def test_weights_that_tied_layers_drop_are_named():
    with pytest.warns(UserWarning, match="tokens.weight is dropped"):
        copy_weights(network("gpt", 257), network("gpt_smooth", 257).state_dict(), "untied.pt")


def test_a_scored_language_model_has_its_defaults():
    found = vars(parse(PruningConfig, "--dataset_name text --model_A gpt_smooth".split(), ""))
    assert (found["partition"], found["lr"], found["eps"]) == ("natural", 0.02, 0.01)


def test_padding_counts_neither_in_attention_nor_in_the_loss():
    model, tokens = network("transformer", 3), torch.randint(0, 256, (2, 7), generator=torch.Generator().manual_seed(0))
    padded = F.pad(tokens, (0, 5), value=256)
    torch.testing.assert_close(model(tokens), model(padded))
    task = Language(257, 1.0)
    outputs = torch.randn(1, 2, 5, 257, dtype=torch.float64, generator=torch.Generator().manual_seed(1))
    targets = torch.tensor([[[1, 2, 3, 4, 5], [6, 7, NOTHING, NOTHING, NOTHING]]], dtype=torch.int32)
    losses = task.losses(outputs, targets)[0]
    assert losses[1].item() == pytest.approx(F.cross_entropy(outputs[0, 1, :2], targets[0, 1, :2].long()).item())
    of_all = F.cross_entropy(outputs[0].flatten(0, 1), targets[0].flatten().long(), ignore_index=NOTHING).item()
    found = task.of_sums(task.sums(outputs, targets), 2)
    assert found["perplexity"].item() == pytest.approx(math.exp(of_all))
    assert found["bits_a_byte"].item() == pytest.approx(of_all / math.log(2))
    assert task.score(task.kept(outputs, targets)[0].numpy(), np.zeros(2)) == pytest.approx(of_all / math.log(2))


@pytest.mark.parametrize("model", ["transformer", "gpt"])
def test_a_run_is_a_plain_loop(tmp_path, model):
    """One worker with SGD against PyTorch's own optimizer."""
    data = (books if model == "gpt" else folders)(tmp_path / "data")
    config = PruningConfig(
        dataset_name="text", dataset_path=str(data), model=model, num_workers=1, partition="iid", lr=0.1,
        dtype="float64", batch_size=8, max_rounds=4, quiet=True, **SMALL,
    )  # fmt: skip
    job = build(config)
    fleet = job.make_fleet()
    sizes = {"vocabulary": 257, "layers": 1, "heads": 2, "width": 16}
    plain = load_model(model, job.dataset.task.num_outputs, job.samples.shape, seed=0, sizes=sizes).double()
    plain.load_state_dict(fleet.layout.state_dict(fleet.rows_RD[0]), strict=False)
    optimizer = torch.optim.SGD(plain.parameters(), 0.1, momentum=0.9, weight_decay=5e-4)
    for t in range(4):
        ids = job.batches.ids(torch.tensor([t]))[0]
        outputs, targets = plain(job.dataset.inputs_n[ids].long()), job.dataset.targets_n[ids].long()
        if model == "gpt":
            losses = [F.cross_entropy(o, y, ignore_index=NOTHING) for o, y in zip(outputs, targets, strict=True)]
            loss = torch.stack(losses).mean()
        else:
            loss = F.cross_entropy(outputs, targets)
        optimizer.zero_grad()
        loss.backward()
        optimizer.step()
        assert fleet.step(torch.tensor([t]), 0.1)[0].item() == pytest.approx(loss.item(), rel=1e-5)
    trained = fleet.layout.state_dict(fleet.rows_RD[0])
    for name, parameter in plain.named_parameters():
        torch.testing.assert_close(trained[name], parameter.data, rtol=1e-8, atol=1e-10)


# ---- runs --------------------------------------------------------------------------------------------------------


class Kill(Observer):
    """Ends the training after its second round."""

    def round(self, event):
        if event.done == 2:
            raise KeyboardInterrupt


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:scores of 'if' may be unreliable")
@pytest.mark.filterwarnings("ignore:the model always gives the same prediction")
@pytest.mark.filterwarnings("ignore:only .* validation samples")
@pytest.mark.parametrize("model", ["transformer", "gpt", "gpt_smooth"])
@pytest.mark.filterwarnings("ignore:--lr 0.1 is large for gpt_smooth")
def test_texts_go_all_the_way(tmp_path, model):
    """Train, kill, resume and replay to the same bits, and score by the methods that there are."""
    data = (folders if model == "transformer" else books)(tmp_path / "data")
    settings = {
        "dataset_name": "text", "dataset_path": str(data), "model": model, "num_workers": 2, "partition": "iid",
        "lr": 0.1, "batch_size": 4, "max_rounds": 3, "checkpoint_every": 1, "plots": False, "quiet": True,
        "results_dir": str(tmp_path), **SMALL,
    }  # fmt: skip
    whole = PruningConfig(run_name="whole", **settings)
    train(build(whole), tmp_path / "whole" / "stage1")
    with pytest.raises(KeyboardInterrupt):
        train(build(PruningConfig(run_name="killed", **settings)), tmp_path / "killed" / "stage1", observers=[Kill()])
    train(build(PruningConfig(run_name="killed", **settings)), tmp_path / "killed" / "stage1")
    replay = ["--config", str(tmp_path / "whole" / "stage1" / "config.json"), "--results_dir", str(tmp_path)]
    assert main.main([*replay, "--run_name", "again", "--quiet", "--no-plots"]) == 0
    files = [tmp_path / name / "stage1" / "model.safetensors" for name in ("whole", "killed", "again")]
    assert files[0].read_bytes() == files[1].read_bytes() == files[2].read_bytes()

    stage1 = open_stage1(whole)
    for method in ("cascade", "dice", "delete", "if")[: 4 if model == "transformer" else 3]:
        scores_n = stage1.scores(method)[0][stage1.job.train_ids]
        assert scores_n.isfinite().all() and scores_n.std() > 0, method


@pytest.mark.slow
def test_a_language_model_writes_without_its_data(tmp_path, capsys):
    data, folder = books(tmp_path / "data"), str(tmp_path / "r")
    flags = ["--dataset_name", "text", "--dataset_path", str(data), "--model", "gpt", "--layers", "1", "--width", "32",
             "--context", "16", "--lr", "0.01", "--epochs", "30", "--results_dir", folder]  # fmt: skip
    assert main.main([*flags, "--run_name", "lm", "--quiet", "--batch_size", "4"]) == 0
    summary = load(Path(folder, "lm/stage1/summary.json"))
    assert summary["test_bits_a_byte"] < 2 and load(Path(folder, "lm/stage1/config.json"))["owners"][0] == "one"
    assert summary["test_perplexity"] == pytest.approx(2 ** summary["test_bits_a_byte"], rel=0.02)
    assert (Path(folder) / "lm" / "report.html").is_file()
    shutil.rmtree(data)
    capsys.readouterr()
    model, said = str(Path(folder, "lm")), []
    for further in (["--temperature", "0"], ["--seed", "1"], ["--seed", "1"], ["--seed", "2"]):
        assert predict.main([model, "--prompt", "xyzx", "--length", "20", *further]) == 0
        said.append(capsys.readouterr().out)
    assert said[0].startswith("xyzxyz xyz") and said[1] == said[2] != said[3]
    assert "--prompt" in refused(capsys, predict.main([model, "a.txt"]))


@pytest.mark.slow
def test_a_classifier_takes_lines_and_files(tmp_path, capsys, monkeypatch):
    data = folders(tmp_path / "data")
    flags = ["--dataset_name", "text", "--dataset_path", str(data), "--layers", "1", "--width", "32", "--lr", "0.01",
             "--num_workers", "2", "--no-dirichlet", "--results_dir", str(tmp_path)]  # fmt: skip
    assert main.main([*flags, "--run_name", "c", "--quiet", "--no-plots", "--epochs", "15", "--batch_size", "8"]) == 0
    assert load(tmp_path / "c/stage1/summary.json")["test_accuracy"] > 0.9
    capsys.readouterr()
    monkeypatch.setattr(sys, "stdin", io.StringIO("lorem xxx\n\nipsum yyy\n"))
    assert predict.main([str(tmp_path / "c")]) == 0
    lines = capsys.readouterr().out.splitlines()
    assert [line.split("\t")[:2] for line in lines] == [["lorem xxx", "a"], ["ipsum yyy", "b"]]
    for errors in ("strict", "surrogateescape"):  # as Python reads a pipe, by its locale
        monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(b"l\xf6rem"), encoding="utf-8", errors=errors))
        assert "convert them to UTF-8" in refused(capsys, predict.main([str(tmp_path / "c")]))
    file = str(data / "b" / "03.txt")
    assert predict.main([str(tmp_path / "c"), file, "--top", "2"]) == 0
    assert capsys.readouterr().out.startswith(f"{file}\tb\t")
    (tmp_path / "new.csv").write_text("New texts,\nid,text\n7,lorem xxx\n8,\n9,ipsum yyy\n")
    (tmp_path / "odd.csv").write_text("id,words\n7,lorem xxx\n")
    assert predict.main([str(tmp_path / "c"), *(str(tmp_path / name) for name in ("odd.csv", "new.csv"))]) == 2
    said = capsys.readouterr()
    lines = [line.split("\t")[:2] for line in said.out.splitlines()]
    assert lines == [[f"{tmp_path / 'new.csv'}, line 3", "a"], [f"{tmp_path / 'new.csv'}, line 5", "b"]]
    assert "odd.csv has no column 'text'" in said.err


def test_own_networks_get_tokens(tmp_path, monkeypatch):
    def bag(outputs, shape, vocabulary, width=8):
        return nn.Sequential(nn.EmbeddingBag(vocabulary, width), nn.Linear(width, outputs))

    def bigram(outputs, shape, vocabulary):
        return nn.Sequential(nn.Embedding(vocabulary, 8), nn.Linear(8, outputs))

    bag.takes = bigram.takes = "texts"
    bigram.learns = "language"
    for network, parameters, data in ((bag, 257 * 12 + 26, folders), (bigram, 257 * 17, books)):
        monkeypatch.setitem(NETWORKS, "mine", network)
        config = PruningConfig(dataset_name="text", dataset_path=str(data(tmp_path / network.__name__)), model="mine",
                               context=24, width=12, num_workers=2, partition="iid", quiet=True)  # fmt: skip
        assert build(config).engine.layout.num_parameters == parameters


def test_own_language_models_have_the_defaults_of_gpt(tmp_path):
    code = "def build(outputs, shape, vocabulary): ...\n"
    (tmp_path / "mine.py").write_text(f'{code}build.takes, build.learns = "texts", "language"\n')
    (tmp_path / "other.py").write_text(f'{code}build.takes = "texts"\n')

    def partition(model, *words):
        return parse(PruningConfig, ["--dataset_name", "text", "--model", model, *words], "", varied=True).partition

    mine = f"{tmp_path / 'mine.py'}:build"
    assert partition("gpt") == partition(mine) == "natural"
    assert partition(f"{tmp_path / 'other.py'}:build") is partition("transformer") is None
    assert partition(mine, "--num_workers", "3") is None


def test_a_program_brings_its_own_tokens(monkeypatch):
    tokens = np.random.default_rng(0).integers(0, 9, (80, 7))

    def reader(path, options):
        follow = np.concatenate([tokens[:, 1:], np.full((80, 1), NOTHING)], 1)
        return Arrays(tokens[:60], follow[:60], tokens[60:], follow[60:], Language(10, 1.0), vocabulary=10)

    monkeypatch.setitem(DATASETS, "mine", reader)
    config = PruningConfig(dataset_name="mine", model="gpt", layers=1, width=8, num_workers=2, partition="iid",
                           quiet=True)  # fmt: skip
    samples = build(config).samples
    assert samples.plain(torch.tensor([0]))[0].tolist() == tokens[:1].tolist()


@pytest.mark.slow
@pytest.mark.ci_every(2)
@pytest.mark.parametrize("model", ["transformer", "gpt"])
def test_scored_texts_are_shown_as_text(tmp_path, capsys, model):
    """In tables, in explanations and, escaped, in the report."""
    data = (books if model == "gpt" else folders)(tmp_path / "data")
    for file in data.rglob("*.txt"):
        text = file.read_text().replace(" ", " <b>$x_1$ ") if model == "gpt" else file.read_text()  # in every piece
        file.write_text(f"<b>$x_1$ {text}")
    flags = ["--dataset_name", "text", "--dataset_path", str(data), "--model", model, "--layers", "1", "--width", "16",
             "--context", "24", "--num_workers", "2", "--partition", "iid", "--optimizer", "sgd", "--lr", "0.1",
             "--epochs", "2", "--results_dir", str(tmp_path), "--run_name", "s", "--quiet", "--no-control"]  # fmt: skip
    assert main_pruned.main([*flags, "--pruning_algorithm", "cascade", "--explain", "0"]) == 0
    [query] = load(tmp_path / "s/explain.json")["queries"]
    assert query["text"] and all(one["text"] for one in [*query["harmed"], *query["helped"]])
    assert ', label ' in capsys.readouterr().out
    samples.main([str(tmp_path / "s"), "--all"])
    assert "<b>$x_1$ " in capsys.readouterr().out
    page = (tmp_path / "s" / "report.html").read_text(encoding="utf-8")
    assert "&lt;b&gt;$x_1$" in page and "<b>$x_1$" not in page


def test_what_does_not_fit_is_a_line(tmp_path, capsys):
    data = folders(tmp_path / "data")
    here = ["--dataset_name", "text", "--dataset_path", str(data), "--results_dir", str(tmp_path), "--num_workers", "1"]
    for flags, words in (
        (["--model", "cnn"], "does not accept texts: use transformer"),
        (["--heads", "3"], "a multiple of --heads 3"),
        (["--tokenizer", "no.json"], "or the path"),
        (["--partition", "natural"], "an owner for each sample"),
        (["--image_size", "8"], "--image_size applies only to images"),
        (["--augment", "noise"], "does not fit texts. Choose from: none"),
    ):
        assert words in refused(capsys, main.main([*here, *flags]))
    assert "needs texts" in refused(capsys, main.main(["--model", "gpt", "--results_dir", str(tmp_path)]))


@pytest.mark.filterwarnings("ignore:only .* validation samples")
@pytest.mark.slow
def test_whose_text_taught_a_sentence(tmp_path, capsys):
    data = books(tmp_path / "data")
    settings = {
        "dataset_name": "text", "dataset_path": str(data), "model": "gpt", "partition": "natural", "max_rounds": 40,
        "lr": 0.01, "batch_size": 4, "plots": False, "quiet": True, "results_dir": str(tmp_path), **SMALL,
        "context": 16,
    }  # fmt: skip
    stage1 = open_stage1(PruningConfig(run_name="run", **settings))
    sentences = [tmp_path / name for name in ("one.txt", "empty.txt", "long.txt")]
    for file, words in zip(sentences, ("xyz xyz xyz xyz xyz\n", "\n", "xyz " * 999), strict=True):
        file.write_text(words)
    record = explain(stage1, [str(sentences[0])])
    assert [one["query"] for one in record["queries"]] == [f"{sentences[0]}, part {i} of 2" for i in (1, 2)]
    assert len(record["queries"][1]["predicted"]) <= 3  # where the sentence ends
    assert [one["text"] for one in record["queries"]] == ["xyz xyz xyz xyz", "xyz"]
    model, bytes_T = open_model(tmp_path / "run"), torch.tensor(list(b"xyz xyz xyz xyz xyz"))
    logits_TV = model.network(torch.cat([torch.tensor([256]), bytes_T[:15]])[None])[0]
    expected = torch.nn.functional.cross_entropy(logits_TV, bytes_T[:16])
    assert record["queries"][0]["loss"] == pytest.approx(expected.item(), rel=1e-4)
    assert {one["label"] for one in record["queries"][0]["helped"]} <= set(record["owners"])
    said = describe_explanations(record)
    assert "by worker: " in said and f"({record['owners'][0]})" in said
    for file, why in ((sentences[1], "empty"), (sentences[2], "less text")):
        with pytest.raises(UsageError, match=why):
            explain(stage1, [str(file)])


@pytest.mark.filterwarnings("ignore:only .* validation samples")
@pytest.mark.slow
def test_a_run_with_the_defaults_of_its_data_is_known_again(tmp_path, capsys):
    """Its 10 epochs are a whole number, and those of a flag are not: one digest took them for two runs."""
    small = "--dataset_name text --model gpt --layers 1 --width 16 --context 24 --max_rounds 3 --quiet --no-plots"
    flags = [*small.split(), "--dataset_path", str(books(tmp_path / "data")), "--results_dir", str(tmp_path)]
    assert main.main([*flags, "--run_name", "a"]) == 0
    stage1 = str(tmp_path / "a" / "stage1")
    assert main_pruned.main(["--stage1_dir", stage1, "--explain", "0", "--quiet"]) == 0
    assert main_pruned.main([*flags, "--run_name", "a", "--epochs", "10", "--explain", "0"]) == 0
    assert main.main([*flags, "--run_name", "a", "--epochs", "10", "--resume"]) == 0
    assert main.main([*flags, "--run_name", "b", "--epochs", "10"]) == 0
    assert main.main([*flags, "--run_name", "b", "--resume"]) == 0
    job = open_stage1(parse(PruningConfig, ["--stage1_dir", stage1], "")).job
    recipe = Recipe.of("retrainings", job, {"rounds": 1, "target": "nodes", "removed": [[]]})
    assert parse_recipe(json.dumps(recipe.to_json()), "it").job().identity == job.identity

"""Text classifiers and language models by ``--model hf:NAME``, and LoRA. The networks are small ones in folders."""

import json

import numpy as np
import pytest
import torch

import decentralized as dl
from decentralized import main
from decentralized.extras.hub.hub_settings import read_text_ends
from decentralized.extras.hub.lora import add_lora
from decentralized.networks import load_model
from tests.command import refused

pytestmark = pytest.mark.usefixtures("peft")

WORDS = "the film was good bad fine dull a story plot and".split()
SIZES = dict(hidden_size=16, num_hidden_layers=2, num_attention_heads=2, intermediate_size=32)


@pytest.fixture(scope="module")
def encoder(tmp_path_factory, transformers, tokenizers):
    """Return the folder of a BERT that knows a dozen words."""
    folder = tmp_path_factory.mktemp("encoder")
    vocabulary = {word: i for i, word in enumerate(["[PAD]", "[UNK]", "[CLS]", "[SEP]", *WORDS])}
    rules = tokenizers.Tokenizer(tokenizers.models.WordLevel(vocabulary, unk_token="[UNK]"))
    rules.pre_tokenizer = tokenizers.pre_tokenizers.Whitespace()
    rules.post_processor = tokenizers.processors.BertProcessing(("[SEP]", 3), ("[CLS]", 2))
    rules.save(str(folder / "tokenizer.json"))
    torch.manual_seed(0)
    config = transformers.BertConfig(vocab_size=len(vocabulary), max_position_embeddings=32, **SIZES)
    transformers.BertForMaskedLM(config).save_pretrained(folder)
    return folder


@pytest.fixture(scope="module")
def decoder(tmp_path_factory, transformers, tokenizers):
    """Return the folder of a small GPT-2 over bytes."""
    folder = tmp_path_factory.mktemp("decoder")
    rules = tokenizers.Tokenizer(tokenizers.models.BPE())
    rules.pre_tokenizer = tokenizers.pre_tokenizers.ByteLevel(add_prefix_space=False)
    rules.decoder = tokenizers.decoders.ByteLevel()
    alphabet = sorted(tokenizers.pre_tokenizers.ByteLevel.alphabet())
    special = ["<|endoftext|>"]
    trainer = tokenizers.trainers.BpeTrainer(vocab_size=257, initial_alphabet=alphabet, special_tokens=special)
    rules.train_from_iterator(["the film"], trainer)
    rules.save(str(folder / "tokenizer.json"))
    torch.manual_seed(0)
    config = transformers.GPT2Config(vocab_size=257, n_positions=64, n_embd=16, n_layer=2, n_head=2, eos_token_id=0)
    transformers.GPT2LMHeadModel(config).save_pretrained(folder)
    return folder


@pytest.fixture
def reviews(tmp_path):
    draw = np.random.default_rng(0)
    lines = ["text,label"]
    for number in range(120):  # it keeps the texts from being copies
        label = int(draw.integers(2))
        word = draw.choice(["bad", "dull"] if label else ["good", "fine"])
        subject = draw.choice(["film", "plot", "story"])
        lines.append(f"the {subject} was {word} {number},{'poor' if label else 'great'}")
    (tmp_path / "data").mkdir()
    (tmp_path / "data" / "reviews.csv").write_text("\n".join(lines))
    return tmp_path / "data"


@pytest.mark.slow
def test_a_classifier_gives_what_transformers_gives(encoder):
    """However many tokens fill up a text."""
    assert read_text_ends(str(encoder)) == ([2], [3])
    sizes = {"vocabulary": 16, "library_head": "texts"}
    network = load_model(f"hf:{encoder}", 2, (6,), pretrained=True, seed=0, sizes=sizes).eval()
    texts = [[4, 5, 6], [4, 8, 6, 7, 9, 5], []]
    tokens_BT = torch.full((3, 6), 15)
    for row_T, text in zip(tokens_BT, texts, strict=True):
        row_T[: len(text)] = torch.tensor(text)
    with torch.no_grad():
        found_BC = network(tokens_BT)
        for found_C, text in zip(found_BC, texts, strict=True):
            expected_1C = network.network(torch.tensor([[2, *text, 3]])).logits
            torch.testing.assert_close(found_C, expected_1C[0], rtol=1e-4, atol=1e-6)


@pytest.mark.slow
def test_texts_are_classified_with_the_tokenizer_of_the_network(encoder, reviews, tmp_path):
    words = ["--model", f"hf:{encoder}", "--dataset_path", str(reviews), "--num_workers", "2", "--partition", "iid"]
    words += ["--context", "8", "--results_dir", str(tmp_path), "--run_name", "a", "--quiet", "--no-plots"]
    assert main.main([*words, "--epochs", "15", "--lr", "0.005", "--eps", "1e-8"]) == 0
    run = dl.open(tmp_path / "a")
    assert run.config["trainable"] == "lora" and run.config["tokenizer"] == f"hf:{encoder}"
    assert run.summary["test_accuracy"] > 0.9
    assert run.workers[0].model(torch.full((2, 8), 4)).shape == (2, 2)


@pytest.mark.slow
def test_a_language_model_begins_as_published_and_learns(decoder, tmp_path, transformers):
    (tmp_path / "texts").mkdir()
    for k in range(2):
        (tmp_path / "texts" / f"{k}.txt").write_text("the film was good and the plot was bad. " * 40)
    words = ["--model", f"hf:{decoder}", "--dataset_path", str(tmp_path / "texts"), "--context", "32", "--quiet"]
    words += ["--results_dir", str(tmp_path), "--run_name", "a", "--no-plots", "--lr", "0.02", "--epochs", "10"]
    assert main.main(words) == 0
    lines = [json.loads(line) for line in (tmp_path / "a" / "stage1" / "metrics.jsonl").read_text().splitlines()]
    losses = [line["val_loss"] for line in lines if "val_loss" in line]
    assert losses[-1] < losses[0] - 0.1
    published = transformers.GPT2LMHeadModel.from_pretrained(decoder).eval()
    network = load_model(f"hf:{decoder}", 258, (8,), pretrained=True, seed=0, sizes={"vocabulary": 258}).eval()
    tokens_BT = torch.arange(16).view(2, 8)
    with torch.no_grad():
        found_BTV, expected_BTV = network(tokens_BT), published(tokens_BT).logits
    torch.testing.assert_close(found_BTV[..., 1:257], expected_BTV[..., 1:])
    torch.testing.assert_close(found_BTV[..., 257], expected_BTV[..., 0])  # the text ends


@pytest.mark.slow
def test_lora_begins_as_the_network_and_trains_matrices_of_a_low_rank():
    plain = load_model("transformer", 3, (8,), seed=0, sizes={"vocabulary": 20, "width": 16, "layers": 2})
    lora = load_model("transformer", 3, (8,), seed=0, sizes={"vocabulary": 20, "width": 16, "layers": 2})
    add_lora(lora, 2, seed=0)
    tokens_BT = torch.arange(16).view(2, 8)
    torch.testing.assert_close(lora.eval()(tokens_BT), plain.eval()(tokens_BT))
    trained = {name: p for name, p in lora.named_parameters() if p.requires_grad}
    assert {name for name in trained if "lora_" not in name} == {"head.weight", "head.bias"}
    assert all(min(p.shape) == 2 for name, p in trained.items() if "lora_" in name)


@pytest.mark.slow
def test_what_lora_cannot_do_is_one_line(tmp_path, capsys, encoder, reviews):
    words = ["--results_dir", str(tmp_path), "--no-plots", "--quiet", "--max_train", "50", "--num_workers", "2"]
    convolutions = [*words, "--model", "resnet18", "--trainable", "lora", "--no-pretrained"]
    assert "--trainable head" in refused(capsys, main.main(convolutions))
    with (reviews / "reviews.csv").open("a") as file:
        file.write(f"\n{'the film was good and ' * 10},great")
    texts = [*words, "--model", f"hf:{encoder}", "--dataset_path", str(reviews)]
    assert "--context" in refused(capsys, main.main([*texts, "--context", "40"]))
    assert "--tokenizer hf:" in refused(capsys, main.main([*texts, "--context", "8", "--tokenizer", "bytes"]))


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:the model always gives the same prediction")
@pytest.mark.filterwarnings("ignore:only .* validation samples")
def test_scores_go_through_lora(encoder, reviews, tmp_path):
    flags = dict(model=f"hf:{encoder}", context=8, workers=2, epochs=2, partition="iid", results_dir=tmp_path)
    run = dl.train(str(reviews), run_name="a", quiet=True, **flags)
    scores_n = run.scores("cascade")
    assert scores_n.notna().sum() == sum(len(worker.samples) for worker in run.workers) and scores_n.abs().max() > 0


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:the model always gives the same prediction")
def test_trained_matrices_are_trained_further(encoder, reviews, tmp_path):
    flags = dict(context=8, workers=2, partition="iid", results_dir=tmp_path, quiet=True, plots=False)
    run = dl.train(str(reviews), model=f"hf:{encoder}", epochs=10, lr=0.02, run_name="a", **flags)
    lora = [name for name, _ in run.model.named_parameters() if "lora_" in name]
    again = add_lora(run.model.network, 8)
    kept = dict(again.named_parameters())
    assert lora and all(torch.equal(kept[name.removeprefix("network.")], tensor)
                        for name, tensor in run.model.named_parameters() if name in lora)  # fmt: skip
    assert any(not tensor.requires_grad for tensor in run.model.parameters())


@pytest.mark.slow
@pytest.mark.parametrize("flags", [{"protocol": "ridge"}, {"trainable": "head", "epochs": 2}], ids=["ridge", "head"])
@pytest.mark.filterwarnings("ignore:only .* validation samples")
def test_texts_are_explained_under_a_frozen_network(encoder, reviews, tmp_path, monkeypatch, flags):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    flags = {**flags, "flip_labels": 0.1}  # so that the model is not certain
    run = dl.train(str(reviews), f"hf:{encoder}", context=8, workers=2, results_dir=tmp_path, quiet=True, **flags)
    (tmp_path / "new.txt").write_text("the plot was dull")
    for asked in ([3], tmp_path / "new.txt"):
        assert len(run.explain(asked)) == 10
        [query] = json.loads((run.folder / "explain.json").read_text())["queries"]
        assert query["text"].split()[:3:2] == ["the", "was"]
    assert query["text"] == "the plot was dull"

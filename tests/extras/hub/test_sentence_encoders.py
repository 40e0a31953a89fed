"""Sentence encoders give their publishers' embeddings, or say why not. The networks are tiny ones in folders."""

import json
import random
import shutil
import sys
import warnings
from unittest import mock

import pytest
import torch

import decentralized as dl
from decentralized import main
from decentralized.extras.hub import hub_files as hub
from decentralized.extras.hub.lora import add_lora
from decentralized.networks import features
from decentralized.utils.args import Config
from decentralized.utils.config.defaults import choose_defaults
from decentralized.utils.config.network_kinds import models_language
from decentralized.utils.errors import UsageError
from tests.command import refused
from tests.extras.hub import test_published_networks as published
from tests.extras.hub.test_published_networks import TEXT, TOKENS_BT, add_modules, load, run_alone, write_json

T5 = published.NETWORKS["t5"][1]
NETWORKS = {
    "qwen3": ("Qwen3ForCausalLM", TEXT | {"num_key_value_heads": 1, "head_dim": 8, "eos_token_id": 2}),
    "t5_encoder": ("T5EncoderModel", T5),
    "umt5_encoder": ("UMT5EncoderModel", T5),
}
COMMIT = "c" * 40


@pytest.fixture
def publish(tmp_path, monkeypatch):
    """Return a function that writes a sentence encoder into tmp_path, and returns its network."""
    monkeypatch.setattr(published, "NETWORKS", published.NETWORKS | NETWORKS)

    def write(name, pooling="mean"):
        network = published.publish(tmp_path, name)
        add_modules(tmp_path, {"pooling_mode": pooling})
        return network

    return write


@pytest.fixture
def words(tmp_path, tmp_path_factory):
    """Return the command line that trains the network in tmp_path on texts of 12 tokens."""
    folder = tmp_path_factory.mktemp("reviews")
    draw = random.Random(0)
    rows = [f"{' '.join(draw.choices(published.WORDS[4:], k=12))},{'ab'[k % 2]}" for k in range(40)]
    (folder / "reviews.csv").write_text("\n".join(["text,label", *rows]))
    flags = "--num_workers 2 --partition iid --epochs 1 --no-plots --no-compare_alone --run_name run".split()
    paths = ["--dataset_path", str(folder / "reviews.csv"), "--results_dir", str(tmp_path / "results")]
    return ["--model", f"hf:{tmp_path}", *paths, *flags]


def find_context(folder):
    return choose_defaults(Config, {"dataset_name": "text", "model": f"hf:{folder}"})["context"]


# ---- files that cannot be fetched -----------------------------------------------------------------------------------


@pytest.fixture
def cache(tmp_path, monkeypatch):
    """Return the folder of the network a/b in a cache of the hub that holds only its config.json."""
    constants = pytest.importorskip("huggingface_hub.constants")
    monkeypatch.setattr(constants, "HF_HUB_CACHE", str(tmp_path / "cache"))
    folder = tmp_path / "cache" / "models--a--b"
    (folder / "snapshots" / COMMIT).mkdir(parents=True)
    (folder / "snapshots" / COMMIT / "config.json").write_text("{}")
    (folder / "refs").mkdir()
    (folder / "refs" / "main").write_text(COMMIT)
    with hub.stay_offline():
        yield folder


@pytest.mark.parametrize("file", ["modules.json", "sentence_bert_config.json"])
def test_settings_that_the_cache_lacks_give_a_warning(cache, file):
    with pytest.warns(UserWarning, match=f"{file}.* cannot be fetched.*run 'hf download a/b'"):
        assert hub.read_settings("a/b", file) is None


@pytest.mark.filterwarnings("error::UserWarning")
@pytest.mark.parametrize("witness", ["earlier request", "list of files", "hub"])
def test_a_file_that_is_known_to_be_absent_gives_no_warning(cache, monkeypatch, witness):
    import huggingface_hub

    def answer_not_found(*_):
        raise huggingface_hub.errors.RemoteEntryNotFoundError("not found", response=mock.Mock())

    if witness == "earlier request":
        (cache / ".no_exist" / COMMIT).mkdir(parents=True)
        (cache / ".no_exist" / COMMIT / "modules.json").touch()
    elif witness == "list of files":
        files = {"config.json": {"size": 2, "blob_id": COMMIT}}
        write_json(cache / "trees" / f"{COMMIT}.json", {"format_version": 1, "files": files})
    else:
        monkeypatch.setattr(huggingface_hub, "hf_hub_download", answer_not_found)
    assert hub.read_settings("a/b", "modules.json") is None


@pytest.mark.slow
def test_a_run_says_that_it_lacks_the_pooling(tmp_path, publish, cache, words, capsys):
    publish("bert", "cls")
    for file in ("config.json", "model.safetensors", "tokenizer.json"):
        shutil.copy(tmp_path / file, cache / "snapshots" / COMMIT)
    assert main.main([*words, "--model", "hf:a/b", "--protocol", "ridge"]) == 0
    assert capsys.readouterr().err.count("warning: hf:a/b may be a sentence encoder") == 1


# ---- decoders and halves of networks --------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize("name", ["qwen3", "gpt2"])
def test_an_encoder_on_a_decoder_gives_the_state_of_its_last_token(tmp_path, publish, name):
    states = run_alone(publish(name, "lasttoken").base_model, "last_hidden_state")
    write_json(tmp_path / "tokenizer_config.json", {"padding_side": "left"})
    model = load(tmp_path)
    torch.testing.assert_close(features(model, TOKENS_BT), torch.stack([states_TF[-1] for states_TF in states]))
    assert not models_language(f"hf:{tmp_path}")
    published.check_rebuilt(model, 3, TOKENS_BT, tmp_path)


@pytest.mark.slow
def test_a_run_on_a_decoder_continues_as_a_classifier(tmp_path, publish, words):
    publish("qwen3", "lasttoken")
    assert main.main(words) == 0
    assert main.main([*words, "--resume", "--epochs", 2]) == 0
    weights = tmp_path / "results" / "run" / "stage1" / "model.safetensors"
    assert main.main([*words, "--weights", weights, "--run_name", "next"]) == 0
    for name in ("run", "next"):
        assert dl.open(tmp_path / "results" / name).record["task"]["kind"] == "classification"


@pytest.mark.slow
@pytest.mark.parametrize("flag", ["--protocol ridge", "--trainable head"])
def test_a_frozen_language_model_is_refused(tmp_path, publish, words, capsys, flag):
    publish("qwen3")
    (tmp_path / "modules.json").unlink()
    line = refused(capsys, main.main([*words, *flag.split()]))
    assert line.startswith(f"error: {flag} needs one label for each text")


@pytest.mark.slow
@pytest.mark.parametrize("name", ["t5_encoder", "umt5_encoder"])
def test_an_encoder_that_was_saved_without_its_decoder_embeds_texts(tmp_path, publish, name):
    states = run_alone(publish(name), "last_hidden_state")
    model = load(tmp_path)
    torch.testing.assert_close(features(model, TOKENS_BT), torch.stack([states_TF.mean(0) for states_TF in states]))
    published.check_rebuilt(model, 3, TOKENS_BT, tmp_path)


# ---- the stated length, and other settings --------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize(("name", "encoder_length", "tokenizer_length", "context"), [
    ("bert", 128, 512, 126), ("bert", None, 384, 382), ("bert", None, 600, 510), ("bert", None, 10**30, 256),
    ("qwen3", 32768, None, 512),
])  # fmt: skip
def test_the_stated_length_is_the_default(tmp_path, publish, name, encoder_length, tokenizer_length, context):
    publish(name)
    write_json(tmp_path / "sentence_bert_config.json", {"max_seq_length": encoder_length})
    write_json(tmp_path / "tokenizer_config.json", {"model_max_length": tokenizer_length})
    assert find_context(tmp_path) == context
    (tmp_path / "modules.json").unlink()
    assert find_context(tmp_path) == Config.context


@pytest.mark.slow
@pytest.mark.parametrize(("flags", "length", "is_warned"), [("", 6, False), ("--context 9", 9, True)])
def test_a_run_cuts_texts_as_the_publisher_does(tmp_path, publish, words, capsys, flags, length, is_warned):
    publish("bert")
    write_json(tmp_path / "sentence_bert_config.json", {"max_seq_length": 8})
    words += ["--trainable", "head"]
    assert main.main([*words, *flags.split()]) == 0
    assert main.main([*words, *flags.split(), "--resume", "--epochs", 2]) == 0
    output = capsys.readouterr().err
    assert ("differ from the publisher's: use --context 6" in output) == is_warned
    assert "keeps all of them" not in output
    assert tuple(dl.open(tmp_path / "results" / "run").model.input_shape) == (length,)


@pytest.mark.slow
@pytest.mark.parametrize(("file", "settings", "reason"), [
    ("config_sentence_transformers.json", {"prompts": {"q": "query: "}, "default_prompt_name": "q"}, "'query: '"),
    ("config_sentence_transformers.json", {"truncate_dim": 4}, "first 4 features"),
    ("sentence_bert_config.json", {"modality_config": {"text": {}, "message": {}}}, "chat template"),
    ("config.json", {"auto_map": {"AutoModel": "own.Model"}}, "code of its own"),
])  # fmt: skip
def test_settings_that_are_not_followed_are_named(tmp_path, publish, file, settings, reason):
    publish("bert")
    write_json(tmp_path / "sentence_bert_config.json", {})
    write_json(tmp_path / "config_sentence_transformers.json", {"prompts": {"q": "a"}, "default_prompt_name": None})
    with warnings.catch_warnings():
        warnings.simplefilter("error", UserWarning)
        load(tmp_path)
    write_json(tmp_path / file, json.loads((tmp_path / file).read_text()) | settings)
    with pytest.warns(UserWarning, match=f"embeddings differ from the publisher's.*{reason}"):
        load(tmp_path)


# ---- an outdated peft -----------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("code", "cause"), [
    ("from json import HybridCache", "cannot import name 'HybridCache'"),
    ("import its_dependency", "No module named 'its_dependency'"),
])  # fmt: skip
def test_a_peft_that_cannot_be_imported_is_refused_with_the_cause(tmp_path, monkeypatch, code, cause):
    (tmp_path / "peft.py").write_text(code)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.delitem(sys.modules, "peft", raising=False)
    with pytest.raises(UsageError, match=f"{cause}.*pip install --upgrade peft"):
        add_lora(torch.nn.Linear(2, 2), rank=1)

"""Published networks are used as they were trained, say what they are, and are built again from a description.

The networks are tiny ones in folders; transformers, timm, peft and the processors say what is right.
"""

import copy
import json
import shutil
import types

import numpy as np
import pytest
import safetensors.torch
import torch
from PIL import Image
from torch import nn

from decentralized.extras.hub.hub_settings import read_timm_processor
from decentralized.extras.hub.hugging_face import describe_network, load_network, rebuild_network
from decentralized.extras.hub.lora import add_lora
from decentralized.extras.prediction.text_output import written
from decentralized.extras.texts.ignored_padding import find_ignored_padding
from decentralized.extras.texts.tokens import Tokenizer, rules_of
from decentralized.networks import features, head, load_model
from decentralized.networks.trial_pass import check_network
from decentralized.utils.args import Config
from decentralized.utils.config.defaults import choose_defaults
from decentralized.utils.errors import UsageError
from tests import import_beside_torchvision

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("error:hf.*(no weights that fit|not resized)")]

WORDS = "<s> <pad> </s> <unk> the film was good bad fine dull a".split()
V = len(WORDS) + 1  # with the token around texts
SIZES = dict(hidden_size=16, num_hidden_layers=1, num_attention_heads=2, intermediate_size=16, initializer_range=0.3)
TEXT = dict(vocab_size=len(WORDS), pad_token_id=1, **SIZES)
GPT2 = dict(vocab_size=len(WORDS), n_embd=16, n_layer=1, n_head=2, bos_token_id=0, eos_token_id=2)
DISTIL = dict(vocab_size=len(WORDS), dim=16, n_layers=1, n_heads=2, hidden_dim=16, pad_token_id=1)
LABELS = {0: "pos", 1: "neg", 2: "mixed"}
TEXTS = [[4, 5, 6], [4, 8, 6, 7, 9, 5], [7]]
TOKENS_BT = torch.tensor([text + [V - 1] * (6 - len(text)) for text in TEXTS])
NETWORKS = {
    "bert": ("BertForMaskedLM", TEXT),
    "roberta": ("RobertaForMaskedLM", TEXT | {"max_position_embeddings": 12}),
    "mpnet": ("MPNetModel", TEXT | {"max_position_embeddings": 12}),
    "distilbert": ("DistilBertForMaskedLM", DISTIL),
    "t5": ("T5ForConditionalGeneration", dict(vocab_size=len(WORDS), d_model=16, d_ff=16, num_layers=1, num_heads=2)),
    "tuned": ("DistilBertForSequenceClassification", DISTIL | {"id2label": LABELS}),
    "tuned_gpt2": ("GPT2ForSequenceClassification", GPT2 | {"id2label": LABELS}),
    "gpt2": ("GPT2LMHeadModel", GPT2),
    "llama": ("LlamaForCausalLM", TEXT | {"vocab_size": 16, "bos_token_id": 0, "eos_token_id": [2, 3]}),
    "vit": ("ViTForImageClassification", SIZES | {"image_size": 16, "patch_size": 8, "id2label": LABELS}),
    "dinov2": ("Dinov2Model", SIZES | {"image_size": 16, "patch_size": 8}),
    "resnet": ("ResNetForImageClassification", dict(embedding_size=8, hidden_sizes=[8], depths=[1], id2label=LABELS)),
}
COLOURS = dict(image_mean=[0.5, 0.4, 0.2], image_std=[0.2, 0.3, 0.5])
PROCESSORS = {
    "vit": ("ViTImageProcessor", {"size": {"height": 16, "width": 16}}),
    "dinov2": ("BitImageProcessor", {"size": {"shortest_edge": 21}, "crop_size": {"height": 16, "width": 16}}),
    "resnet": ("ConvNextImageProcessor", {"size": {"shortest_edge": 16}, "crop_pct": 0.8, "resample": 3}),
}


def publish(folder, name, seed=0):
    """Write one of the NETWORKS with its tokenizer or processor, and return it."""
    transformers = import_beside_torchvision("transformers")
    tokenizers = pytest.importorskip("tokenizers")
    kind, options = getattr(transformers, NETWORKS[name][0]), NETWORKS[name][1]
    torch.manual_seed(seed)
    network = kind(kind.config_class(**options)).eval()
    network.save_pretrained(folder)
    if name in PROCESSORS:
        getattr(transformers, PROCESSORS[name][0])(**PROCESSORS[name][1], **COLOURS).save_pretrained(folder)
        return network
    rules = tokenizers.Tokenizer(tokenizers.models.WordLevel({word: k for k, word in enumerate(WORDS)}, "<unk>"))
    rules.pre_tokenizer = tokenizers.pre_tokenizers.Whitespace()
    rules.post_processor = tokenizers.processors.BertProcessing(("</s>", 2), ("<s>", 0))
    rules.save(str(folder / "tokenizer.json"))
    return network


def load(folder, outputs=3, shape=(6,), seed=0, library_head="", **options):
    """Return the pretrained network of a folder, for evaluation."""
    sizes = {"vocabulary": V, "library_head": library_head}
    return load_model(f"hf:{folder}", outputs, shape, True, seed, sizes, **options).eval()


def run_alone(network, name="logits"):
    """Return what a network of transformers gives for each of the TEXTS, without padding."""
    return [getattr(network(torch.tensor([[0, *text, 2]])), name)[0] for text in TEXTS]


def write_json(file, value):
    file.parent.mkdir(exist_ok=True)
    file.write_text(json.dumps(value))


def add_modules(folder, pooling, *kinds):
    """Make a sentence encoder of a folder. Return its dense layer."""
    modules = [{"path": f"{k}_{kind}", "type": f"sentence_transformers.models.{kind}"}
               for k, kind in enumerate(["Transformer", "Pooling", *kinds])]  # fmt: skip
    write_json(folder / "modules.json", modules)
    write_json(folder / "1_Pooling" / "config.json", pooling)
    sizes = {"in_features": 16, "out_features": 5, "bias": True}
    write_json(folder / "2_Dense" / "config.json", sizes | {"activation_function": "torch.nn.modules.activation.Tanh"})
    dense = nn.Linear(**sizes)
    state = {f"linear.{key}": tensor for key, tensor in dense.state_dict().items()}
    safetensors.torch.save_file(state, folder / "2_Dense" / "model.safetensors")
    return dense


# ---- descriptions and digests ---------------------------------------------------------------------------------------


def check_rebuilt(model, outputs, inputs_B, folder):
    """Check that the description of a network and its state give the same network, without its folder."""
    said = json.dumps(describe_network(model))
    assert str(folder) not in said and json.loads(said) == describe_network(add_lora(copy.deepcopy(model), 2, 0))
    shutil.rmtree(folder)
    again = rebuild_network(json.loads(said), outputs, inputs_B.shape[1:])
    assert repr(again) == repr(model) and describe_network(again) == json.loads(said)
    trained = [{name: p.requires_grad for name, p in one.named_parameters()} for one in (again, model)]
    assert trained[0] == trained[1]
    again.load_state_dict(model.state_dict())
    assert torch.equal(again.eval()(inputs_B), model(inputs_B))


@pytest.mark.parametrize(("name", "library_head"), [
    *((name, "") for name in NETWORKS if name != "resnet"),
    ("bert", "texts"), ("gpt2", "language"), ("llama", "language"), ("dinov2", "images"),
])  # fmt: skip
def test_a_network_is_built_again_from_its_description(tmp_path, name, library_head):
    publish(tmp_path, name)
    inputs_B = torch.randn(2, 1, 12, 10) if name in PROCESSORS else TOKENS_BT
    is_language = name in ("gpt2", "llama")
    model = load(tmp_path, V if is_language else 4, inputs_B.shape[1:], library_head=library_head)
    assert hasattr(model, "published") == (not library_head)
    for one in (copy.deepcopy(model), add_lora(copy.deepcopy(model), 2, 0)):
        check_network(name, one, inputs_B, (6, V) if is_language else (4,))
    check_rebuilt(model, 4, inputs_B, tmp_path)


@pytest.mark.parametrize("name", ["bert", "roberta", "mpnet", "t5", "tuned", "tuned_gpt2"])
def test_classifiers_of_texts_need_no_padding(tmp_path, name):
    publish(tmp_path, name)
    assert find_ignored_padding(load(tmp_path), 6) == V - 1


def test_other_modules_have_no_description():
    assert describe_network(nn.Linear(2, 2)) is None


def test_a_description_names_no_code(tmp_path):
    publish(tmp_path, "bert")
    said = describe_network(load(tmp_path))
    code = {"auto_map": {"AutoModel": "own.Model"}, "attn_implementation": "no/kernel"}
    assert describe_network(rebuild_network(said | {"config": said["config"] | code}, 3, (6,))) == said
    for wrong in ({"wrapper": "Popen"}, {"config": {"model_type": "own"}}, {"settings": {}}):
        with pytest.raises(UsageError, match="cannot build the stored network"):
            rebuild_network(said | wrong, 3, (6,))


@pytest.mark.parametrize(("name", "file", "change"), [
    ("bert", "config.json", {"hidden_act": "relu"}), ("dinov2", "preprocessor_config.json", {"image_std": [1, 1, 1]}),
    ("mpnet", "1_Pooling/config.json", {"pooling_mode": "cls"}),
])  # fmt: skip
def test_the_digest_follows_weights_and_settings_but_not_seeds_and_places(tmp_path, name, file, change):
    first, second, shape = tmp_path / "first", tmp_path / "second", (3, 16, 16) if name in PROCESSORS else (6,)
    publish(first, name)
    if name == "mpnet":
        add_modules(first, {"pooling_mode": "mean"})
    shutil.copytree(first, second)
    write_json(second / "config.json", json.loads((first / "config.json").read_text()) | {"transformers_version": "9"})
    published = load(first, shape=shape).published
    assert published["revision"] is None and load(second, 5, shape, seed=1).published == published
    write_json(second / file, json.loads((second / file).read_text()) | change)
    publish(first, name, seed=1)
    assert len({published["digest"], *(load(one, shape=shape).published["digest"] for one in (first, second))}) == 3


@pytest.mark.parametrize("outputs", [3, 2])
def test_a_tuned_classifier_keeps_its_head(tmp_path, outputs):
    network = publish(tmp_path, "tuned")
    model = load(tmp_path, outputs)
    names, weight_CF, bias_C = (model.published_head[key] for key in ("names", "weight", "bias"))
    assert names == ["pos", "neg", "mixed"] and model.has_new_head == (outputs != 3)
    assert head(model).out_features == outputs
    torch.testing.assert_close(features(model, TOKENS_BT) @ weight_CF.T + bias_C, torch.stack(run_alone(network)))


# ---- texts ----------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("name", ["bert", "roberta", "distilbert", "t5"])
def test_an_encoder_gives_the_mean_of_its_tokens_whatever_the_seed(tmp_path, name):
    network = publish(tmp_path, name)
    states = run_alone(network.encoder if name == "t5" else network.base_model, "last_hidden_state")
    first, second = load(tmp_path), load(tmp_path, seed=1)
    torch.testing.assert_close(features(first, TOKENS_BT), torch.stack([states_TF.mean(0) for states_TF in states]))
    differing = [key for key, value in first.state_dict().items() if not torch.equal(value, second.state_dict()[key])]
    assert differing == ["head.weight"] and first.has_new_head and not hasattr(first, "published_head")


@pytest.mark.parametrize(("said", "pool"), [
    ({"pooling_mode_cls_token": True, "pooling_mode_mean_tokens": False}, lambda x: x[0]),
    ({"pooling_mode_mean_tokens": True, "pooling_mode_max_tokens": True}, lambda x: torch.cat([x.amax(0), x.mean(0)])),
    ({"pooling_mode_mean_sqrt_len_tokens": True}, lambda x: x.sum(0) / len(x) ** 0.5),
    ({"pooling_mode": "lasttoken"}, lambda x: x[-1]),
    ({"pooling_mode": ["weightedmean"]}, lambda x: (w := torch.arange(1.0, len(x) + 1)) @ x / w.sum()),
])  # fmt: skip
def test_a_sentence_encoder_uses_its_configured_pooling(tmp_path, said, pool):
    states = run_alone(publish(tmp_path, "mpnet"), "last_hidden_state")
    add_modules(tmp_path, said)
    torch.testing.assert_close(features(load(tmp_path), TOKENS_BT), torch.stack([pool(one) for one in states]))


def test_a_sentence_encoder_has_its_further_modules(tmp_path):
    means_BF = torch.stack([one.mean(0) for one in run_alone(publish(tmp_path, "mpnet"), "last_hidden_state")])
    add_modules(tmp_path, {"pooling_mode": "mean"}, "LSTM")
    with pytest.raises(UsageError, match="has a module LSTM"):
        load(tmp_path)
    dense = add_modules(tmp_path, {"pooling_mode": "mean"}, "Dense", "Normalize")
    model = load(tmp_path)
    torch.testing.assert_close(features(model, TOKENS_BT), 5**0.5 * nn.functional.normalize(dense(means_BF).tanh()))
    check_rebuilt(model, 3, TOKENS_BT, tmp_path)


def test_a_sentence_encoder_may_ask_for_small_letters(tmp_path):
    publish(tmp_path, "mpnet")
    write_json(tmp_path / "sentence_bert_config.json", {"do_lower_case": True})
    assert Tokenizer(rules_of(f"hf:{tmp_path}")).encoded(["The film"])[0].tolist() == [4, 5]


def test_a_decoder_classifies_without_a_token_for_padding(tmp_path):
    network = publish(tmp_path, "tuned_gpt2")
    assert network.config.pad_token_id is None
    torch.testing.assert_close(load(tmp_path)(TOKENS_BT), torch.stack(run_alone(network)))


@pytest.mark.parametrize(("name", "ends"), [("gpt2", [2]), ("llama", [2, 3])])
def test_a_language_model_begins_and_ends_texts_with_its_own_tokens(tmp_path, name, ends):
    expected_TV = publish(tmp_path, name)(torch.tensor([[0, 4, 5]])).logits[0, :, : V - 1].softmax(-1)
    found_TV = load(tmp_path, V)(torch.tensor([[V - 1, 4, 5]]))[0].softmax(-1)
    expected_TV = torch.cat([expected_TV, expected_TV[:, ends].sum(1, keepdim=True)], 1)
    expected_TV[:, ends] = 0
    torch.testing.assert_close(found_TV, expected_TV, rtol=0, atol=1e-4)


@pytest.mark.parametrize("library_head", ["language", ""])
def test_the_likeliest_text_ends(tmp_path, library_head):
    network = publish(tmp_path, "gpt2").requires_grad_(False)
    network.transformer.ln_f.weight.zero_()
    network.transformer.ln_f.bias.fill_(1.0)
    network.lm_head.weight[2] = 1.0  # whatever came before, the text ends
    network.save_pretrained(tmp_path)
    reading = {"tokenizer": rules_of(f"hf:{tmp_path}")}
    loaded = load(tmp_path, V, library_head=library_head)
    model = types.SimpleNamespace(network=loaded, reading=reading, input_shape=(6,))
    assert written(model, "the film", 3, temperature=0) == "the film"


@pytest.mark.parametrize("library_head", ["texts", ""])
@pytest.mark.parametrize("name", ["roberta", "mpnet"])
def test_positions_that_begin_after_the_padding_are_counted(tmp_path, name, library_head):
    publish(tmp_path, name)
    assert load(tmp_path, shape=(8,), library_head=library_head)(torch.full((1, 8), 4)).shape == (1, 3)
    with pytest.raises(UsageError, match="at most 8 tokens of a text, not 9: use --context 8"):
        load(tmp_path, shape=(9,), library_head=library_head)


def test_an_adapter_is_merged_into_its_base(tmp_path, transformers, peft):
    base, folder = tmp_path / "base", tmp_path / "adapter"
    publish(base, "distilbert")
    network = transformers.AutoModelForSequenceClassification.from_pretrained(base, num_labels=3)
    lora = peft.LoraConfig(task_type="SEQ_CLS", r=2, target_modules=["q_lin", "lin1"], init_lora_weights=False)
    tuned = peft.get_peft_model(network, lora).eval()
    tuned.save_pretrained(folder)
    model = load(folder)
    torch.testing.assert_close(model(TOKENS_BT), torch.stack(run_alone(tuned)))
    assert not model.has_new_head and all(p.requires_grad for p in model.parameters())
    assert model.published == load(folder, seed=1).published and rules_of(f"hf:{folder}") == rules_of(f"hf:{base}")
    check_rebuilt(model, 3, TOKENS_BT, base)
    with pytest.raises(UsageError, match=f"is an adapter, whose network .* is missing: hf:{base}: there is no such"):
        load(folder)


def test_a_tokenizer_is_made_of_older_files(tmp_path):
    publish(tmp_path, "bert")
    (tmp_path / "tokenizer.json").unlink()
    with pytest.raises(UsageError, match="has no tokenizer.json"):
        rules_of(f"hf:{tmp_path}")
    (tmp_path / "vocab.txt").write_text("\n".join(["[CLS]", "[PAD]", "[SEP]", "[UNK]", *WORDS[4:]]))  # without [MASK]
    assert Tokenizer(rules_of(f"hf:{tmp_path}")).encoded(["The film was long"])[0].tolist() == [4, 5, 6, 3]
    model = load(tmp_path)
    assert (model.before, model.after) == ([0], [2])


def test_errors_of_the_library_are_passed_on(tmp_path):
    publish(tmp_path, "bert")
    (tmp_path / "model.safetensors").write_bytes(b"cut off")
    with pytest.raises(UsageError, match="cannot load hf:.*header"):
        load(tmp_path)
    write_json(tmp_path / "config.json", {"model_type": "unheard"})
    with pytest.raises(UsageError, match=f"cannot load hf:{tmp_path}: The checkpoint .* has model type `unheard`"):
        load(tmp_path)


def test_lora_counts_where_pytorch_would_fuse_a_layer():
    model = nn.Sequential(nn.TransformerEncoderLayer(8, 2, 8, batch_first=True), nn.Linear(8, 2))
    inputs_BTF = torch.randn(2, 3, 8)
    nn.init.normal_(add_lora(model, 2).eval()[0].linear1.lora_B["default"].weight)
    expected = model(inputs_BTF)
    with torch.no_grad():
        torch.testing.assert_close(copy.deepcopy(model)(inputs_BTF), expected)


# ---- images ---------------------------------------------------------------------------------------------------------


def draw_image(model, channels):
    """Return an image for Pillow, and the same as the network is given it."""
    pixels_HWC = np.random.default_rng(0).choice(np.uint8([0, 90, 255]), (12, 10, channels))  # sharp edges
    mean_C, std_C = map(torch.tensor, model.pixels)
    given_1CHW = ((torch.from_numpy(pixels_HWC) / 255 - mean_C) / std_C).permute(2, 0, 1)[None]
    return Image.fromarray(pixels_HWC.squeeze()).convert("RGB"), given_1CHW


@pytest.mark.parametrize("channels", [1, 3])
@pytest.mark.parametrize("name", PROCESSORS)
def test_images_are_prepared_as_by_their_processor(tmp_path, name, channels, transformers):
    publish(tmp_path, name)
    model = load(tmp_path, shape=(channels, 12, 10))
    image, given_1CHW = draw_image(model, channels)
    expected = transformers.AutoImageProcessor.from_pretrained(tmp_path)(image, return_tensors="pt").pixel_values
    torch.testing.assert_close(model.processor.prepare_images(given_1CHW), expected, rtol=0, atol=0.025)  # of 8 bits
    assert hasattr(model, "published_head") == (name != "dinov2") == (not model.has_new_head)


def test_images_that_are_normalized_otherwise_are_not_cut_off(tmp_path):
    publish(tmp_path, "dinov2")
    prepared = load(tmp_path, shape=(3, 12, 10)).processor.prepare_images(torch.full((1, 3, 12, 10), 9.0))
    torch.testing.assert_close(prepared, torch.full((1, 3, 16, 16), 9.0))


@pytest.fixture
def of_timm(tmp_path, monkeypatch):
    """Return a tiny network of timm, whose published weights are those in the folder of the test."""
    timm = import_beside_torchvision("timm")
    network = timm.create_model("test_vit.r160_in1k").eval()
    timm.models.save_for_hf(network, tmp_path, safe_serialization=True)
    create, weights = timm.create_model, {"file": str(tmp_path / "model.safetensors")}
    monkeypatch.setattr(timm, "create_model", lambda *a, **k: create(*a, **k, pretrained_cfg_overlay=weights))
    return network, timm.data.create_transform(**timm.data.resolve_data_config(network.pretrained_cfg))


@pytest.mark.parametrize("channels", [1, 3])
def test_a_frozen_network_of_timm_sees_images_as_its_weights_did(of_timm, channels):
    (network, transform), asked = of_timm, ("timm:test_vit.r160_in1k", 4, (channels, 12, 10))
    model = load_model(*asked, True, 0, {"is_frozen": True}).eval()
    image, given_1CHW = draw_image(model, channels)
    expected_1F = network.forward_head(network.forward_features(transform(image)[None]), pre_logits=True)
    torch.testing.assert_close(features(model, given_1CHW), expected_1F, rtol=0, atol=0.01)
    assert model.published == load_model(*asked, True, 1, {"is_frozen": True}).published
    again = load_model(*asked, sizes={"is_frozen": True}).eval()
    again.load_state_dict(model.state_dict())
    assert torch.equal(copy.deepcopy(again)(given_1CHW), model(given_1CHW))


def test_networks_of_timm_load_by_their_names_on_the_hub(of_timm, tmp_path):
    network, transform = of_timm
    model = load(tmp_path, 4, (1, 12, 10))
    image, given_1CHW = draw_image(model, 1)
    found_1C = features(model, given_1CHW) @ model.published_head["weight"].T + model.published_head["bias"]
    torch.testing.assert_close(found_1C, network(transform(image)[None]), rtol=0, atol=0.01)
    check_rebuilt(model, 4, given_1CHW, tmp_path)


@pytest.mark.parametrize(("flags", "is_pretrained"), [
    ({"protocol": "ridge"}, True), ({"trainable": "head"}, True), ({"trainable": "lora"}, True), ({}, False),
    ({"trainable": "head", "weights": "own.pt"}, False),
])  # fmt: skip
def test_a_frozen_network_of_timm_is_pretrained(flags, is_pretrained):
    assert choose_defaults(Config, {"model": "timm:resnet18", **flags}).get("pretrained", False) == is_pretrained


# ---- unusual and broken folders -------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "kind, settings",
    [
        ("MobileViTImageProcessor", {"size": {"shortest_edge": 36}, "crop_size": {"height": 32, "width": 32}}),
        ("EfficientNetImageProcessor", {"size": {"height": 16, "width": 16}, "resample": 3}),
        ("LevitImageProcessor", {"size": {"shortest_edge": 28}, "crop_size": {"height": 28, "width": 28}}),
        ("ViTImageProcessor", {"size": {"height": 16, "width": 16}, "do_rescale": False}),
    ],
)
def test_processors_with_steps_of_their_own_are_followed(tmp_path, kind, settings, transformers):
    publish(tmp_path, "resnet")
    (processor := getattr(transformers, kind)(**settings)).save_pretrained(tmp_path)
    model = load(tmp_path, shape=(3, 12, 12))
    ramp_HW = torch.arange(144).view(12, 12)
    image_CHW = torch.stack([ramp_HW, 255 - ramp_HW.T, ramp_HW // 2]).byte()
    mean_C11, std_C11 = (torch.tensor(values)[:, None, None] for values in model.pixels)
    found = model.processor.prepare_images(((image_CHW / 255 - mean_C11) / std_C11)[None])
    expected = processor(Image.fromarray(image_CHW.permute(1, 2, 0).numpy()), return_tensors="pt").pixel_values
    assert (found - expected).abs().max() * std_C11.max() < 2 / 255


def test_weights_that_a_folder_lacks_are_named(tmp_path):
    publish(tmp_path, "bert")
    state = safetensors.torch.load_file(tmp_path / "model.safetensors")
    kept = {name: tensor.clone() for name, tensor in state.items() if "intermediate" not in name}
    safetensors.torch.save_file(kept, tmp_path / "model.safetensors", {"format": "pt"})
    with pytest.warns(UserWarning, match="no weights that fit encoder.layer.0.intermediate.dense.weight and 1 more"):
        load(tmp_path)


@pytest.mark.parametrize(
    "file, content", [("tokenizer.json", b"\xff"), ("modules.json", b'{"a": 1}'), ("adapter_config.json", b"[1]")]
)
def test_a_broken_file_is_one_line(tmp_path, file, content):
    publish(tmp_path, "bert")
    (tmp_path / file).write_bytes(content)
    with pytest.raises(UsageError, match="cannot load hf:"):
        load(tmp_path)


def test_a_network_with_two_heads_gets_both_anew(tmp_path, transformers):
    publish(tmp_path, "vit")
    config = transformers.DeiTConfig(**NETWORKS["vit"][1])
    transformers.DeiTForImageClassificationWithTeacher(config).save_pretrained(tmp_path)
    assert load(tmp_path, outputs=2, shape=(3, 16, 16))(torch.zeros(1, 3, 16, 16)).shape == (1, 2)


# ---- settings that few networks have ---------------------------------------------------------------------------------


@pytest.mark.parametrize(("file", "setting"), [
    ("2_Dense", {"use_residual": True}), ("2_Dense", {"module_input_name": "token_embeddings"}),
    ("3_Normalize", {"module_output_name": "other"}),
])  # fmt: skip
def test_a_module_that_would_be_used_otherwise_is_refused(tmp_path, file, setting):
    publish(tmp_path, "mpnet")
    add_modules(tmp_path, {"pooling_mode": "mean"}, "Dense", "Normalize")
    sizes = {"in_features": 16, "out_features": 5, "module_input_name": "sentence_embedding"}
    write_json(tmp_path / file / "config.json", sizes | setting)
    build = load_network(str(tmp_path))
    with pytest.raises(UsageError, match=f"with {next(iter(setting))}, which is not supported"):
        build(3, (6,), V, True)


def test_an_adapter_reads_small_letters_where_its_base_does(tmp_path):
    publish(tmp_path / "base", "mpnet")
    write_json(tmp_path / "base" / "sentence_bert_config.json", {"do_lower_case": True})
    write_json(tmp_path / "adapter" / "adapter_config.json", {"base_model_name_or_path": str(tmp_path / "base")})
    assert Tokenizer(rules_of(f"hf:{tmp_path / 'adapter'}")).encoded(["The film"])[0].tolist() == [4, 5]


@pytest.mark.parametrize(("H", "W", "share"), [(60, 90, 1.0), (91, 40, 0.875), (50, 47, 0.8), (30, 30, 1.0)])
def test_weights_of_timm_may_ask_for_a_border(H, W, share):
    timm = import_beside_torchvision("timm")
    mean, std = COLOURS.values()
    settings = dict(input_size=(3, 64, 64), interpolation="bicubic", crop_pct=share, crop_mode="border")
    settings |= dict(mean=mean, std=std)
    down_HW, across_HW = torch.meshgrid(torch.linspace(0, 1, H), torch.linspace(0, 1, W), indexing="ij")
    pixels_3HW = (255 * torch.stack([down_HW, across_HW, 1 - down_HW])).round().byte()
    expected = timm.data.create_transform(**settings)(Image.fromarray(pixels_3HW.permute(1, 2, 0).numpy()))
    scaled_3HW = (pixels_3HW / 255 - torch.tensor(mean)[:, None, None]) / torch.tensor(std)[:, None, None]
    prepared = read_timm_processor(settings, (3, H, W)).prepare_images(scaled_3HW[None])[0]
    torch.testing.assert_close(prepared, expected, atol=0.03, rtol=0)
    centre = read_timm_processor(settings | {"crop_mode": "center"}, (3, H, W))
    assert read_timm_processor(settings, (3, H, W), ignores_border=True) == centre

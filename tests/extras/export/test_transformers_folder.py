"""Networks of the hub as folders: transformers gives the answers of the run for raw texts and images, or fails loudly.

The networks are tiny ones whose sources are deleted before the export, but for that of a released run.
"""

import json
import os
import shutil

import numpy as np
import pytest
import torch
from PIL import Image

import decentralized as dl
from decentralized.data.tasks.task import task_of
from decentralized.extras.hub.lora import add_lora
from decentralized.extras.prediction.model_object import Model
from decentralized.extras.texts.tokens import Tokenizer, rules_of
from decentralized.networks import load_model
from decentralized.training import export
from decentralized.training.export import export_model
from decentralized.training.prediction.trained_model import TrainedModel, open_model
from decentralized.utils.errors import UsageError
from tests import ROOT, import_beside_torchvision
from tests.command import read_files, refused
from tests.extras.export.consumer import run_consumer
from tests.extras.hub.test_published_networks import V, add_modules, publish

CONSUMER = """
import os, torch, torchvision_shim, peft, transformers
from PIL import Image

found = {}
for name, (kind, inputs) in json.load(open("asked.json")).items():
    is_adapter = os.path.exists(f"{name}/adapter_config.json")
    maker = getattr(transformers, f"AutoModelFor{kind}")
    network = maker.from_pretrained(f"{name}/base" if is_adapter else name, trust_remote_code=True)
    if is_adapter:
        last = [layer for layer in network.modules() if isinstance(layer, torch.nn.Linear)][-1]
        if name != "gpt2-adapter":
            last.weight.data.zero_()  # the adapter has the trained one
        network = peft.PeftModel.from_pretrained(network, name)
    if kind == "ImageClassification":
        processor = transformers.AutoImageProcessor.from_pretrained(name, trust_remote_code=True)
        batches = [processor([Image.open(file) for file in inputs], return_tensors="pt")]
    else:
        processor = transformers.AutoTokenizer.from_pretrained(name, trust_remote_code=True)
        parts = [inputs] if processor.pad_token else [[text] for text in inputs]
        batches = [processor(part, padding=len(part) > 1, truncation=True, return_tensors="pt") for part in parts]
    logits = torch.cat([network(**batch).logits for batch in batches])
    found[name] = {"logits": logits.tolist(), "labels": list(network.config.id2label.values())}
    if kind == "CausalLM":
        found[name]["ends"] = network.generation_config.eos_token_id
        found[name]["written"] = network.generate(**batches[0], max_new_tokens=1)[0].tolist()
    elif not is_adapter:
        task = "image-classification" if kind == "ImageClassification" else "text-classification"
        found[name]["best"] = transformers.pipeline(task, name, trust_remote_code=True)(inputs[0])[0]["label"]
"""
DISTRUSTFUL = """
import torchvision_shim, transformers
found = {}
for name, (kind, inputs) in json.load(open("asked.json")).items():
    tasks = {"ImageClassification": "image-classification", "CausalLM": "text-generation"}
    try:
        transformers.pipeline(tasks.get(kind, "text-classification"), name)
    except (OSError, ValueError) as error:
        found[name] = str(error)
"""
TEXTS = ["the film was good", "dull", "a bad film was a dull film the film was bad", "Fine! </s> good"]
CLASSES = {"kind": "classification", "names": ["gut", "öde", "so-so", "none"]}
VALUES = {"kind": "regression", "names": ["price"], "mean_C": [300.0], "std_C": [40.0], "unit": "€"}
LANGUAGE = {"kind": "language", "vocabulary": V, "bytes_a_token": 4.0}
FINDINGS = CLASSES | {"kind": "multilabel"}
FITTED = {"kind": "images", "size": 12, "ground": 255}
LIBRARY_HEADS = {"older_gpt2": "language", "older_vit": "images"}  # as models up to format 7 are opened
CASES = {  # network, task, shape, reading of images
    "pooled": ("bert", CLASSES, (6,), None),
    "sentences": ("roberta", VALUES, (6,), None),
    "t5": ("t5", CLASSES, (6,), None),
    "tuned": ("tuned", FINDINGS, (6,), None),
    "decoder": ("tuned_gpt2", CLASSES, (6,), None),
    "gpt2": ("gpt2", LANGUAGE, (6,), None),
    "llama": ("llama", LANGUAGE, (6,), None),
    "older_gpt2": ("gpt2", LANGUAGE, (6,), None),
    "vit": ("vit", CLASSES, (3, 16, 16), FITTED | {"size": 16, "fit": "stretch"}),
    "dinov2": ("dinov2", VALUES, (3, 12, 12), FITTED | {"fit": "crop"}),
    "grey": ("resnet", CLASSES, (1, 12, 12), FITTED | {"fit": "pad", "levels": [100, 4000]}),
    "older_vit": ("vit", CLASSES, (1, 12, 12), FITTED | {"fit": "stretch"}),
    "timm": ("timm", CLASSES, (3, 12, 12), FITTED | {"fit": "stretch"}),
}
ADAPTERS = [f"{name}-adapter" for name in ("pooled", "tuned", "gpt2", "llama", "dinov2", "released")]
NAMES = [*CASES, "trained", "released", *ADAPTERS]


def make_trained(source, name):
    """Return one of the CASES with weights as after a training, and delete its source."""
    network, task, shape, reading = CASES[name]
    if network == "timm":
        transformers = import_beside_torchvision("transformers")
        config = transformers.TimmWrapperConfig.from_dict({"architecture": "test_resnet", "num_classes": 2})
        model = transformers.TimmWrapperForImageClassification(config)
        config.pretrained_cfg = {**model.timm_model.pretrained_cfg, "input_size": [3, 32, 32]}
        model.save_pretrained(source)
    else:
        publish(source, network)
    if name == "sentences":
        add_modules(source, {"pooling_mode_cls_token": True}, "Dense", "Normalize")
    sizes = {"vocabulary": V} | ({"library_head": LIBRARY_HEADS[name]} if name in LIBRARY_HEADS else {})
    model = load_model(f"hf:{source}", task_of(task).num_outputs, shape, True, 0, sizes).eval()
    if network not in ("resnet", "timm"):
        add_lora(model, 2, seed=0)
    for parameter in model.parameters():
        parameter.data += 0.1 * torch.randn_like(parameter) * parameter.requires_grad
    reading = reading or {"kind": "text", "tokenizer": rules_of(f"hf:{source}")}
    shutil.rmtree(source)
    C = shape[0] if len(shape) == 3 else 0
    return TrainedModel(model.eval(), shape, torch.rand(C), 0.2 + torch.rand(C), task_of(task), reading)


def write_images(folder):
    """Write images in colour, in grey, with transparency and with 16 bits."""
    draw = np.random.default_rng(0)
    images = [draw.integers(256, size=size, dtype=np.uint8) for size in ((16, 16, 3), (30, 21, 3), (9, 20), (14, 9, 4))]
    images.append(draw.integers(5000, size=(13, 17), dtype=np.uint16))
    for k, pixels in enumerate(images):
        Image.fromarray(pixels).save(folder / f"{k}.png")
    return [str(folder / f"{k}.png") for k in range(len(images))]


def train_run(top):
    """Train LoRA on a published encoder, delete that, and return the folder of the run."""
    publish(top / "source", "bert")
    (top / "data").mkdir()
    rows = [f"{'a ' * (k // 8)}film was {['good', 'fine', 'bad', 'dull'][k % 4]},{'yyxx'[k % 4]}" for k in range(80)]
    (top / "data" / "reviews.csv").write_text("\n".join(["text,label", *rows]))
    flags = dict(context=6, workers=2, epochs=2, lr=0.02, partition="iid", quiet=True, plots=False, results_dir=top)
    run = dl.train(str(top / "data"), f"hf:{top / 'source'}", **flags)
    shutil.rmtree(top / "source")
    return run.folder


@pytest.fixture(scope="module")
def exported(tmp_path_factory):
    """Export all. Return their folder, what a consumer found, and the models with the inputs that it was given."""
    import_beside_torchvision("timm")
    top = tmp_path_factory.mktemp("folders")
    folder, files = top / "given", write_images(top)
    models = {name: make_trained(top / "source", name) for name in CASES}
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(ROOT)  # from where the stored run names its network
        models["released"] = open_model("tests/released/5cf48c2/hub")
    run = train_run(top)
    assert export.main([run, folder / "trained"]) == 0
    models["trained"], asked = open_model(run), {}
    for name in NAMES:
        trained = models[name] = models[name.removesuffix("-adapter")]
        if name != "trained":
            export_model(trained, folder / name, name in ADAPTERS)
        if trained.kind == "images":
            asked[name] = "ImageClassification", files[:3] if name == "vit" else files
        elif trained.task.kind == "language":
            asked[name] = "CausalLM", TEXTS[:1]
        else:
            asked[name] = "SequenceClassification", ["Day was very wet.", "dry"] if "released" in name else TEXTS
    (folder / "asked.json").write_text(json.dumps(asked))
    return folder, run_consumer(folder, CONSUMER), {name: (models[name], asked[name][1]) for name in NAMES}


@pytest.mark.slow
@pytest.mark.parametrize("name", NAMES)
@torch.no_grad()
@pytest.mark.filterwarnings("ignore:the model always gives the same prediction")
def test_transformers_gives_the_answers_of_the_run(exported, name):
    found, (trained, inputs) = exported[1][name], exported[2][name]
    logits = torch.tensor(found["logits"])
    if trained.task.kind == "language":
        tokens = Tokenizer(trained.reading["tokenizer"]).encoded(inputs)[0].tolist()
        expected_TV, ends = Model(trained)(torch.tensor([[V - 1, *tokens]]))[0], np.atleast_1d(found["ends"]).tolist()
        assert ends == {"gpt2": [2], "llama": [2, 3], "older_gpt2": [V - 1]}[name.removesuffix("-adapter")]
        torch.testing.assert_close(logits[0, :, 4 : V - 1], expected_TV[:, 4:-1], rtol=0, atol=1e-4)
        torch.testing.assert_close(logits[0, :, ends].logsumexp(1), expected_TV[:, -1], rtol=0, atol=1e-4)
        assert found["written"][1:] == [*tokens, logits[0, -1].argmax()]
        return
    expected = Model(trained)(trained.decode(inputs) if trained.kind == "images" else trained.of_texts(inputs))
    share = 0.01 if name == "vit" else 1e-4  # torchvision rounds resized bytes in its own way
    torch.testing.assert_close(logits, expected, rtol=0, atol=share * float(expected.abs().max()))
    assert found["labels"] == list(trained.task.names)
    assert name in ADAPTERS or found["best"] == trained.task.names[expected[0].argmax()]


@pytest.mark.slow
def test_what_needs_more_than_transformers_does_not_load_without_it(exported, transformers):
    errors = run_consumer(exported[0], DISTRUSTFUL)
    own_code = {"pooled", "sentences", "t5", "trained", "dinov2", "grey", "older_vit", "timm"}
    assert errors.keys() == own_code | set(ADAPTERS)
    assert all("trust_remote_code=True" in errors[name] for name in own_code)
    with pytest.raises(ValueError, match="trust_remote_code=True"):
        transformers.ViTImageProcessor.from_pretrained(exported[0] / "older_vit")


@pytest.mark.slow
def test_folders_are_readable_and_say_nothing_of_this_machine(exported):
    folder = exported[0]
    for file in (file for name in NAMES for file in (folder / name).rglob("*") if file.is_file()):
        words = (ROOT, folder.parent, "tests/released", "site-packages")
        assert not [word for word in words if os.fsencode(word) in file.read_bytes()], file
        assert file.stat().st_mode == (folder / "asked.json").stat().st_mode
    assert json.loads((folder / "sentences" / "exported.json").read_bytes())["unit"] == "€"


@pytest.mark.ci_every(3)
@pytest.mark.slow
@pytest.mark.parametrize("name", ["pooled", "gpt2", "dinov2"])
def test_networks_of_the_hub_with_lora_are_also_onnx(tmp_path, name):
    pytest.importorskip("onnxscript")
    trained = make_trained(tmp_path / "source", name)
    session = pytest.importorskip("onnxruntime").InferenceSession(export_model(trained, tmp_path / "model.onnx"))
    images = torch.randint(256, (2, 3, 12, 31), dtype=torch.uint8)  # cropped, not resized
    inputs = images if name == "dinov2" else trained.of_texts(TEXTS).long()
    found = session.run(None, {"inputs": inputs.numpy()})[0]
    np.testing.assert_allclose(found, Model(trained)(inputs).detach(), rtol=1e-5, atol=1e-4)


@pytest.mark.slow
def test_only_an_earlier_export_is_replaced(tmp_path, capfd):
    trained, folder = make_trained(tmp_path / "source", "tuned"), tmp_path / "out"
    folder.mkdir()
    capfd.readouterr()
    export_model(trained, folder, is_adapter=True)
    export_model(trained, folder)
    assert capfd.readouterr() == ("", "") and [path.name for path in tmp_path.iterdir()] == ["out"]
    assert not list(folder.glob("adapter*")) and (folder / "model.safetensors").is_file()
    (folder / "notes.txt").write_text("mine")
    publish(tmp_path / "published", "tuned")
    before = read_files(tmp_path)
    for path in (folder, folder / "notes.txt", tmp_path / "published"):
        with pytest.raises(UsageError, match="holds other things than an export"):
            export_model(trained, path)
    assert read_files(tmp_path) == before


@pytest.mark.slow
def test_what_transformers_would_answer_differently_is_one_line_and_no_folder(tmp_path, finished_run, capsys):
    out = tmp_path / "new" / "out"
    assert "--model hf:NAME" in refused(capsys, export.main([finished_run, out]))
    with pytest.raises(UsageError, match="needs --trainable lora"):
        export_model(make_trained(tmp_path / "source", "grey"), out, is_adapter=True)
    changed = make_trained(tmp_path / "source", "tuned")
    changed.network.network.distilbert.transformer.layer[0].ffn.activation = torch.nn.Tanh()
    with pytest.raises(UsageError, match="^cannot export for transformers: the export predicts differently.*$"):
        export_model(changed, out)
    changed.reading = {"kind": "text", "tokenizer": "bytes"}
    with pytest.raises(UsageError, match="no tokenizer.json"):
        export_model(changed, out)
    assert not list(tmp_path.iterdir())

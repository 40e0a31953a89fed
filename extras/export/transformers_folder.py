"""A model of ``--model hf:NAME`` as a folder that transformers loads, with LoRA merged or as an adapter of peft.

Legend: B batch, T tokens, C outputs, V vocabulary.
"""

from __future__ import annotations

import copy
import importlib
import inspect
import json
import stat
from pathlib import Path
from typing import Any

import torch

from decentralized.extras.export.draft import open_draft
from decentralized.extras.export.model_notes import describe_outputs
from decentralized.extras.export.preprocessors import make_image_processor, make_tokenizer
from decentralized.extras.export.trial import check_answers, make_inputs
from decentralized.extras.hub import hub_wrappers
from decentralized.extras.hub.hub_encoders import PooledImageClassifier
from decentralized.extras.hub.hub_files import import_library
from decentralized.extras.hub.hugging_face import describe_network, get_maker
from decentralized.extras.prediction.model_object import Model
from decentralized.networks import find_head
from decentralized.training.prediction.trained_model import TrainedModel
from decentralized.utils.errors import UsageError, in_short
from decentralized.utils.files import replace_file

NOTES = "exported.json"  # what the outputs mean, and the files of the export: a later one may replace these
BASE = "base"  # the folder of the network below an adapter
PROBLEMS = {
    "classification": "single_label_classification", "multilabel": "multi_label_classification",
    "regression": "regression",
}  # fmt: skip
SENTENCE = "The film was good! Wasn't it, Zoë? (2 of 3)"


def export_folder(trained: TrainedModel, path: Path, is_adapter: bool) -> None:
    """Write the folder, in the place of an empty one or of an earlier export."""
    if describe_network(trained.network) is None:
        raise UsageError("only networks of --model hf:NAME become folders: export to a file that ends in .onnx.")
    if isinstance(trained.network, PooledImageClassifier):
        raise UsageError("transformers has no classifier for this encoder: export to a file that ends in .onnx.")
    if is_adapter and not list_lora_layers(trained.network):
        raise UsageError("the run has no adapter, which needs --trainable lora: export the whole network.")
    check_replaceable(path)
    path = path.resolve()
    with open_draft(path, lambda error: f"cannot export for transformers: {in_short(error).rstrip('. ')}.") as draft:
        write_folder(trained, draft, is_adapter)
        path.parent.mkdir(parents=True, exist_ok=True)
        if path.exists():
            replace_file(path, draft.with_name(f"{draft.name}.former"))
        replace_file(draft, path)


def check_replaceable(path: Path) -> None:
    """Raise UsageError where a path holds anything but an export."""
    try:
        known = {NOTES, *json.loads((path / NOTES).read_bytes())["files"]}
    except (OSError, KeyError, TypeError, ValueError):
        known = set()
    if path.is_file() or set(list_files(path)) - known:
        raise UsageError(f"{path} holds other things than an export: choose a new folder.")
    if Path.cwd().is_relative_to(path.resolve()):
        raise UsageError(f"an export cannot replace the working folder ({path}): choose a new folder.")


def list_files(folder: Path) -> list[str]:
    """List all files below a folder."""
    return sorted(file.relative_to(folder).as_posix() for file in folder.rglob("*") if not file.is_dir())


def write_folder(trained: TrainedModel, folder: Path, is_adapter: bool) -> None:
    """Write the network and what prepares its inputs, and try them."""
    import_library("transformers", "an export for transformers")
    folder.mkdir()
    network = make_network(trained)
    if len(trained.input_shape) == 1:
        tokenizer = make_tokenizer(trained)
        name_tokens(network, tokenizer, trained.network)
        tokenizer.save_pretrained(folder)
    else:
        processor = make_image_processor(trained)
        if is_own_class(processor):
            processor.auto_map = {"AutoImageProcessor": copy_code(type(processor), folder)}
            if hasattr(network, "timm_model"):  # whose processor is sought in its configuration
                network.config.image_processor_type = type(processor).__name__
                network.config.auto_map = processor.auto_map
        processor.save_pretrained(folder)
    if is_adapter:
        write_adapter(network, folder)
    else:
        for layer in remove_lora(network).values():
            layer.merge()
        write_network(network, folder)
    del network
    try_folder(trained, folder, is_adapter)
    notes = json.dumps(describe_outputs(trained) | {"files": list_files(folder)}, ensure_ascii=False, indent=2)
    (folder / NOTES).write_text(notes, encoding="utf-8")
    for name in list_files(folder):  # safetensors lets only the owner read its files
        (folder / name).chmod(stat.S_IMODE((folder / NOTES).stat().st_mode))


def make_network(trained: TrainedModel) -> Any:
    """Return a copy of the network as a model of transformers that names its outputs, and gives values in their
    unit."""
    wrapper: Any = copy.deepcopy(trained.network).requires_grad_(False)
    task, network = trained.task.record(), wrapper.network
    if task["kind"] == "regression":
        _, head = find_head(wrapper)
        if head.bias is None:
            raise UsageError(
                "its last layer has no bias, which regression targets in their own unit need: export to a .onnx file"
            )
        mean_C = torch.tensor(task["mean_C"])
        std_C = torch.tensor(task["std_C"])
        head.weight.mul_(std_C[:, None])
        head.bias.mul_(std_C).add_(mean_C)
    if isinstance(wrapper, hub_wrappers.PooledClassifier):
        from decentralized.extras.export.pooled_model import PooledConfig, PooledForSequenceClassification

        settings = (describe_network(wrapper) or {})["config"]
        config = PooledConfig(encoder_settings=settings, pooling=wrapper.pooling, steps=wrapper.steps)  # type: ignore
        with torch.device("meta"):
            network = PooledForSequenceClassification(config)
        network.pooled = wrapper
    if task["kind"] in PROBLEMS:
        network.config.id2label = dict(enumerate(task["names"]))
        network.config.label2id = {name: k for k, name in enumerate(task["names"])}
        if hasattr(network.config, "label_names"):  # as timm calls them
            network.config.label_names = task["names"]
        network.config.problem_type = PROBLEMS[task["kind"]]
    network.name_or_path = network.config.name_or_path = ""
    return network.eval()


def name_tokens(network: Any, tokenizer: Any, wrapper: Any) -> None:
    """Tell a network which tokens pad texts, and a language model which ones begin and end them."""
    tokens = {"pad_token_id": tokenizer.pad_token_id}
    if isinstance(wrapper, hub_wrappers.LanguageModel):
        ends = getattr(wrapper, "ends", [tokenizer.eos_token_id])
        tokens |= {"bos_token_id": tokenizer.bos_token_id, "eos_token_id": ends if len(ends) > 1 else ends[0]}
        network.generation_config = importlib.import_module("transformers").GenerationConfig(**tokens)
    network.config.update(tokens)


def is_own_class(part: Any) -> bool:
    """Return whether a network or a processor is of a class that transformers lacks."""
    return not type(part).__module__.startswith("transformers.")


def copy_code(kind: type, folder: Path) -> str:
    """Copy the file of a class into a folder, with the one that it imports. Return its name for ``auto_map``."""
    for module in (importlib.import_module(kind.__module__), hub_wrappers):
        source = inspect.getsource(module).replace(f"from {hub_wrappers.__package__}.", "from .")
        (folder / Path(str(module.__file__)).name).write_text(source, encoding="utf-8")
    return f"{kind.__module__.rpartition('.')[2]}.{kind.__name__}"


def write_network(network: Any, folder: Path) -> None:
    """Write the configuration and the weights of a network, and the code of a class that transformers lacks."""
    folder.mkdir(exist_ok=True)
    if is_own_class(network):
        classes = {"AutoConfig": type(network.config), "AutoModelForSequenceClassification": type(network)}
        network.config.auto_map = {name: copy_code(kind, folder) for name, kind in classes.items()}
    network.save_pretrained(folder)


def list_lora_layers(network: torch.nn.Module) -> dict[str, Any]:
    """Return the layers that have matrices of LoRA, by their names."""
    return {name: layer for name, layer in network.named_modules() if hasattr(layer, "lora_A")}


def remove_lora(network: Any) -> dict[str, Any]:
    """Put the frozen layers back in the place of those of LoRA, and return these."""
    layers = list_lora_layers(network)
    for name, layer in layers.items():
        network.set_submodule(name, layer.get_base_layer())
    return layers


def write_adapter(network: Any, folder: Path) -> None:
    """Write the matrices of LoRA and the trained last layer as an adapter, and the frozen network below it."""
    peft = import_library("peft", "an adapter")
    layers = remove_lora(network)
    write_network(network, folder / BASE)
    place, last = find_head(network)
    is_tied = sum(last.weight is tensor for _, tensor in network.named_parameters(remove_duplicate=False)) > 1
    whole = [] if is_tied else [place]
    for name in [name for name in layers if name.endswith(tuple(whole))]:  # peft takes pre_classifier for classifier
        layers.pop(name).merge()
        whole.append(name)
    first = next(iter(layers.values()))
    rank, alpha = first.r["default"], first.lora_alpha["default"]
    config = peft.LoraConfig(r=rank, lora_alpha=alpha, target_modules=list(layers), modules_to_save=whole)
    with torch.random.fork_rng(devices=[]):
        tuned = peft.get_peft_model(network, config)
    for name, layer in layers.items():
        network.get_submodule(name).load_state_dict(layer.state_dict())
    tuned.peft_config["default"].base_model_name_or_path = f"./{BASE}"
    tuned.save_pretrained(folder, save_embedding_layers=False)
    (folder / "README.md").unlink(missing_ok=True)  # an empty form


@torch.no_grad()
def try_folder(trained: TrainedModel, folder: Path, is_adapter: bool) -> None:
    """Load a folder again, and compare its answers for made-up images or texts with those of the model."""
    transformers, model = importlib.import_module("transformers"), Model(trained)
    wrapper: Any = trained.network
    maker = get_maker(type(wrapper))
    if isinstance(wrapper, hub_wrappers.PooledClassifier):  # not by auto_map, which copies code into the user's cache
        from decentralized.extras.export.pooled_model import PooledForSequenceClassification as maker
    with torch.random.fork_rng(devices=[]):
        network = maker.from_pretrained(folder / BASE if is_adapter else folder)
        if is_adapter:
            network = importlib.import_module("peft").PeftModel.from_pretrained(network, folder)
    if len(trained.input_shape) == 3:
        images = torch.randint(256, (3, *trained.input_shape), dtype=torch.uint8, generator=torch.Generator())
        processor = type(make_image_processor(trained)).from_pretrained(folder)
        check_answers(network(**processor(list(images), return_tensors="pt")).logits, model(images))
        return
    tokenizer = transformers.AutoTokenizer.from_pretrained(folder, trust_remote_code=False)
    for text in (SENTENCE, *tokenizer.batch_decode(make_inputs(trained, 2, trained.input_shape), True)):
        found = network(**tokenizer([text], truncation=True, return_tensors="pt")).logits
        tokens_BT = trained.of_texts([text])
        if not isinstance(wrapper, hub_wrappers.LanguageModel):
            check_answers(found, model(tokens_BT))
            continue
        V = trained.task.num_outputs
        expected_BTV = model(torch.nn.functional.pad(tokens_BT, (1, -1), value=V - 1))[:, : found.shape[1]]
        same = sorted(set(range(V - 1)) - set(getattr(wrapper, "ends", ())))  # the run joins the tokens that end texts
        check_answers(found[..., same], expected_BTV[..., same])

"""Load the configuration and the weights of a network of the hub, or of a folder, also below an adapter of peft."""

from __future__ import annotations

import copy
import os
import re
import warnings
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import safetensors.torch
import torch
from torch import Tensor

from decentralized.extras.hub.hub_files import CONFIG, ask_hub, find_file, import_library, read_adapter, read_settings
from decentralized.networks.pretrained import digest_published
from decentralized.utils.errors import UsageError

# Of a configuration: where it was and who wrote it, and what would have transformers fetch or run code.
LEFT_OUT = re.compile(
    r"_?name_or_path|_commit_hash|transformers_version|(torch_)?dtype|use_cache|auto_map|custom_pipelines|file"
    r"|checkpoint_path|quantization_config|_?(attn|experts)_implementation\w*|use_pretrained_backbone"
)
ADAPTER_SETTINGS = "peft_type r lora_alpha use_rslora use_dora rank_pattern alpha_pattern".split()  # change outputs
ADAPTER_TASKS = {"SEQ_CLS": "ForSequenceClassification", "CAUSAL_LM": "ForCausalLM"}
ADAPTER_HEAD = re.compile(r"\.(classifier|score|out_proj)\.weight$")


def clean_config(value: Any) -> Any:
    """Return a configuration, as JSON has it, without what is ``LEFT_OUT``."""
    if not isinstance(value, Mapping):
        return value
    return {key: clean_config(inner) for key, inner in value.items() if not LEFT_OUT.fullmatch(str(key))}


@dataclass
class Source:
    """Load the files of the network that ``hf:NAME`` names.

    base: the network that has the weights: ``name``, or the one below an adapter
    adapter: its adapter_config.json, if it is one
    loaded, missing: the tensors that were read so far, and the names of those that no file had
    """

    name: str
    base: str
    config: Any
    adapter: dict[str, Any] | None
    loaded: dict[str, Tensor] = field(default_factory=dict)
    missing: set[str] = field(default_factory=set)

    @classmethod
    def open(cls, name: str) -> Source:
        """Read the configuration. Raises UsageError with the reason why there is none."""
        name = os.path.expanduser(name)  # a shell does not do that after 'hf:'
        transformers = import_library("transformers", f"--model hf:{name}")
        transformers.utils.logging.set_verbosity_error()  # about the new last layer
        transformers.utils.logging.disable_progress_bar()

        def read_config(where: str) -> Any:
            return ask_hub(where, lambda: transformers.AutoConfig.from_pretrained(where, trust_remote_code=False))

        if not Path(name, "adapter_config.json").is_file():
            try:
                return cls(name, name, read_config(name), None)
            except UsageError as error:
                if not isinstance(error.__cause__, ValueError) or read_adapter(name) is None:  # it has no model_type
                    raise
        adapter = read_adapter(name) or {}
        base = str(adapter.get("base_model_name_or_path") or "")
        try:
            config = read_config(base)
        except UsageError as error:
            raise UsageError(
                f"hf:{name} is an adapter, whose network (base_model_name_or_path in adapter_config.json) is missing: "
                f"{error}"
            ) from error
        return cls(name, base, read_config(name) if find_file(name, CONFIG) else config, adapter)

    @property
    def architecture(self) -> str:
        """Return the name of the class that the weights were trained in, or its end."""
        adapter = self.adapter or {}
        named = (adapter.get("auto_mapping") or {}).get("base_model_class")
        return ADAPTER_TASKS.get(adapter.get("task_type", "")) or named or (self.config.architectures or [""])[0]

    def find_owner(self, file: str) -> str:
        """Return the network that a file of settings is read from: an adapter may leave it to its base."""
        return self.name if self.adapter is None or find_file(self.name, file) else self.base

    def create_network(self, kind: Any, is_pretrained: bool) -> Any:
        """Return the network in float32, with the published number of labels. ``kind``: an Auto class of
        transformers."""
        config = copy.deepcopy(self.config)
        config.num_labels = config.num_labels or 1  # timm's networks without a head
        if model_args := getattr(config, "model_args", None):
            model_args.pop("num_classes", None)  # timm writes it, transformers adds it
        if not is_pretrained:
            return ask_hub(self.name, lambda: kind.from_config(config, trust_remote_code=False)).float()
        if not self.adapter:
            return self._load_base(kind, config)

        adapter_weights = self.read_weights("adapter_model")
        head_weights = [tensor for key, tensor in adapter_weights.items() if ADAPTER_HEAD.search(key)]
        if head_weights:
            config.num_labels = len(head_weights[-1])
        network = self._load_base(kind, config)
        return self._merge_adapter(network, adapter_weights)

    def _load_base(self, kind: Any, config: Any) -> Any:
        """Load the base network, and record which of its tensors are ``loaded`` and which are ``missing``."""
        options = {"ignore_mismatched_sizes": True, "output_loading_info": True, "trust_remote_code": False}
        network, report = ask_hub(self.base, lambda: kind.from_pretrained(self.base, config=config, **options))
        mismatched_keys = {key if isinstance(key, str) else key[0] for key in report["mismatched_keys"]}
        self.missing = mismatched_keys | set(report["missing_keys"])
        network.float()
        self.loaded = {key: tensor for key, tensor in network.state_dict().items() if key not in self.missing}
        if not any(name in self.loaded for name, _ in network.named_parameters()):
            raise UsageError(f"hf:{self.base} has no weights for a {type(network).__name__}: choose another network.")
        return network

    def _merge_adapter(self, network: Any, adapter_weights: dict[str, Tensor]) -> Any:
        """Return the base network with the adapter merged into it, and record the adapter's tensors as ``loaded``."""
        base_weights = {key: tensor.clone() for key, tensor in self.loaded.items()}  # copies, as a merge rounds them
        self.loaded = base_weights | adapter_weights
        self.missing -= {key.removeprefix("base_model.model.") for key in adapter_weights}
        peft = import_library("peft", f"--model hf:{self.name}")
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            warnings.filterwarnings("error", ".*missing adapter keys")
            merged = ask_hub(self.name, lambda: peft.PeftModel.from_pretrained(network, self.name).merge_and_unload())
        return merged.requires_grad_(True)

    def read_weights(self, stem: str, former_stem: str | None = None, owner: str | None = None) -> dict[str, Tensor]:
        """Return the tensors of STEM.safetensors, or else of a file of ``torch.save``, which may hold nothing else."""
        name = owner or self.name
        if file := find_file(name, f"{stem}.safetensors"):
            return dict(ask_hub(name, lambda: safetensors.torch.load_file(file)))
        if not (former := find_file(name, f"{former_stem or stem}.bin")):
            remedy = "choose another network"
            if not Path(name).is_dir():
                remedy = f"run 'hf download {name}' with a connection, or {remedy}"
            raise UsageError(f"hf:{name} has no file {stem}.safetensors: {remedy}.")
        return dict(ask_hub(name, lambda: torch.load(former, map_location="cpu", weights_only=True)))

    def identify(self, settings: Mapping[str, Any]) -> dict[str, str | None]:
        """Return the revision, and the digest of what was loaded and of the ``settings`` with which it is used."""
        config = clean_config(read_settings(self.find_owner(CONFIG), CONFIG))
        adapter = self.adapter and {key: self.adapter.get(key) or None for key in ADAPTER_SETTINGS}
        file = find_file(self.name, "adapter_config.json" if self.adapter else CONFIG)
        revision = file.parent.name if file and not Path(self.name).is_dir() else None
        return {"revision": revision, "digest": digest_published(self.loaded, [config, adapter, settings])}

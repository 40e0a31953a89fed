"""Files of networks on the Hugging Face hub, or in a folder."""

from __future__ import annotations

import contextlib
import importlib
import json
import os
import sys
import warnings
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from decentralized.utils.errors import UsageError, advise_extra, in_short
from decentralized.utils.files import read_bytes

PACKAGES = advise_extra("pretrained")
CONFIG, WEIGHTS = "config.json", "model.safetensors"  # the files of a network
MODULES, SENTENCE_SETTINGS = "modules.json", "sentence_bert_config.json"  # the files of a sentence encoder
OFFLINE = "HF_HUB_OFFLINE"  # the variable, and the constant into which huggingface_hub reads it when it is imported
GATED = "the repository is gated: accept its terms on huggingface.co, and run 'hf auth login'"


class HubError(UsageError):
    """Say that a network or a tokenizer cannot be loaded from the hub, or from its folder."""


@contextlib.contextmanager
def stay_offline() -> Iterator[None]:
    """Let the libraries of the hub open no connection in the block: they use only what was downloaded before."""
    former_value = os.environ.get(OFFLINE)
    was_offline = is_offline()
    os.environ[OFFLINE] = "1"
    _set_offline_constant(True)
    try:
        yield
    finally:
        _set_offline_constant(was_offline)
        if former_value is None:
            del os.environ[OFFLINE]
        else:
            os.environ[OFFLINE] = former_value


def is_offline() -> bool:
    """Return whether the libraries of the hub are told to open no connection."""
    if constants := sys.modules.get("huggingface_hub.constants"):
        return bool(getattr(constants, OFFLINE))
    value = os.environ.get(OFFLINE) or os.environ.get("TRANSFORMERS_OFFLINE") or ""
    return value.upper() in ("1", "ON", "YES", "TRUE")


def _set_offline_constant(value: bool) -> None:
    if constants := sys.modules.get("huggingface_hub.constants"):
        setattr(constants, OFFLINE, value)


def import_library(library: str, user: str) -> Any:
    """Return transformers or peft. Raises UsageError, which names the ``user``, where it cannot be imported."""
    from decentralized.utils.torchvision_shim import torchvision  # noqa: F401, they import it

    try:
        return importlib.import_module(library)
    except ImportError as error:
        if isinstance(error, ModuleNotFoundError) and error.name == library:
            raise UsageError(f"{user} needs packages: {PACKAGES}.") from error
        raise UsageError(
            f"{user} needs {library}, which is installed but cannot be imported ({in_short(error)}): run pip install "
            f"--upgrade {library}."
        ) from error


def ask_hub(name: str, load: Callable[[], Any]) -> Any:
    """Return what a library loads from the hub, or raise UsageError with the reason why it does not."""
    if not name or (Path(name).is_absolute() and not Path(name).is_dir()):
        raise UsageError(f"hf:{name}: there is no such folder: give the name of a network on the hub, or its folder.")
    try:
        return load()
    except (UsageError, MemoryError):
        raise
    except Exception as error:  # damaged files and unknown networks raise anything
        where = " from the Hugging Face hub" if isinstance(error, OSError) and not Path(name).is_dir() else ""
        if where and is_offline():
            raise HubError(
                f"cannot load hf:{name}{where}: it is not on this machine, and nothing is downloaded offline; first "
                f"run 'hf download {name}'."
            ) from error
        if is_gated(error):
            raise HubError(f"cannot load hf:{name}: {GATED}.") from error
        kind = "" if isinstance(error, OSError | ValueError) else f"{type(error).__name__}: "
        raise HubError(f"cannot load hf:{name}{where}: {kind}{in_short(error).rstrip('. ')}.") from error


def is_gated(error: BaseException | None) -> bool:
    """Return whether an error, or one of its causes, says that a repository asks for a login."""
    return error is not None and (type(error).__name__ == "GatedRepoError" or is_gated(error.__cause__))


def find_file(name: str, file: str, is_needed: bool = False) -> Path | None:
    """Return where a file of a network is, after its download. Where there is none, return None, or raise UsageError if
    it is needed."""
    if Path(name).is_dir():
        if is_needed and not Path(name, file).is_file():
            raise UsageError(f"hf:{name} has no file {file}: save the network again, or choose another.")
        return Path(name, file) if Path(name, file).is_file() else None
    try:
        hub: Any = importlib.import_module("huggingface_hub")
    except ImportError as error:
        raise UsageError(f"hf:{name} needs packages: {PACKAGES}.") from error
    try:
        return Path(ask_hub(name, lambda: hub.hf_hub_download(name, file)))
    except UsageError as error:
        if is_needed or not isinstance(error.__cause__, hub.errors.EntryNotFoundError):
            raise
        # The library raises this kind of error also where it is offline, or where the server fails.
        is_absent = isinstance(error.__cause__, hub.errors.RemoteEntryNotFoundError)
        if file in (MODULES, SENTENCE_SETTINGS) and not is_absent and not is_cached_as_absent(hub, name, file):
            warnings.warn(
                f"hf:{name} may be a sentence encoder, but {MODULES} or {SENTENCE_SETTINGS} is not on this machine "
                "and cannot be fetched, so embeddings may differ from the publisher's: run "
                f"'hf download {name}' with a connection",
                stacklevel=2,
            )
        return None


def is_cached_as_absent(hub: Any, name: str, file: str) -> bool:
    """Return whether the cache knows that a network has no such file: from an earlier request for it, or from the list
    of files that 'hf download' keeps."""
    if hub.try_to_load_from_cache(name, file) is hub._CACHED_NO_EXIST:
        return True
    if not hasattr(hub, "get_cached_repo_tree"):  # older versions keep no list
        return False
    try:
        return all(entry.path != file for entry in hub.get_cached_repo_tree(name))
    except hub.errors.CachedRepoTreeNotFoundError:
        return False


def read_settings(name: str, file: str, is_needed: bool = False) -> Any:
    """Return what a JSON file of a network holds; None where it has no such file."""
    path = find_file(name, file, is_needed)
    try:
        return path and json.loads(read_bytes(path))
    except UsageError:
        raise
    except ValueError as error:
        raise UsageError(f"cannot load hf:{name}: {file} is not JSON ({in_short(error)}).") from error


def read_adapter(name: str) -> dict[str, Any] | None:
    """Return the settings of an adapter of peft; None of a whole network."""
    adapter = read_settings(name, "adapter_config.json")
    if adapter is not None and not isinstance(adapter, dict):
        raise UsageError(f"cannot load hf:{name}: adapter_config.json does not hold the settings of an adapter.")
    base = str((adapter or {}).get("base_model_name_or_path"))
    if base.startswith("./") and Path(name, base).is_dir():  # as an export has it
        return {**(adapter or {}), "base_model_name_or_path": str(Path(name, base))}
    return adapter


def read_tokenizer(name: str) -> str:
    """Return the text of a tokenizer.json that cuts texts as a network expects: in small letters, where a sentence
    encoder asks for that."""
    text = _read_tokenizer_files(name)
    settings = read_settings(name, SENTENCE_SETTINGS)
    if settings is None:
        base = (read_adapter(name) or {}).get("base_model_name_or_path")
        settings = read_settings(base, SENTENCE_SETTINGS) if base else None
    if settings and settings.get("do_lower_case"):
        return ask_hub(name, lambda: _add_lower_case(text))
    return text


def _add_lower_case(text: str) -> str:
    """Return the text of a tokenizer.json that first turns capitals into small letters."""
    tokenizers = import_library("tokenizers", "a sentence encoder")
    tokenizer = tokenizers.Tokenizer.from_str(text)
    tokenizer.no_truncation()
    tokenizer.no_padding()
    steps = [tokenizers.normalizers.Lowercase(), *filter(None, [tokenizer.normalizer])]
    tokenizer.normalizer = tokenizers.normalizers.Sequence(steps)
    return str(tokenizer.to_str())


def _read_tokenizer_files(name: str) -> str:
    """Return the tokenizer.json of a network, or what transformers makes of its older files, such as vocab.txt. An
    adapter without a tokenizer has that of its base."""
    if file := find_file(name, "tokenizer.json"):
        return ask_hub(name, read_bytes(str(file), "--tokenizer", limit=10**8).decode)
    base = (read_adapter(name) or {}).get("base_model_name_or_path")
    if base and not find_file(name, "tokenizer_config.json") and not read_adapter(base):
        return _read_tokenizer_files(base)
    transformers = import_library("transformers", f"--tokenizer hf:{name}")
    transformers.utils.logging.set_verbosity_error()
    found = ask_hub(name, lambda: transformers.AutoTokenizer.from_pretrained(name, trust_remote_code=False))
    has_files = any(find_file(name, file) for file in found.vocab_files_names.values())  # else it knows no word
    if not has_files or not hasattr(found, "backend_tokenizer"):
        raise UsageError(
            f"hf:{name} has no tokenizer.json, nor files of which transformers makes one: save its tokenizer there."
        )
    rules, known = json.loads(found.backend_tokenizer.to_str()), (read_settings(name, CONFIG) or {}).get("vocab_size")
    if known:  # transformers adds special tokens that neither the files nor the network have
        rules["added_tokens"] = [one for one in rules["added_tokens"] if not one["special"] or one["id"] < known]
    return json.dumps(rules, ensure_ascii=False)

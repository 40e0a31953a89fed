"""Name the scoring methods of users in files and records, and notice that their code has changed.

A name says which method it is and with which options: ``my_scores.loss_power=2``. The digest of its code is stored with
its scores and prunings. Scores of other code are replaced; a pruning is a training that took place, and stays.
"""

from __future__ import annotations

import contextlib
import hashlib
import re
import shutil
from pathlib import Path
from typing import Any

from decentralized.attribution.method import choose_method_options
from decentralized.scoring import formulas
from decentralized.scoring.shard_weights import favours_small_shards, is_weighted
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.pruning_sentences import CLEANINGS, spell_formula
from decentralized.storage.score_files import read_scores, strip_digest
from decentralized.training.storage.resolve import find_pruning_folder
from decentralized.training.storage.run_folder import format_own_text
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.digest import digest_json
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import (
    BASELINES,
    DIGESTS,
    INFLUENCE,
    SELECTION_RULES,
    is_of_user,
    is_own_selection,
    load,
)
from decentralized.utils.user_code import format_options, is_own, read_source, short

RESERVED = ("noprune", RunFolder.edges_path.stem, *CLEANINGS)  # names of files and folders beside those of methods


def list_own_options(config: PruningConfig) -> tuple[str, ...]:
    """List the options that scoring methods may take."""
    return format_options((*config.option, *config.stage2_option))


def label_method(config: PruningConfig, method: str) -> str:
    """Return the name of a method in the files and records of a run.

    A user's function may be called like a baseline. Then the first of the two to score the run keeps the plain name.
    So does the first of two formulas, where an option such as ``--dice_rounds`` switches between them."""
    name = name_with_options(config, method)
    if formulas.has_two_formulas(name):
        is_centred = formulas.is_centred(config, name)
        is_taken = list_stored_formulas(config, name, "is_centred") == {not is_centred}
        return f"{name}_{spell_formula(is_centred)}" if is_taken else name
    if name == "if" and favours_small_shards(config) and not config.ledger:
        under_plain_name = list_stored_formulas(config, name, "is_weighted") or {True}  # False: of an older version
        if is_weighted(config) not in under_plain_name:
            return "if_weighted" if is_weighted(config) else "if_published"
    baseline = name.removesuffix("_own")
    if baseline not in BASELINES:
        return name
    is_built_in = not is_of_user(INFLUENCE, method)
    is_taken_by_built_in = is_built_in or (method != baseline and baseline in config.methods)
    with contextlib.suppress(UsageError):  # there are no such scores yet
        path = RunFolder(find_pruning_folder(config)).locate_scores(baseline)
        is_taken_by_built_in = "is_built_in" in read_scores(path)["settings"]
    if is_built_in == is_taken_by_built_in:
        return baseline
    return f"{baseline}_built_in" if is_built_in else f"{baseline}_own"


def list_stored_formulas(config: PruningConfig, method: str, option: str) -> set[bool]:
    """Return whether the scores under a method's plain name have an option. An older version may have stored both."""
    stored = set()
    for path in RunFolder(find_pruning_folder(config)).list_scores():
        if strip_digest(path.stem) == method:
            with contextlib.suppress(UsageError):  # damaged ones are reported where they are read
                stored.add(bool(read_scores(path)["settings"].get("options", {}).get(option)))
    return stored


def name_with_options(config: PruningConfig, method: str) -> str:
    """Return the name of a method with its options, which is the same in every run."""
    if not is_of_user(INFLUENCE, method):
        return formulas.name_formula(config, method)
    if is_own(method):
        name = short(method).replace(".py:", ".")
    elif method in RESERVED:
        name = f"{method}_own"
    else:
        name = method
    options = choose_method_options(method, list_own_options(config))
    if options and name.removesuffix("_own") in BASELINES:
        name = name.removesuffix("_own")  # the options tell it from the baseline
    return format_own_text("_".join((name, *format_options(options))))


def describe_formula(config: PruningConfig, label: str) -> dict[str, bool]:
    """Return what records say of the formula. ``label``: the name of a method in records."""
    method = label.removesuffix("_centred")
    if not formulas.has_two_formulas(method):
        return {}
    if formulas.is_centred(config, method):
        return {"is_centred": True}
    return {} if config.ledger else {"is_centred": False}


def digest_method(method: str) -> str | None:
    """Return the digest of the code of a user's method, and of its file; None for a built-in one."""
    if not is_of_user(INFLUENCE, method):
        return None
    found = load(INFLUENCE, method, "attribution method")
    return digest_function(method, found if callable(found) else found.score)


def digest_selection(selection: str | None) -> str | None:
    """Return the same for a user's selection."""
    if selection is None or not is_own_selection(selection):
        return None
    return digest_function(selection, load(SELECTION_RULES, selection, "selection"))


def digest_function(name: str, function: Any) -> str:
    """Return the digest of a function, and of its file where the ``name`` has one."""
    code = load(DIGESTS, "code", "digest")(function, is_strict=True)
    return digest_json([code, hashlib.sha256(read_source(name)).hexdigest() if is_own(name) else None])[:16]


def strip_code(name: str) -> str:
    """Return the name of a pruning without the digests that tell versions of the user's code apart."""
    return re.sub("_(code|rule)[0-9a-f]{6}", "", name)


def delete_other_scores(folder: Path, label: str, code: str) -> None:
    """Delete the scores that other code has stored under a name, and their pictures: readers would take them."""
    for path in [path for path in RunFolder(folder).list_scores() if strip_digest(path.stem) == label]:
        with contextlib.suppress(UsageError):  # damaged ones are reported where they are read
            if read_scores(path)["settings"].get("code") != code:
                for name in (f"scores_{path.stem}.png", f"extremes_{path.stem}.png", f"node_view_{label}.png"):
                    (folder / name).unlink(missing_ok=True)
                RunFolder(folder).locate_node_view(label).unlink(missing_ok=True)
                shutil.rmtree(path)

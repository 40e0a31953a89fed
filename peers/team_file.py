"""The file that a team shares: the owners' cards, and the flags of the run. It holds no secret, and nothing in it runs:
of code and other files it has only digests, and each owner supplies them itself.

An owner's place in the list is its worker's number.
"""

from __future__ import annotations

import dataclasses
import hashlib
import json
import re
import reprlib
import secrets
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, get_type_hints

from decentralized.peers import masking
from decentralized.peers.links.owner_keys import Card
from decentralized.peers.private.private_terms import Privacy, check_private_terms, plan_private_run
from decentralized.peers.upgrade import is_older_team, recall_defaults
from decentralized.storage.checked_json import Positive, Record
from decentralized.storage.formats import FORMAT, check_format
from decentralized.utils.args import Config
from decentralized.utils.config.fields import marked
from decentralized.utils.config.from_record import IMPORTS, WORDS, digest_imports, name_files, recorded_fields
from decentralized.utils.config.idle_flags import check_given
from decentralized.utils.config.new_run import check_new_run
from decentralized.utils.config.parser import make_config
from decentralized.utils.config.skew_flags import REMEDIES
from decentralized.utils.digest import digest_json
from decentralized.utils.errors import DamagedFile, UsageError, nearest, show_text
from decentralized.utils.files import parse_json, read_bytes, replaced
from decentralized.utils.process.shell_words import join_words
from decentralized.utils.user_code import allow, file_of, is_own, short

MOST_OWNERS = 64
LARGEST_FILE = 10**6  # bytes
FIRST_FORMAT = 8
MISSPELT = 0.7  # how alike an unknown key is to a known one, from 0 to 1, if it is a typing error
TOGETHER = "it needs a common decision in every round"
REFUSED = {  # flags of main.py, and why a team cannot have them
    **dict.fromkeys(("dp_noise", "dp_clip", "dp_delta"), "owners could compute its noise from the seed; use --epsilon"),
    **dict.fromkeys(("patience", "min_delta", "on_bad_worker", "policy"), TOGETHER),
    **dict.fromkeys(("aggregation", "byzantine"), "owners are trusted to follow the algorithm"),
    **dict.fromkeys(("finetune", "finetune_head"), "each owner gets a personal model instead, without a flag"),
    **dict.fromkeys(
        "num_workers partition dirichlet nonIID node_datasize alpha min_shard self_balancing sizes shards_per_worker "
        "max_train drop_samples keep_samples new_labels soft_labels flip_labels flip_kind worker_flips "
        "bad_data".split(),
        "each owner is one worker, with its data as they are",
    ),
    **dict.fromkeys(("corrections", "checked_labels"), "each owner adds its own to 'train'"),
    "scale": "owners agree on one scaling",
    "start_weights": "only a simulated stage 2 continues from stage 1",
    "stage1_class_weights": "the owners count their classes together",
    "init": "all owners start from the same model",
}
REFUSED_VALUES = {
    ("protocol", "fedasync"): "its order of updates follows a simulated clock",
    ("tokenizer", "bpe"): "it would be learned from all owners' texts; use bytes, hf:NAME or a tokenizer.json",
    ("chain_order", "policy"): TOGETHER,
}
# These are the team's, though records do not count them as settings.
OF_EXECUTION = ("recipe", "channels_last", "batch_parts", "winograd")


@dataclass(frozen=True)
class PreviousTeam:
    """Name the team file whose run this one follows, by its digest, and the owners that it had."""

    digest: str
    owners: list[str]


@dataclass(frozen=True)
class Terms:
    """Hold all of a team file but the owners. ``id``: makes each file a run of its own; ``config``: the flags that were
    given; ``files``: the SHA-256 of those that they name; ``classes``: fixed ones; ``skip_after``: seconds without
    progress after which neighbours go on; ``has_scores``: owners keep what scoring needs; ``secure_aggregation``:
    rounds are masked sums (False: the team has declined that); ``privacy``: the terms of ``--epsilon``."""

    format: Positive
    id: str
    config: dict[str, Any]
    files: dict[str, str]
    classes: list[str] | None
    skip_after: float | None
    has_scores: bool
    previous: PreviousTeam | None = None
    secure_aggregation: bool | None = None
    privacy: Privacy | None = None

    def record(self) -> dict[str, Any]:
        """Return the terms as the file has them. Newer terms are left out where unused, so older digests stay."""
        record = dataclasses.asdict(self)
        for name in ("previous", "secure_aggregation", "privacy"):
            if record[name] is None:
                del record[name]
        return record


@dataclass(frozen=True)
class Team:
    """Hold a checked team file."""

    path: Path
    cards: tuple[Card, ...]
    terms: Terms

    @property
    def names(self) -> list[str]:
        """Return the names of the owners."""
        return [card.name for card in self.cards]

    @property
    def digest(self) -> str:
        """Return the SHA-256 of all but the text of addresses, so that an owner may move during a run."""
        owners = [card.record() | {"address": card.address is not None} for card in self.cards]
        return digest_json([owners, self.terms.record()])

    @property
    def fingerprint(self) -> str:
        """Return half of the digest, in groups that people can read to each other."""
        return " ".join(self.digest[start : start + 4] for start in range(0, 32, 4))

    def find_owner(self, name: str, flag: str) -> int:
        """Return the number of the owner whom a flag names."""
        if name not in self.names:
            raise UsageError(f"{flag} {name}: the owners in {self.path} are {', '.join(self.names)}.")
        return self.names.index(name)


def get_privacy(team: Team) -> Privacy:
    """Return the privacy terms of a private team."""
    assert team.terms.privacy is not None
    return team.terms.privacy


def make_team(
    path: Path, cards: Sequence[Card], given: Mapping[str, Any], classes: Sequence[str] | None = None,
    skip_after: float | None = None, has_scores: bool = True, secure_aggregation: bool | None = None,
    epsilon: float | None = None,
) -> Team:  # fmt: skip
    """Write a team file with the ``given`` flags of main.py. Files are named without their folders."""
    privacy = None
    if epsilon is not None:
        privacy, given, classes = plan_private_run(epsilon, given, classes)
    flags, files = record_flags(given)
    terms = Terms(
        format=FORMAT,
        id=secrets.token_hex(8),
        config=flags,
        files=files,
        classes=None if classes is None else list(classes),
        skip_after=skip_after,
        has_scores=has_scores and privacy is None,
        secure_aggregation=secure_aggregation,
        privacy=privacy,
    )
    return write_team_file(path, cards, choose_masks(terms, len(cards)), given)


def choose_masks(terms: Terms, owners: int, was_masked: bool = False) -> Terms:
    """Return the terms with masks, unless a flag has decided or the team's other choices exclude them."""
    if terms.privacy is not None:  # whose sums are masked in any case
        return dataclasses.replace(terms, secure_aggregation=None)
    if terms.secure_aggregation is not None or masking.find_mask_obstacle(terms.config, terms.skip_after, owners):
        return terms
    if masking.is_traffic_too_large(terms.config, owners) and not was_masked:
        return terms
    return dataclasses.replace(terms, secure_aggregation=True)


def make_next_team(
    path: Path, old: Team, cards: Sequence[Card], without: Sequence[str], given: Mapping[str, Any],
    classes: Sequence[str] | None = None, skip_after: float | None = None, has_scores: bool = True,
    secure_aggregation: bool | None = None, epsilon: float | None = None,
) -> Team:  # fmt: skip
    """Write the team file of the run that follows ``old``. It has the same owners and flags, but for the changes.

    ``cards``: of new owners, or new cards of old ones. ``without``: owners that leave. ``given``: flags of main.py.
    The other arguments keep the old terms at their defaults."""
    cards_by_name = {card.name: card for card in old.cards}
    for name in without:
        old.find_owner(name, "--without")
        cards_by_name.pop(name, None)
    new_names = [card.name for card in cards]
    if twice := [name for name in new_names if new_names.count(name) > 1]:
        raise UsageError(f"two of the cards are of {twice[0]}: give one.")
    cards_by_name |= {card.name: card for card in cards}

    if old.terms.privacy is not None:
        return make_next_private_team(path, old, list(cards_by_name.values()), given, classes, skip_after, epsilon)
    if epsilon is not None:
        raise UsageError(f"{old.path} has no --epsilon, and a private run cannot follow it: use the command 'team'.")
    if secure_aggregation is None and old.terms.secure_aggregation is False:
        secure_aggregation = False
    flags, files = record_flags(given)
    kept_files = {name: digest for name, digest in old.terms.files.items() if name.partition(IMPORTS)[0] not in given}
    terms = dataclasses.replace(
        old.terms,
        format=FORMAT,
        id=secrets.token_hex(8),
        config=old.terms.config | flags,
        files=kept_files | files,
        classes=old.terms.classes if classes is None else list(classes),
        skip_after=old.terms.skip_after if skip_after is None else skip_after,
        has_scores=old.terms.has_scores and has_scores,
        previous=PreviousTeam(old.digest, old.names),
        secure_aggregation=secure_aggregation,
    )
    terms = choose_masks(terms, len(cards_by_name), was_masked=bool(old.terms.secure_aggregation))
    old_flags = recorded_fields(str(old.path), {"config": old.terms.config, "execution": {}}, Config)
    for name, value in list_files(old_flags).items():
        if is_own(value):
            del old_flags[name]  # code is not run here, and was checked when the old file was made
        else:
            old_flags[name] = str(old.path.parent / value)
    return write_team_file(path, list(cards_by_name.values()), terms, {**old_flags, **given})


def make_next_private_team(
    path: Path,
    old: Team,
    cards: Sequence[Card],
    given: Mapping[str, Any],
    classes: Sequence[str] | None,
    skip_after: float | None,
    epsilon: float | None,
) -> Team:
    """Write the team file of the private run that follows ``old``."""
    codebook = get_privacy(old).codebook
    if classes is None and codebook is None:
        classes = old.terms.classes
    epsilon = get_privacy(old).epsilon if epsilon is None else epsilon
    privacy, given, classes = plan_private_run(epsilon, {**old.terms.config, **given}, classes, codebook)
    flags, files = record_flags(given)
    terms = Terms(FORMAT, secrets.token_hex(8), flags, files, classes, skip_after, has_scores=False, privacy=privacy)
    return write_team_file(path, cards, terms, given)


def record_flags(given: Mapping[str, Any]) -> tuple[dict[str, Any], dict[str, str]]:
    """Return flags of main.py as a team file has them, and the digests of the files that they name."""
    check_flags(given)
    paths = {name: file_of(value) if is_own(value) else Path(value) for name, value in list_files(given).items()}
    flags = {**given, **{name: short(given[name]) for name in paths}}
    digests = {name: digest_file(file, name) for name, file in paths.items()}
    for name, file in paths.items():
        if is_own(given[name]):
            digests |= digest_imports(name, file)
    return flags, digests


def write_team_file(path: Path, cards: Sequence[Card], terms: Terms, given: Mapping[str, Any]) -> Team:
    """Check a team and write its file. ``given``: its flags, with the paths that their files have on this machine."""
    record = {**terms.record(), "owners": [card.record() for card in cards]}
    text = f"{json.dumps(record, indent=2)}\n".encode()
    if len(text) > LARGEST_FILE:
        raise UsageError(f"the team file would have over {LARGEST_FILE:,} bytes: list fewer classes or categories.")
    team = parse_team(path, text)
    check_new_run(make_config(Config, {**given, "num_workers": len(cards)}, varied=True))  # both refuse bad values
    with replaced(path) as draft:
        draft.write_bytes(text)
    return team


def read_team(path: Path) -> Team:
    """Read and check a team file."""
    return parse_team(path, read_bytes(path, "the team file", LARGEST_FILE))


def parse_team(path: Path, text: bytes) -> Team:
    """Return the team of the bytes of its file. Raise UsageError of anything that a team file may not say."""
    terms, owners = parse_terms(path, text)
    if terms.format < FIRST_FORMAT:
        raise UsageError(f"{path} has the format {terms.format}, which had no teams: make it again.")
    if not 2 <= len(owners) <= MOST_OWNERS:
        raise UsageError(f"a team has 2 to {MOST_OWNERS} owners, not {len(owners)}: give a card for each.")
    cards = tuple(Card.from_record(one, f"owner {k + 1} of {path}") for k, one in enumerate(owners))
    for key in ("name", "address", "certificate", "exchange_key"):
        values = [getattr(card, key) for card in cards]
        if twice := [card.name for card in cards if getattr(card, key) and values.count(getattr(card, key)) > 1]:
            raise UsageError(f"{' and '.join(twice)} have the same {key.replace('_', ' ')}: each owner needs its own.")
    if not any(card.address for card in cards):
        raise UsageError(
            "no owner has an address, but one must listen: repeat its key command with --address HOST:PORT."
        )
    check_flags(terms.config)
    check_flag_types(path, terms.config, text)
    check_terms(terms)
    if terms.secure_aggregation or terms.privacy:
        check_masked_rounds(terms, len(cards))
    return Team(path, cards, terms)


def parse_terms(path: Path, text: bytes) -> tuple[Terms, list[Any]]:
    """Return the terms in the bytes of a team file, and the records of its owners."""
    damaged = f"{path} is not a team file, or is damaged"
    get_again = "get it again from the owner who made it"
    try:
        values = parse_json(text)
    except json.JSONDecodeError as error:
        line = "".join(error.doc.split("\n")[error.lineno - 1 : error.lineno]).strip()
        raise UsageError(
            f"{damaged}: line {error.lineno} ({show_text(line) or 'empty'}) cannot be read at column {error.colno}. "
            f"Check the commas and quotation marks there and at the end of the line before, or {get_again}."
        ) from error
    except ValueError as error:
        raise UsageError(f"{damaged} ({show_text(str(error), 200)}): {get_again}.") from error
    try:
        record = Record(path, values)
        check_format(path, {"format": record.get("format", Positive)})
        check_keys(path, values, text)
        return record.convert(Terms), record.get("owners", list[Any])
    except DamagedFile as error:
        place = locate_misfit(path, values, text)
        raise UsageError(f"{damaged}{place}: {get_again}.") from error


def check_keys(path: Path, values: Mapping[str, Any], text: bytes) -> None:
    """Raise UsageError, with the line, where a key of the file, of its flags or of a card is misspelt."""
    objects = [(values, [*(field.name for field in dataclasses.fields(Terms)), "owners"])]
    if isinstance(values.get("config"), dict):
        objects.append((values["config"], [field.name for field in dataclasses.fields(Config)]))
    if isinstance(values.get("owners"), list):
        card_keys = [field.name for field in dataclasses.fields(Card)]
        objects += [(card, card_keys) for card in values["owners"] if isinstance(card, dict)]
    for found, known in objects:
        missing = [key for key in known if key not in found]
        for key in found:
            if key not in known and (meant := nearest(key, missing, alike=MISSPELT)):
                raise UsageError(
                    f"{path}{locate_key(key, text)} has the unknown key {reprlib.repr(key)}: write {meant!r}, or "
                    "install the version that made the file."
                )


def check_flag_types(path: Path, flags: Mapping[str, Any], text: bytes) -> None:
    """Raise UsageError, with the line, where a flag has a value of the wrong type, such as a number in quotes."""
    for name, value in flags.items():
        recorded_fields(f"{path}{locate_key(name, text)}", {"config": {name: value}, "execution": {}}, Config)


def locate_misfit(path: Path, values: Any, text: bytes) -> str:
    """Return which entry of a team file has a value of the wrong type, for a message; '' where none is to blame."""
    kinds = get_type_hints(Terms, include_extras=True) | {"owners": list[Any]}
    for key, kind in kinds.items():
        if isinstance(values, dict) and key in values:
            try:
                Record(path, values).get(key, kind)
            except DamagedFile:
                return f" (see {key!r}{locate_key(key, text)})"
    return ""


def locate_key(key: str, text: bytes) -> str:
    """Return ', line N' of the first line of a JSON text that has this key; '' where none has it as it is written."""
    pattern = re.compile(re.escape(json.dumps(key).encode()) + rb"\s*:")
    lines = enumerate(text.split(b"\n"), start=1)
    return next((f", line {number}" for number, line in lines if pattern.search(line)), "")


def describe_team(team: Team) -> list[str]:
    """Return the fingerprint, the owners and the flags of a team."""
    terms = team.terms
    owners = [f"{card.name} ({card.address})" if card.address else card.name for card in team.cards]
    words = []
    for name, value in terms.config.items():
        values = value if isinstance(value, list | tuple) else [value]
        words += [f"--{name}", *map(str, values)]
    if terms.skip_after:
        words += ["--skip_after", f"{terms.skip_after:g}"]
    if terms.privacy:
        words += ["--epsilon", f"{terms.privacy.epsilon:g}"]
    elif not terms.has_scores:
        words.append("--no_scores")
    if terms.classes:
        words += ["--classes", *terms.classes]
    lines = [
        f"team      {team.fingerprint} (the team file's fingerprint: compare it once with the others, e.g. by phone)",
        f"owners    {', '.join(owners)}",
        f"flags     {show_text(join_words(words), 2000) or 'none'}",
    ]
    if terms.privacy is None:
        masks = masking.describe_masks(terms.secure_aggregation, terms.config, terms.skip_after, len(team.cards))
        lines.append(f"masks     {masks}")
    if terms.previous:
        lines.append(f"follows   team-{terms.previous.digest[:8]}, whose owners keep their test samples")
    return lines


def check_flags(flags: Mapping[str, Any]) -> None:
    """Raise UsageError of flags that a team cannot have."""
    fields = {field.name: field for field in dataclasses.fields(Config)}
    for name, value in flags.items():
        if name not in fields:
            raise UsageError(
                f"the team file has the unknown flag {reprlib.repr(name)}: install the version that made it."
            )
        if why := REFUSED.get(name) or REFUSED_VALUES.get((name, str(value))):
            raise UsageError(f"a team cannot have --{name}{'' if name in REFUSED else f' {value}'}: {why}.")
        if not fields[name].metadata["changes_results"] and name not in OF_EXECUTION:
            raise UsageError(f"--{name} is not a flag of a team: 'train --help' lists what each owner may choose.")


def check_terms(terms: Terms) -> None:
    """Raise UsageError where the parts of a team file do not go together."""
    if terms.skip_after is not None and not (terms.privacy or terms.secure_aggregation):
        if not 1 <= terms.skip_after < 1e9:
            raise UsageError(f"--skip_after is {terms.skip_after:g}: it must be at least 1 second.")
        check_gossip(terms, "--skip_after")
    if terms.classes is not None and len(set(terms.classes)) != max(2, len(terms.classes)):
        raise UsageError("--classes needs two names or more, all different.")
    if terms.previous and not re.fullmatch("[0-9a-f]{64}", terms.previous.digest):
        raise UsageError("the digest of the previous team in the team file is damaged: make the file again.")
    for name, value in list_files(terms.config).items():
        if name not in terms.files or value != short(value) or value in (".", ".."):
            raise UsageError(f"the team file names a file for --{name} by a path, or without a digest: make it again.")


def check_masked_rounds(terms: Terms, owners: int) -> None:
    """Raise UsageError unless every round of a team with --secure_aggregation or --epsilon is a sum over all owners."""
    if terms.privacy:
        if terms.skip_after is not None:
            raise UsageError(f"--epsilon does not allow --skip_after: {masking.NEEDS_ALL_OWNERS}.")
        check_private_terms(terms.privacy, terms.config, terms.classes)
    elif obstacle := masking.find_mask_obstacle(terms.config, terms.skip_after, owners):
        raise UsageError(f"this team cannot have --secure_aggregation: {obstacle}.")


def check_gossip(terms: Terms, why: str) -> None:
    """Raise UsageError unless the algorithm forgets an exchange that only one of its two ends has counted."""
    flags = terms.config
    is_plain = flags.get("protocol", "gossip") == "gossip" and flags.get("order", "atc") == "atc"
    if not is_plain or flags.get("recipe") == "skewed":
        raise UsageError(
            f"{why} needs plain --protocol gossip: other algorithms keep the error of a missed exchange for ever."
        )


def list_files(flags: Mapping[str, Any]) -> dict[str, str]:
    """Return the flags that name a file or a function in one."""
    return {
        name: value for name, value in flags.items()
        if is_own(value) or name in marked(Config, "file") and isinstance(value, str)
        and not (name == "tokenizer" and (value in WORDS or value.startswith("hf:")))
    }  # fmt: skip


def digest_file(path: Path, flag: str) -> str:
    """Return the SHA-256 of a file. Raise UsageError of weights that would have to be unpickled."""
    data = read_bytes(path.expanduser(), f"--{flag}", limit=float("inf"))
    if flag == "weights" and (data[8:9] != b"{" or path.suffix != ".safetensors"):
        raise UsageError(f"--weights {path}: a team takes only .safetensors files.")
    return hashlib.sha256(data).hexdigest()


def check_imports(team: Team, flag: str, path: Path) -> None:
    """Raise UsageError where a user's code imports other modules from its folder than the team file says."""
    digests = digest_imports(flag, path)
    for key, agreed in team.terms.files.items():
        if key.startswith(flag + IMPORTS) and digests.get(key) != agreed:
            raise UsageError(
                f"{name_files([key])} is missing beside {path}, or is not the one that the team agreed on: get it from "
                "its maker."
            )


def configure_owner(team: Team, code: Sequence[str], folder: Path | None = None, **own_flags: Any) -> Config:
    """Return the configuration of an owner: the team's flags, its own, and the defaults for its data. Files lie beside
    the team file; ``code`` names the functions that may run. Raise UsageError where a digest differs."""
    flags = recorded_fields(str(team.path), {"config": team.terms.config, "execution": {}}, Config)
    named = {short(one): one for one in code if is_own(one)}
    for name, value in list_files(flags).items():
        if is_own(value) and value not in named:
            raise UsageError(f"--{name} {reprlib.repr(value)} is code, which runs only if you allow it: read the file, "
                             "and name it with --code FILE.py:FUNCTION.")  # fmt: skip
        path = Path(named[value].rpartition(":")[0]) if is_own(value) else team.path.parent / value
        if not path.is_file() or digest_file(path, name) != team.terms.files[name]:
            raise UsageError(
                f"{path} is missing, or is not the file that the team agreed on for --{name}: get it from its maker."
            )
        if is_own(value):
            check_imports(team, name, path)
            allow(named[value])
        flags[name] = named[value] if is_own(value) else str(path)
    fixed = {"num_workers": len(team.cards), "partition": "natural", "engine": "threads"}
    if team.terms.secure_aggregation and masking.has_default_graph(flags):
        fixed["mode"] = "all"
    if team.terms.privacy is not None:
        fixed |= {name: getattr(Config, name) for name in (*REMEDIES, "keep_best")}
    own = {name: value for name, value in own_flags.items() if value is not None}
    defaults = {"batch_parts": 1, **recall_defaults(team, flags, folder)}
    config = make_config(Config, {**defaults, **flags, **fixed, **own}, varied=True)
    if is_older_team(team.terms.format):  # whose file cannot lose an ignored flag
        return config
    check_given(config, {name: value for name, value in flags.items() if value is not None})
    return config

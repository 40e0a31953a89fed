"""What can be checked of a ledger without training: signatures, chains, roots, that records fit together, and that
stored states are what was signed.

The first thing that is wrong is said in one line. What this cannot see: a worker that trained on something else than it
says, or not at all (``replay.py`` does), a ledger all of whose records were signed anew with other keys (unless the
public keys are given from elsewhere), and a tail that was cut off (unless a later round's chain hash is given from
elsewhere, an anchor).

Legend: N workers.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from decentralized.ledger.signing import signed_records
from decentralized.ledger.signing.keys import PUBLIC, is_digest, read_public
from decentralized.ledger.signing.signed_records import Ledger, Record
from decentralized.ledger.signing.store import Store
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.upgrade import is_older, upgrade_record
from decentralized.utils.errors import UsageError
from decentralized.utils.wording import count_noun


class Wrong(Exception):
    """The first thing that is wrong, in a line. ``worker``: whose doing it is, where that is proved."""

    def __init__(self, text: str, worker: int | None = None):
        super().__init__(text)
        self.worker = worker


@dataclass
class Checked:
    """A ledger whose records fit together. ``config``: its config.json as it was signed, without an upgrade;
    ``rounds``: the lines that close rounds; ``records``: those of each line, by worker; ``ended``: whether a last
    record closes it."""

    folder: Path
    config: dict[str, Any]
    rounds: list[dict[str, Any]]
    records: list[dict[int, Record]]
    ended: bool

    @property
    def workers(self) -> int:
        """N."""
        return len(self.records[0])

    @property
    def is_older(self) -> bool:
        """Whether an older version began the run."""
        return is_older(upgrade_record(self.config))

    def describe_size(self) -> str:
        """Return the numbers of recorded rounds and of workers. The first and the closing record are no rounds."""
        rounds = sum(line["kind"] == "round" for line in self.rounds)
        return f"{count_noun(rounds, 'recorded round')} of {count_noun(self.workers, 'worker')}"

    def after(self, r: int) -> dict[int, dict[str, str]]:
        """Digests of all workers' states after round r, which must be a recorded one."""
        at = next(i for i, line in enumerate(self.rounds) if line["round"] == r)
        return {k: record.what["after"] for k, record in self.records[at].items()}


def verify(folder: Path, keys: list[str] | None = None, anchors: Iterable[str] = ()) -> Checked:
    """Check a ledger. ``keys``: public keys (hex) that are known from elsewhere; ``anchors``: chain hashes of rounds,
    put down elsewhere while the run went.

    Raises :class:`Wrong`, and :class:`UsageError` where it is no ledger.
    """
    from decentralized.storage.run_files import read_record

    ledger = Ledger(folder)
    lines = ledger.rounds()
    config = read_record(RunFolder(folder).config_path, "config", "identity", "execution")
    workers, every = settings_of(config, folder)
    public, addresses = (told[:workers] for told in read_public(folder / PUBLIC))
    if len(public) < workers:
        raise Wrong(f"the run has {workers} workers, but {folder / PUBLIC} has keys for {len(public)}")
    for k, key in enumerate(public if keys is not None else ()):
        if keys[k : k + 1] != [key]:
            raise Wrong(f"the key of worker {k} differs from its known key", k)
    run = hashlib.sha256(RunFolder(folder).config_path.read_bytes()).hexdigest()
    found = in_rounds(ledger, public, run)
    known = {line["chain"] for line in lines}
    previous = dict.fromkeys(range(len(public)), signed_records.NO_RECORD)
    before, chain, records = {}, signed_records.NO_RECORD, []
    for at, line in enumerate(lines):
        r, kind = line["round"], line["kind"]
        here = found.pop((r, kind), {})
        name = {"start": "first record", "end": "closing record"}.get(kind, f"round {r}")
        then = lines[at - 1]["round"] if at else 0
        if (at == 0) != (kind == "start") or at == 0 != r:
            raise Wrong(f"{name}: the ledger must begin with exactly one first record of the workers")
        if at and (lines[at - 1]["kind"] == "end" or (r != then if kind == "end" else r <= then)):
            raise Wrong(f"{name} follows round {then}: the order was changed")
        for k in range(len(public)):
            if k not in here:
                raise Wrong(f"{name}: the record of worker {k} is missing: it was deleted")
            check_record(here[k], name, public[k], run, previous[k], before.get(k))
        if kind == "start":
            check_start(here, config, public, addresses)
        else:
            check_shards(here, name, records[0])
        if r - then > every:
            raise Wrong(f"{name} follows round {then}, but --ledger_every is {every}: records are missing")
        if kind == "round":
            check_rows(here, name, public, run)
        again = signed_records.closed(chain, r, [here[k].digest for k in range(len(public))])
        if again != {n: line.get(n) for n in again}:
            raise Wrong(f"{name}: the root or chain hash does not match its records and the previous round")
        before = {k: record.what["after"] for k, record in here.items()}
        previous, chain = {k: record.digest for k, record in here.items()}, line["chain"]
        records.append(here)
    if found:
        (r, kind), here = min(found.items())
        raise Wrong(f"round {r}: there are records of workers {sorted(here)} ({kind}), but the round is not closed: "
            "its line in rounds.jsonl was deleted, or the run was killed there (--resume closes it)")  # fmt: skip
    for anchor in anchors:
        if anchor not in known:
            raise Wrong(f"the anchor {anchor[:16]}... matches no round: later records were deleted or changed")
    return Checked(folder, config, lines, records, lines[-1]["kind"] == "end")


def check_store(folder: Path) -> int:
    """How many objects (rows, states) the store of a ledger has. Raises :class:`Wrong` where one was changed."""
    try:
        return Store(folder / "store").check()
    except UsageError as error:
        raise Wrong(str(error)) from error


def settings_of(config: dict[str, Any], folder: Path) -> tuple[int, int]:
    """N, and the most rounds from one record to the next."""
    fields = config["config"] if isinstance(config["config"], dict) else {}
    workers, every = (fields.get(name) for name in ("num_workers", "ledger_every"))
    identity = config["identity"] if isinstance(config["identity"], dict) else {}
    if not all(type(n) is int and n > 0 for n in (workers, every)) or not isinstance(identity.get("digest"), str):
        raise UsageError(f"{RunFolder(folder).config_path} is damaged: it is not the record of a run.")
    return workers, every


def in_rounds(ledger: Ledger, public: list[str], run: str) -> dict[tuple[int, str], dict[int, Record]]:
    """The records of each round and kind, by worker."""
    found: dict[tuple[int, str], dict[int, Record]] = {}
    for part in ledger.parts():
        last: dict[int, tuple[int, int]] = {}
        for record in part:
            r, k, kind = record.round, record.worker, record.kind
            if k >= len(public):
                raise Wrong(f"round {r}: there is a record of worker {k}, but the run has {len(public)} workers")
            here = found.setdefault((r, kind), {})
            if here.setdefault(k, record).digest != record.digest:
                both = (here[k], record)
                if all(one.what["run"] == run and signed_records.is_signed(one.envelope, public[k]) for one in both):
                    raise Wrong(f"round {r}: worker {k} signed two different records", k)
                raise Wrong(f"round {r}: there are two records of worker {k}, and one of them is not from this worker "
                            "or not from this run")  # fmt: skip
            place = (r, kind == "end")
            if place < last.get(k, (0, 0)):
                raise Wrong(f"worker {k}: the record of round {r} follows that of round {last[k][0]}: the order was "
                            "changed")  # fmt: skip
            last[k] = place
    return found


def check_start(
    records: Mapping[int, Record], config: dict[str, Any], public: list[str], addresses: list[str | None]
) -> None:
    """What workers state before the first round is what config.json and keys.json say."""
    for k, record in records.items():
        if record.what["data"] != config["identity"]["digest"] or record.what["key"] != public[k]:
            raise Wrong(f"first record: worker {k} signed different data, or a different key", k)
        if record.what["address"] != addresses[k]:
            raise Wrong(f"first record: worker {k} signed an address other than the one in {PUBLIC}, which was changed")
        if record.what["environment"].get("execution") != config["execution"]:
            raise Wrong(f"first record: worker {k} signed an execution other than the one in config.json", k)


def check_shards(records: Mapping[int, Record], name: str, starts: Mapping[int, Record]) -> None:
    """What a worker committed to at the start it cannot change."""
    for k, record in records.items():
        if record.what["shard"] != starts[k].what["shard"]:
            raise Wrong(f"{name}: worker {k} committed to different samples in its first record", k)


def check_record(
    record: Record, name: str, public: str, run: str, previous: str, before: Mapping[str, str] | None
) -> None:
    """One record against its key, its run and the same worker's record before."""
    k, what = record.worker, record.what
    if not signed_records.is_signed(record.envelope, public):
        raise Wrong(f"{name}: the signature of worker {k} is invalid (forged, or the record was changed after signing)")
    if signed_records.digest_of(signed_records.record_payload(record.kind, what)) != record.digest:
        raise Wrong(f"{name}: the record of worker {k} has an invalid format (subject or encoding)", k)
    if what["run"] != run:
        raise Wrong(f"{name}: worker {k} signed this record for a different run (another config.json)")
    if what["previous"] != previous:
        raise Wrong(f"{name}: the record of worker {k} does not follow its previous one: a record was deleted, "
                    "inserted or moved")  # fmt: skip
    if record.kind == "round" and before is not None and what["before"] != before:
        raise Wrong(
            f"{name}: the initial state of worker {k} differs from its state at the end of the previous round", k
        )
    if record.kind == "end" and what["after"] != before:
        raise Wrong(f"{name}: the final state of worker {k} differs from its state after the last round", k)


def check_rows(records: Mapping[int, Record], name: str, public: list[str], run: str) -> None:
    """What was received is what was sent."""
    for k, record in records.items():
        for got in record.what["received"]:
            j, row = got["worker"], got["row"]
            if j not in records or j == k:
                raise Wrong(f"{name}: worker {k} reports parameters from worker {j}, which does not exist", k)
            if (row, got["signature"]) == (records[j].what["sent"], records[j].what["signature"]):
                continue
            message = signed_records.sent_message(run, record.round, j, row)
            if row != records[j].what["sent"] and signed_records.has_sent(public[j], message, got["signature"]):
                raise Wrong(f"{name}: worker {j} sent worker {k} parameters that differ from its record, and signed "
                            "both (different parameters to different neighbours)", j)  # fmt: skip
            raise Wrong(f"{name}: worker {k} reports parameters of worker {j} that were never sent", k)
        message = signed_records.sent_message(run, record.round, k, record.what["sent"])
        if not signed_records.has_sent(public[k], message, record.what["signature"]):
            raise Wrong(f"{name}: worker {k} did not sign the parameters that it sent", k)


def two_heads(mine: Checked, theirs: Checked) -> list[tuple[int, int]]:
    """(round, worker) of records that one worker signed differently in two ledgers of one run: whoever signs two
    records of a round is convicted by them alone."""
    found = []
    other = {(record.round, record.kind, k): record for here in theirs.records for k, record in here.items()}
    for here in mine.records:
        for k, record in here.items():
            twin = other.get((record.round, record.kind, k))
            if twin is not None and twin.digest != record.digest:
                found.append((record.round, k))
    return found


def read_anchors(path: Path) -> list[str]:
    """Chain hashes, one a line (``--anchor`` of verify). Raises :class:`UsageError` where a line is none."""
    from decentralized.utils.decoding import read_lines

    found = []
    for number, line in read_lines(path, "--anchor"):
        words = line.split()
        if words:
            if not is_digest(words[-1]):
                raise UsageError(
                    f"--anchor {path}, line {number}: the line must end with a chain hash of 64 hexadecimal digits."
                )
            found.append(words[-1])
    if not found:
        raise UsageError(f"--anchor {path} contains no chain hash: 'python -m ledger anchor' prints them.")
    return found

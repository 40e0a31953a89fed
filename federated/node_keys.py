"""Who a node is, proved by a key, whoever registered it with Flower.

Flower lets in every node whose key somebody registered, and does not tie what a node says to its key: not the
``partition-id`` that it claims, and not its replies. So the server has an allow-list of its own, the public key
of each worker, and puts a fresh random challenge into every message. A node signs a statement: who it is, what
it was asked, and what it answers. The server builds the same statement from what it sent and received, so
anything altered, swapped or replayed does not verify.

Nothing here knows Flower.
"""

from __future__ import annotations

import dataclasses
import secrets
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any, TypeAlias

from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import load_pem_public_key, load_ssh_private_key, load_ssh_public_key

from decentralized.federated.exchange import Arrays, Reply
from decentralized.utils.digest import digest_json, digest_tensors
from decentralized.utils.errors import UsageError

PrivateKey: TypeAlias = ec.EllipticCurvePrivateKey
PublicKey: TypeAlias = ec.EllipticCurvePublicKey

ALGORITHM = ec.ECDSA(hashes.SHA384())
MAKE_KEYS = "create valid keys with federated/certificates.sh"


@dataclass(frozen=True)
class Question:
    """What makes one message of the server unlike any other: the run, the node it goes to, the challenge."""

    run: int
    node: int
    challenge: str = field(default_factory=lambda: secrets.token_hex(16))


def introduction(question: Question, worker: int, fingerprint: str) -> dict[str, Any]:
    """The statement of a node that says which worker it is and what data it has."""
    return {"says": "introduction", **dataclasses.asdict(question), "worker": worker, "fingerprint": fingerprint}


def training(question: Question, worker: int, r: int, asked: Arrays, reply: Reply) -> dict[str, Any]:
    """The statement of a worker that was ``asked`` to train a model in round ``r``."""
    return {
        "says": "training",
        **dataclasses.asdict(question),
        "worker": worker,
        "round": r,
        "asked": digest_tensors(asked),
        "arrays": digest_tensors(reply.arrays),
        "loss": reply.loss,
    }


def sign(key: PrivateKey, statement: Mapping[str, Any]) -> bytes:
    """The signature of a statement."""
    return key.sign(digest_json(statement).encode(), ALGORITHM)


def is_signed(key: PublicKey, statement: Mapping[str, Any], signature: bytes) -> bool:
    """Whether the owner of ``key`` signed exactly this statement."""
    try:
        key.verify(signature, digest_json(statement).encode(), ALGORITHM)
    except InvalidSignature:
        return False
    return True


def read_private_key(file: Path) -> PrivateKey:
    """A node's own key. Raises :class:`UsageError` for anything but an elliptic-curve key without a passphrase."""
    load = partial(load_ssh_private_key, password=None)
    return _read_key(file, load, "private key without a passphrase")


def read_allow_list(folder: Path, workers: int) -> list[PublicKey]:
    """The public key of each worker K, in ``folder``/node-K.pub. Raises :class:`UsageError` where one is
    missing or of another kind, or where two workers have the same: one node could then be both."""
    keys = [_read_key(folder / f"node-{worker}.pub", load_ssh_public_key, "public key") for worker in range(workers)]
    for worker, key in enumerate(keys):
        if key in keys[:worker]:
            raise UsageError(
                f"workers {keys.index(key)} and {worker} have the same key in {folder}: use a separate key for each "
                "worker."
            )
    return keys


def is_listed(keys: list[PublicKey], public: bytes) -> bool:
    """Whether a public key, in PEM as Flower keeps it, is one of the workers'."""
    return load_pem_public_key(public) in keys


def _read_key(file: Path, load: Callable[[bytes], object], kind: str) -> Any:
    try:
        content = file.expanduser().read_bytes()
    except OSError as error:
        raise UsageError(f"cannot read the key {file} ({error.strerror}): {MAKE_KEYS}.") from None
    try:
        key = load(content)
    except (ValueError, TypeError, UnsupportedAlgorithm):  # TypeError: it has a passphrase
        raise UsageError(f"{file} is not an OpenSSH {kind}: {MAKE_KEYS}.") from None
    if not isinstance(key, (PrivateKey, PublicKey)):
        raise UsageError(f"{file} is not an elliptic-curve key: {MAKE_KEYS}.")
    return key

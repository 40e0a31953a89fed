"""Identify an owner by a private key, which stays on its machine, and a card, which it sends to the others.

A certificate has a P-256 key (gRPC refuses Ed25519), names the owner and not its host, is no authority, and is valid
from 2020 to 9999, so clocks do not matter. The exchange key, X25519, gives each pair of owners a common secret.
"""

from __future__ import annotations

import datetime
import json
import os
import re
import reprlib
from dataclasses import asdict, dataclass, field, fields, replace
from pathlib import Path
from typing import Any

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from decentralized.peers.links.addresses import split_address
from decentralized.utils.errors import UsageError
from decentralized.utils.files import flush_folder, make_flushed_folder, parse_json, read_bytes, replaced

NAME = re.compile(r"(?!(con|prn|aux|nul|com\d|lpt\d)$)[a-z0-9][a-z0-9_-]{0,31}")  # Windows has no such files
TLS_HOST = "owner.invalid"  # in every certificate: a caller trusts only the one that it expects
VALIDITY = datetime.datetime(2020, 1, 1, tzinfo=datetime.UTC), datetime.datetime(9999, 1, 1, tzinfo=datetime.UTC)
NO_ONE = 0o077  # permissions that a private key must not give
LARGEST_FILE = 10_000  # bytes of a key or a card
PEM = serialization.Encoding.PEM


@dataclass(frozen=True)
class Card:
    """Tell the others about an owner. It holds no secret. An owner without an address only dials."""

    name: str
    address: str | None
    certificate: str
    exchange_key: str

    @classmethod
    def from_record(cls, record: Any, where: str) -> Card:
        """Check what a file says of an owner. ``where`` names the record in errors."""
        names = [one.name for one in fields(cls)]
        if isinstance(record, dict) and "private_tls_key" in record:
            raise UsageError(f"{where} is a private key, which must stay with its owner: use the file NAME.card.")
        if not isinstance(record, dict) or set(record) != set(names):
            raise UsageError(f"{where} is not an owner's card: it must have exactly the keys {', '.join(names)}.")
        card = cls(**record)
        check_name(card.name, f"the name in {where}")
        if card.address is not None:
            split_address(card.address, f"the address of {card.name} in {where}")
        advice = f"ask {card.name} for its card again"
        if not _is_certificate(card.certificate, card.name):
            raise UsageError(f"the certificate in {where} is damaged, or is not that of {card.name}: {advice}.")
        if not _is_exchange_key(card.exchange_key):
            raise UsageError(f"the exchange key of {card.name} in {where} is damaged: {advice}.")
        return card

    def record(self) -> dict[str, Any]:
        """Return the card as JSON holds it."""
        return asdict(self)


@dataclass(frozen=True)
class Key:
    """Prove who an owner is. ``tls_key``: the private key of the card's certificate, as PEM."""

    card: Card
    tls_key: bytes = field(repr=False)
    exchange_key: X25519PrivateKey = field(repr=False, compare=False)

    @property
    def name(self) -> str:
        """Return the owner's name."""
        return self.card.name

    def derive_secret(self, other: Card, context: bytes) -> bytes:
        """Return 32 bytes that only this owner and the other one can compute. Each context gives other ones."""
        shared = self.exchange_key.exchange(X25519PublicKey.from_public_bytes(bytes.fromhex(other.exchange_key)))
        pair = "".join(sorted((self.card.exchange_key, other.exchange_key)))
        return HKDF(hashes.SHA256(), 32, salt=bytes.fromhex(pair), info=context).derive(shared)


def check_name(name: object, where: str) -> None:
    """Raise UsageError for what cannot be the name of an owner, and of its files on any system."""
    if not (isinstance(name, str) and NAME.fullmatch(name)):
        raise UsageError(
            f"{where} is {reprlib.repr(name)}: use up to 32 small letters (a-z), digits, - and _, beginning with a "
            "letter or a digit, and no name of a device such as nul."
        )


def read_card(path: Path) -> Card:
    """Read and check the file NAME.card."""
    return Card.from_record(_read_record(path, "the card"), str(path))


def make_key(name: str, address: str | None, folder: Path) -> Key:
    """Write NAME.key, unless it is there, and NAME.card with this address."""
    check_name(name, "the owner's name")
    if address is not None:
        split_address(address, "the address")
    path = folder / f"{name}.key"
    try:
        if not os.path.lexists(path):
            _write_private(path, _generate_record(name))
        key = _read_private(path)
        if key.name != name:
            raise UsageError(f"{path} is the key of {key.name}: rename it to {key.name}.key.")
        key = replace(key, card=replace(key.card, address=address))
        with replaced(path.with_suffix(".card")) as temporary:
            temporary.write_bytes(_format_record(key.card.record()))
    except OSError as error:
        raise UsageError(f"cannot write the key of {name} to {folder}: {error.strerror}.") from error
    return key


def read_key(path: Path) -> Key:
    """Read the file NAME.key. Its card has the address of NAME.card beside it, and none where that is missing."""
    key = _read_private(path)
    try:
        card = read_card(path.with_suffix(".card"))
    except UsageError:
        return key
    return replace(key, card=card) if replace(card, address=None) == key.card else key


def _generate_record(name: str) -> dict[str, Any]:
    tls_key, exchange_key = ec.generate_private_key(ec.SECP256R1()), X25519PrivateKey.generate()
    subject = _make_subject(name)
    certificate = (
        x509.CertificateBuilder(subject, subject, tls_key.public_key(), x509.random_serial_number(), *VALIDITY)
        .add_extension(x509.SubjectAlternativeName([x509.DNSName(TLS_HOST)]), critical=False)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .sign(tls_key, hashes.SHA256())
    )
    private = tls_key.private_bytes(PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    card = Card(name, None, certificate.public_bytes(PEM).decode(), exchange_key.public_key().public_bytes_raw().hex())
    return {
        "card": card.record(),
        "private_tls_key": private.decode(),
        "private_exchange_key": exchange_key.private_bytes_raw().hex(),
    }


def _write_private(path: Path, record: dict[str, Any]) -> None:
    make_flushed_folder(path.parent)
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    try:
        with os.fdopen(descriptor, "wb") as file:
            file.write(_format_record(record))
            file.flush()
            os.fsync(file.fileno())
    except BaseException:
        path.unlink()  # half a key would never be replaced
        raise
    flush_folder(path.parent)


def _read_private(path: Path) -> Key:
    record = _read_record(path, "the private key")
    if not isinstance(record, dict) or "private_tls_key" not in record:
        raise UsageError(f"{path} is not an owner's private key: use the file NAME.key.")
    if os.name == "posix" and path.stat().st_mode & NO_ONE:
        raise UsageError(f"{path} is readable by other users: run chmod 600 on it.")
    try:
        card, tls_key = Card.from_record(record["card"], str(path)), record["private_tls_key"].encode()
        exchange_key = X25519PrivateKey.from_private_bytes(bytes.fromhex(record["private_exchange_key"]))
        certified = x509.load_pem_x509_certificate(card.certificate.encode()).public_key()
        if serialization.load_pem_private_key(tls_key, None).public_key() != certified:
            raise ValueError("the key is not that of the certificate")
        if exchange_key.public_key().public_bytes_raw().hex() != card.exchange_key:
            raise ValueError("the exchange key is not that of the card")
    except (AttributeError, KeyError, TypeError, ValueError, UnsupportedAlgorithm) as error:
        raise UsageError(f"{path} is damaged: restore it, or make a new key and a new team.") from error
    return Key(card, tls_key, exchange_key)


def _read_record(path: Path, what: str) -> Any:
    data = read_bytes(path, what, LARGEST_FILE)
    try:
        return parse_json(data)
    except ValueError as error:
        raise UsageError(f"cannot read {what} {path}: it is damaged, or another kind of file.") from error


def _format_record(record: dict[str, Any]) -> bytes:
    return f"{json.dumps(record, indent=2)}\n".encode()


def _make_subject(name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name)])


def _is_certificate(text: object, name: str) -> bool:
    """Return whether a text is exactly one certificate of the kind that :func:`make_key` gives this owner."""
    if not isinstance(text, str) or len(text) > LARGEST_FILE:
        return False
    try:
        certificate = x509.load_pem_x509_certificate(text.encode())
        certificate.verify_directly_issued_by(certificate)
        key, find_extension = certificate.public_key(), certificate.extensions.get_extension_for_class
        return (
            certificate.public_bytes(PEM).decode() == text
            and certificate.subject == _make_subject(name)
            and isinstance(key, ec.EllipticCurvePublicKey)
            and isinstance(key.curve, ec.SECP256R1)
            and (certificate.not_valid_before_utc, certificate.not_valid_after_utc) == VALIDITY
            and not find_extension(x509.BasicConstraints).value.ca
            and list(find_extension(x509.SubjectAlternativeName).value) == [x509.DNSName(TLS_HOST)]
        )
    except (
        TypeError, ValueError, InvalidSignature, UnsupportedAlgorithm, x509.DuplicateExtension, x509.ExtensionNotFound,
        x509.InvalidVersion,
    ):  # fmt: skip
        return False


def _is_exchange_key(text: object) -> bool:
    if not (isinstance(text, str) and re.fullmatch("[0-9a-f]{64}", text)):
        return False
    try:  # some points would give everybody the same secret
        X25519PrivateKey.generate().exchange(X25519PublicKey.from_public_bytes(bytes.fromhex(text)))
    except ValueError:
        return False
    return True

"""Keys, cards and addresses."""

from __future__ import annotations

import errno
import json
import socket

import pytest

from decentralized.peers.links.addresses import find_own_addresses, is_loopback, split_address
from decentralized.peers.links.owner_keys import Card, make_key, read_card, read_key
from decentralized.peers.links.routes import describe_routes
from decentralized.utils.errors import UsageError


def test_a_key_is_private_and_never_replaced(tmp_path):
    first, path = make_key("bonn", "bonn.example.org:7400", tmp_path / "keys"), tmp_path / "keys/bonn.key"
    content = path.read_bytes()
    assert path.stat().st_mode & 0o777 == 0o600 and read_key(path) == first and "PRIVATE" not in repr(first)
    moved = make_key("bonn", "[2001:db8::1]:1", path.parent)
    assert path.read_bytes() == content and moved.card.certificate == first.card.certificate
    assert read_card(path.with_suffix(".card")) == moved.card == read_key(path).card != first.card
    path.with_suffix(".card").unlink()
    assert read_key(path).card.address is None
    path.chmod(0o640)
    with pytest.raises(UsageError, match="chmod 600"):
        read_key(path)


def test_a_secret_belongs_to_one_pair_and_context(tmp_path):
    a, b, c = (make_key(name, None, tmp_path) for name in "abc")
    secret = a.derive_secret(b.card, b"x")
    assert len(secret) == 32 and secret == b.derive_secret(a.card, b"x")
    assert secret not in (a.derive_secret(b.card, b"y"), a.derive_secret(c.card, b"x"), c.derive_secret(b.card, b"x"))


@pytest.mark.parametrize("name", ["", "Bonn", "../x", "a.b", "-a", "a b", "a\n", "nul", "com1", "ü", "a" * 33])
def test_bad_names_are_refused(name, tmp_path):
    with pytest.raises(UsageError, match="small letters"):
        make_key(name, None, tmp_path)
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("address", [
    "bonn", "bonn:0", "bonn:65536", ":1", "::1:7", "[1.2.3.4]:1", "1.2.3:4", "0:1", "a b:1", "a:1\n", "http://a:1",
    "unix:/x", "0.0.0.0:1", "[::]:1", "[::ffff:0.0.0.0]:1", "a." * 200 + "a:1", 7,
])  # fmt: skip
def test_bad_addresses_are_refused(address):
    with pytest.raises(UsageError, match="^it is .{1,200}$"):
        split_address(address, "it")


def test_addresses_are_read():
    assert split_address("[::1]:80", "") == ("::1", 80) and split_address("0.0.0.0:1", "", True) == ("0.0.0.0", 1)
    assert all(map(is_loopback, ["127.0.0.2:1", "[::1]:1", "LocalHost:1"]))
    assert not any(map(is_loopback, ["10.0.0.1:1", "localhost.example.org:1"]))


def test_an_address_of_another_machine_is_a_line(monkeypatch):
    def refuse(self, target):
        raise OSError(errno.EADDRNOTAVAIL, "Cannot assign requested address")

    monkeypatch.setattr(socket.socket, "bind", refuse)
    with pytest.raises(UsageError, match="127.0.0.1:7400: it is not an address of this machine.*--listen"):
        find_own_addresses("127.0.0.1:7400", False)


def test_every_part_of_a_card_is_checked(tmp_path):
    good, other = (make_key(name, None, tmp_path).card.record() for name in ("bonn", "graz"))
    certificate = good["certificate"]
    changed = certificate[:300] + ("A" if certificate[300] != "A" else "B") + certificate[301:]
    wrong = {
        "name": [None, "graz"], "address": [1, "x"], "more": [1],
        "certificate": [None, "", "\ud800", other["certificate"], certificate + other["certificate"], changed],
        "exchange_key": [None, "zz" * 32, "00" * 32, "ab"],
    }  # fmt: skip
    for record in [[], {}, *(good | {name: value} for name, values in wrong.items() for value in values)]:
        with pytest.raises(UsageError, match="the file"):
            Card.from_record(record, "the file")


def test_files_of_the_wrong_kind_are_named(tmp_path):
    make_key("bonn", None, tmp_path), make_key("graz", None, tmp_path)
    key, card = tmp_path / "bonn.key", tmp_path / "bonn.card"
    with pytest.raises(UsageError, match="is a private key"):
        read_card(key)
    with pytest.raises(UsageError, match="not an owner's private key"):
        read_key(card)
    with pytest.raises(UsageError, match="cannot write the key"):
        make_key("bonn", None, card)
    own, other = json.loads(key.read_text()), json.loads((tmp_path / "graz.key").read_text())
    for text in ("", "{", *(json.dumps(own | {part: value}) for part in own for value in (other[part], 1))):
        key.write_text(text)
        with pytest.raises(UsageError, match="damaged"):
            read_key(key)


def test_routes_are_described():
    cards = [Card(name, f"{name}:1" if name in "bd" else None, "", "") for name in "abcd"]
    assert describe_routes(cards, 0, frozenset()) == [
        "a connects to b at b:1 and d at d:1.",
        "Nobody connects to a, so it opens no port.",
        "Messages to and from c go through b, encrypted: b cannot read them, but must be running.",
    ]
    assert describe_routes(cards, 3, frozenset({1})) == [
        "d connects to nobody.",
        "d listens at d:1 for a and c.",
        "d relays encrypted messages between a and c, which have no address.",
    ]
    with pytest.raises(UsageError, match="no owner that takes part has an address"):
        describe_routes(cards, 0, frozenset({1, 3}))

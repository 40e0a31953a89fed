"""Addresses of owners, HOST:PORT or [IPv6]:PORT: which of them this machine can listen at, and which it reaches
through a proxy.

Proxies are read as pip and curl read them. gRPC itself reads only variables in small letters, and only values that
begin with http://. It ignores all others without a word.
"""

from __future__ import annotations

import base64
import contextlib
import errno
import ipaddress
import os
import re
import reprlib
import socket
import urllib.parse
import urllib.request
from dataclasses import dataclass, field

from decentralized.utils.errors import UsageError

LABEL = r"[A-Za-z0-9_](?:[A-Za-z0-9_-]{0,61}[A-Za-z0-9_])?"
ADDRESS = re.compile(rf"(?:\[([0-9A-Fa-f:.]{{2,45}})\]|({LABEL}(?:\.{LABEL})*)):([0-9]{{1,5}})")
LONGEST = 260  # characters
SCHEMES = ("grpc", "https", "http", "all")  # of the variables SCHEME_proxy; the first that is set counts
EXEMPTIONS = ("no_grpc_proxy", "no_proxy", "NO_PROXY")


def split_address(address: object, where: str, may_be_wildcard: bool = False) -> tuple[str, int]:
    """Return the host, without brackets, and the port. ``where`` names the address in errors."""
    found = ADDRESS.fullmatch(address) if isinstance(address, str) and len(address) <= LONGEST else None
    host = (found[1] or found[2]) if found else ""
    number = _parse_number(host)
    if found and found[1]:
        is_host = isinstance(number, ipaddress.IPv6Address)
    else:
        is_host = number is not None or not host.rpartition(".")[2].isdigit()
    if not (found and is_host and 0 < int(found[3]) < 65536):
        raise UsageError(
            f"{where} is {reprlib.repr(address)}: write HOST:PORT or [IPv6]:PORT with a port from 1 to 65535, as in "
            "bonn.example.org:7400."
        )
    if number is not None and _is_wildcard(number) and not may_be_wildcard:
        raise UsageError(f"{where} is {address}, which nobody can dial: give the machine's host name or IP address.")
    return host, int(found[3])


def is_loopback(address: str) -> bool:
    """Return whether an address, as it is written, means the machine that uses it."""
    host = address.rpartition(":")[0].strip("[]").lower()
    number = _parse_number(host)
    return number.is_loopback if number is not None else host.rpartition(".")[2] == "localhost"


def find_own_addresses(address: str, may_be_wildcard: bool) -> list[str]:
    """Return an address in numbers, as far as they are this machine's. Raise UsageError where none is, or where the
    port is taken: gRPC would not tell why it cannot listen."""
    host, port = split_address(address, "the address to listen at", may_be_wildcard)
    advice = "behind a forwarded port, give this machine's own address by --listen HOST:PORT"
    try:
        candidates = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    except OSError as error:
        raise UsageError(f"cannot listen at {address}: the name {host} is not known here; {advice}.") from error
    own = []
    for family, kind, _, _, target in candidates:
        number = str(target[0])
        if _is_wildcard(ipaddress.ip_address(number)) and not may_be_wildcard:
            continue
        try:
            with socket.socket(family, kind) as probe:
                if os.name == "posix":  # as gRPC does, so that a restart need not wait for old connections
                    probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                probe.bind(target)
        except OSError as error:
            if error.errno in (errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT):
                continue
            is_taken = error.errno == errno.EADDRINUSE
            reason = "the port is in use; end the program that has it" if is_taken else f"{error.strerror}; allow it"
            raise UsageError(f"cannot listen at {address}: {reason}, or choose another port.") from error
        own.append(f"[{number}]:{port}" if family == socket.AF_INET6 else f"{number}:{port}")
    if not own:
        raise UsageError(f"cannot listen at {address}: it is not an address of this machine; {advice}.")
    return list(dict.fromkeys(own))


def _is_wildcard(number: ipaddress.IPv4Address | ipaddress.IPv6Address) -> bool:
    return (getattr(number, "ipv4_mapped", None) or number).is_unspecified


def _parse_number(host: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    try:
        return ipaddress.ip_address(host)
    except ValueError:
        return None


# ---- proxies


class UnusableProxy(ValueError):
    """Say why the proxy of the environment cannot carry calls. The text has no password."""


@dataclass(frozen=True)
class Proxy:
    """Hold the HOST:PORT of a proxy, and the USER:PASSWORD for it if it needs one."""

    address: str
    login: bytes = field(default=b"", repr=False)

    def list_options(self) -> list[tuple[str, str]]:
        """Return the options of a channel that goes through this proxy."""
        options = [("grpc.http_proxy", f"http://{self.address}")]
        if self.login:  # within the address gRPC would refuse a password with an @
            token = base64.b64encode(self.login).decode()
            options.append(("grpc.http_connect_headers", f"Proxy-Authorization:Basic {token}"))
        return options


def find_proxy(address: str) -> Proxy | None:
    """Return the proxy for calls to HOST:PORT, if there is one. Raise UnusableProxy where gRPC cannot use it."""
    values = urllib.request.getproxies()
    scheme = next((scheme for scheme in SCHEMES if values.get(scheme, "").strip()), None)
    if scheme is None or _is_exempt(address):
        return None
    return _parse_proxy(values[scheme].strip(), f"{scheme}_proxy")


def _parse_proxy(value: str, variable: str) -> Proxy:
    advice = "write it as http://HOST:PORT"
    try:
        url = urllib.parse.urlsplit(value if "://" in value else f"http://{value}")
        port = url.port or 80
    except ValueError:
        raise UnusableProxy(f"{variable} cannot be read: {advice}") from None  # the cause may quote a password
    if url.scheme != "http":
        raise UnusableProxy(f"{variable} begins with {url.scheme}://, but only HTTP proxies can be used: {advice}")
    if not url.hostname:
        raise UnusableProxy(f"{variable} names no host: {advice}")
    host = f"[{url.hostname}]" if ":" in url.hostname else url.hostname
    login = f"{url.username}:{url.password or ''}" if url.username else ""
    return Proxy(f"{host}:{port}", urllib.parse.unquote_to_bytes(login))


def _is_exempt(address: str) -> bool:
    """Return whether no_proxy lists an address: by its name, by the end of its name, or by a range of numbers."""
    if urllib.request.proxy_bypass(address):
        return True
    host = address.rpartition(":")[0].strip("[]").lower()
    entries = ",".join(os.environ.get(variable, "") for variable in EXEMPTIONS).replace(",", " ").split()
    for entry in entries:
        if f".{host}".endswith(f".{entry.lstrip('*.').lower()}"):
            return True
        with contextlib.suppress(ValueError):  # one of the two is a name
            if ipaddress.ip_address(host) in ipaddress.ip_network(entry, strict=False):
                return True
    return False

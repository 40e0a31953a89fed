"""The proxy that the environment names, in the spellings that pip and curl take.

gRPC itself reads only variables in small letters, and only values that begin with http://. It ignores all others
without a word.
"""

from __future__ import annotations

import base64
import contextlib
import ipaddress
import os
import urllib.parse
import urllib.request
from dataclasses import dataclass, field

SCHEMES = ("grpc", "https", "http", "all")  # of the variables SCHEME_proxy; the first that is set counts
EXEMPTIONS = ("no_grpc_proxy", "no_proxy", "NO_PROXY")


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

"""``flower-superlink`` with a fence: other machines reach what nodes use, and nothing else.

    python -m federated.superlink --host 0.0.0.0 --port 8000 ...        all options are flower-superlink's

Flower 1.41 answers everything on one port. ``/v1/fleet/`` is what nodes use, and node authentication guards
it. Nothing guards the rest, and it includes ``/v1/control/``: registering nodes, and starting runs, which
execute code on every node. Behind the fence, the rest is for connections from the server's own machine.

Nodes sign the time, and Flower answers "Invalid SuperNode authentication" where a clock is off: a node then ends
without a word. Here both sides are told.

A run needs the keys of its nodes (server.py), unless the server listens only on a loopback address.
"""

from __future__ import annotations

import ipaddress
import json
import logging
import os
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from typing import Any

FOR_NODES = "/v1/fleet/"
FIRST = (f"{FOR_NODES}register-node", f"{FOR_NODES}activate-node")  # what a node asks first
AHEAD, BEHIND = 5, 305  # seconds that Flower lets a node's clock be off
NOT_ACTIVATED = 2004  # Flower's code for a node that may not take part; a node shows what comes with it
HOST_VARIABLE = "DECENTRALIZED_SUPERLINK_HOST"  # Flower does not tell a ServerApp where its server listens


def fenced(app: Callable) -> Callable:
    """The ASGI application with the fence around it."""

    async def answer(scope: Mapping[str, Any], receive: Callable, send: Callable) -> None:
        if scope["type"] == "http" and scope["path"].startswith(FOR_NODES):
            await app(scope, receive, told_of_clocks(scope, send))
        elif scope["type"] == "lifespan" or from_here(scope):
            await app(scope, receive, send)
        elif scope["type"] == "http":
            headers = [(b"content-type", b"text/plain")]
            await send({"type": "http.response.start", "status": 403, "headers": headers})
            await send({"type": "http.response.body", "body": b"only from the server's own machine\n"})

    return answer


def from_here(scope: Mapping[str, Any]) -> bool:
    """Whether both ends of the connection have the same address: then both are this machine."""
    client, server = scope.get("client"), scope.get("server")
    return bool(client and server) and client[0] == server[0]


def told_of_clocks(scope: Mapping[str, Any], send: Callable) -> Callable:
    """``send`` that says so where Flower refuses a node for its clock."""
    ended = False

    async def answer(event: Mapping[str, Any]) -> None:
        nonlocal ended
        wrong = clock_of(scope) if event.get("status") == 401 else None
        if wrong:
            print(f"refused a node at {(scope.get('client') or ['?'])[0]}: its {wrong}", flush=True)
        if wrong and scope["path"] in FIRST:
            ended = True
            told = {"code": NOT_ACTIVATED, "detail": f"Invalid SuperNode authentication: this node's {wrong}"}
            headers = [(b"content-type", b"application/json")]
            await send({"type": "http.response.start", "status": 412, "headers": headers})
            await send({"type": "http.response.body", "body": json.dumps(told).encode()})
        elif not ended:
            await send(event)

    return answer


def clock_of(scope: Mapping[str, Any]) -> str | None:
    """What is wrong with the clock by which a request was signed; None where nothing is."""
    signed = dict(scope["headers"]).get(b"flwr-timestamp", b"").decode("latin-1")
    try:
        ahead = (datetime.fromisoformat(signed) - datetime.now(UTC)).total_seconds()
    except (TypeError, ValueError):  # no time, or one without a zone
        return None
    if -BEHIND < ahead < AHEAD:
        return None
    off = f"{abs(ahead):.0f} s {'ahead of' if ahead > 0 else 'behind'} the server's"
    return f"clock is {off} (allowed: at most {AHEAD} s ahead and {BEHIND} s behind): synchronize both clocks with NTP"


def is_local_simulation() -> bool:
    """Return whether the server that has started this process takes only nodes of its own machine."""
    host = os.environ.get(HOST_VARIABLE, "")
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def main() -> None:
    """What flower-superlink does, with the fence around its application. No proxy is believed about where
    a connection comes from."""
    import uvicorn
    from flwr.supercore.http_logging import get_uvicorn_log_config
    from flwr.superlink.cli.flower_superlink import SuperLinkLifespan, _parse_superlink_lifespan_config
    from flwr.superlink.main import create_app

    config = _parse_superlink_lifespan_config()
    os.environ[HOST_VARIABLE] = config.host
    uvicorn.run(
        fenced(create_app(config, SuperLinkLifespan)),
        host=config.host,
        port=config.port,
        ssl_keyfile=config.ssl_keyfile,
        ssl_certfile=config.ssl_certfile,
        log_config=get_uvicorn_log_config(logging.INFO),
        proxy_headers=False,
    )


if __name__ == "__main__":
    main()

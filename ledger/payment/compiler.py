"""The contracts of ledger/contracts, compiled when they are needed."""

from __future__ import annotations

import contextlib
import functools
import hashlib
import json
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from decentralized.data.cache import default_cache_dir
from decentralized.utils.errors import UsageError, advise_extra
from decentralized.utils.files import replaced

CONTRACTS = Path(__file__).parents[1] / "contracts"
INSTALL = advise_extra("ledger")
PARTS = ("abi", "bytecode")


@contextlib.contextmanager
def same_recursion_limit() -> Iterator[None]:
    """Vyper, web3 and py-evm raise Python's recursion limit when they are imported, to 100,000: then JSON that is
    nested too deeply ends the process instead of being refused. In the block they may; then all is as before."""
    limit = sys.getrecursionlimit()
    try:
        yield
    finally:
        sys.setrecursionlimit(limit)


@functools.cache
@same_recursion_limit()
def compiled(name: str, folder: Path = CONTRACTS) -> dict[str, Any]:
    """``abi`` and ``bytecode`` of the contract ``folder/NAME.vy``.

    That of Rewards takes the compiler seconds, so what came out is kept in the house's cache, under a digest of the
    folder's sources and the compiler's version. Raises UsageError where there is no compiler.
    """
    try:
        import vyper
        from vyper.cli.vyper_compile import compile_files
    except ImportError:
        raise UsageError(f"the contracts are compiled with the missing package 'vyper': {INSTALL}.") from None
    sources = "".join(f"{path.name}\n{path.read_text(encoding='utf-8')}\n" for path in sorted(folder.glob("*.vy")))
    digest = hashlib.sha256(f"{vyper.__version__}\n{sources}".encode()).hexdigest()
    kept = default_cache_dir() / f"contract-{name}-{digest[:32]}.json"
    try:
        return json.loads(kept.read_text(encoding="utf-8"))
    except (OSError, ValueError):  # not there, or damaged
        pass
    (output,) = compile_files([str(folder / f"{name}.vy")], PARTS).values()
    output = {part: output[part] for part in PARTS}
    try:
        with replaced(kept) as file:
            file.write_text(json.dumps(output), encoding="utf-8")
    except OSError:  # a cache that cannot be written costs seconds, no more
        pass
    return output

"""The allowlist of operations that a worker process runs itself. The main process serves everything else.

List an operation only if its handler depends on nothing but the records that it reads in its transaction: no counter,
lock, connection or other memory that must be the same for the whole node. A new route or a plug-in is not listed, so it
is served by the main process until somebody has checked it.
"""

from __future__ import annotations

from collections.abc import Mapping

from holdfast.core.mounts.router import MatchedPath
from holdfast.core.plugin import Engine, Operation
from holdfast.engines.kv.engine import KvEngine
from holdfast.engines.pki import PkiEngine
from holdfast.engines.ssh import SshEngine
from holdfast.engines.transit import TransitEngine

_READ = frozenset((Operation.READ, Operation.LIST))
_WRITE = frozenset((Operation.CREATE, Operation.UPDATE, Operation.PATCH))

ROUTES: Mapping[str, Mapping[str, frozenset[Operation]]] = {
    "kv": {
        "{path...}": _READ | _WRITE,
        "data/{path...}": _READ | _WRITE,
        "metadata/{path...}": _READ,
        "subkeys/{path...}": _READ,
    },
    "transit": dict.fromkeys(
        (
            "encrypt/{name}",
            "decrypt/{name}",
            "rewrap/{name}",
            "datakey/{what}/{name}",
            "sign/{name}",
            "sign/{name}/{algorithm}",
            "verify/{name}",
            "verify/{name}/{algorithm}",
            "hmac/{name}",
            "hmac/{name}/{algorithm}",
            "jose/{operation}/{name}",
        ),
        _WRITE,
    ),
    "pki": dict.fromkeys(
        ("issue/{role}", "sign/{role}", "issuer/{issuer}/issue/{role}", "issuer/{issuer}/sign/{role}"), _WRITE
    ),
    "ssh": dict.fromkeys(("sign/{role}", "issue/{role}"), _WRITE),
    "auth/token": {"lookup-self": _READ},
}
"""The operations by engine type and path pattern."""


def worker_engines(*, hsm: bool) -> Mapping[str, Engine]:
    """Return the secrets engines of a worker, by type. Requests for any other engine go to the main process.

    hsm: whether the node has an HSM, whose sessions belong to the main process.
    """
    engines: list[Engine] = [KvEngine(), SshEngine()]
    if not hsm:
        engines += TransitEngine(), PkiEngine()
    return {engine.type: engine for engine in engines}


def is_delegated(found: MatchedPath, operation: Operation) -> bool:
    """Return whether a worker runs this operation itself."""
    engine, pattern = found.endpoint
    return operation in ROUTES.get(engine, {}).get(pattern, ())

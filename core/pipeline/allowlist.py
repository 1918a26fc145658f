"""The operations that may run outside the leader's main process: in a worker, and for writes also on a follower.

List an operation only if its handler depends on nothing but the records that it reads in its transaction: no counter,
lock, connection or other memory that must be the same for the whole cluster. A new route or a plug-in is not listed, so
it stays in one place until somebody has checked it.
"""

from collections.abc import Mapping

from holdfast.core.request import Operation

_READ = frozenset((Operation.READ, Operation.LIST))
_WRITE = frozenset((Operation.CREATE, Operation.UPDATE, Operation.PATCH))

_LOGINS = ("approle", "cert", "jwt", "kubernetes", "oidc")

RENEWAL_METHODS = frozenset((*_LOGINS, "userpass"))
"""The auth methods whose tokens any process renews. A worker must load all of them, or it would skip their checks."""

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
    "auth/token": {
        "lookup-self": _READ,
        **dict.fromkeys(("create", "create-orphan", "create/{role}", "renew-self"), _WRITE),
    },
    **{f"auth/{method}": {"login": _WRITE} for method in _LOGINS},
}
"""The operations by engine type and path pattern."""


def is_listed(endpoint: tuple[str, str], operation: Operation) -> bool:
    """Return whether any process may run an operation. endpoint: the engine type and the path pattern."""
    engine, pattern = endpoint
    return operation in ROUTES.get(engine, {}).get(pattern, ())


def may_issue_certificate(path: str) -> bool:
    """Return whether a path may be a listed route of PKI or SSH, whose keys and signatures cost more than a write."""
    return "/issue/" in path or "/sign/" in path

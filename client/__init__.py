"""The Python SDK and the `holdfast` command. Imports only `holdfast.proto` and `holdfast.common`.

with Client() as client:
    client.kv.put("myapp/db", {"username": "admin"})
"""

import importlib
import os
from typing import TYPE_CHECKING

# Silence gRPC's own logging to standard error: the client's errors carry what matters. gRPC reads this variable only
# once, on import.
os.environ.setdefault("GRPC_VERBOSITY", "NONE")

if TYPE_CHECKING:
    from holdfast.client.aio import AsyncClient
    from holdfast.client.cache import AsyncCachedKv, CachedKv
    from holdfast.client.config import ClientConfig
    from holdfast.client.local_errors import ApprovalRequired, LocalError, TlsFailed
    from holdfast.client.renewal.methods import AppRole, Auth, Certificate, Jwt, Kubernetes, TokenFile, Userpass
    from holdfast.client.sync import Client
    from holdfast.proto import errors

__all__ = [
    "AppRole",
    "ApprovalRequired",
    "AsyncCachedKv",
    "AsyncClient",
    "Auth",
    "CachedKv",
    "Certificate",
    "Client",
    "ClientConfig",
    "Jwt",
    "Kubernetes",
    "LocalError",
    "TlsFailed",
    "TokenFile",
    "Userpass",
    "errors",
]

_MODULES = {
    "ApprovalRequired": "holdfast.client.local_errors",
    "AsyncCachedKv": "holdfast.client.cache",
    "AsyncClient": "holdfast.client.aio",
    "CachedKv": "holdfast.client.cache",
    "Client": "holdfast.client.sync",
    "ClientConfig": "holdfast.client.config",
    "LocalError": "holdfast.client.local_errors",
    "TlsFailed": "holdfast.client.local_errors",
    **dict.fromkeys(
        ("AppRole", "Auth", "Certificate", "Jwt", "Kubernetes", "TokenFile", "Userpass"),
        "holdfast.client.renewal.methods",
    ),
}
"""Names that are imported on first use, so that a command that only reads settings does not import gRPC."""


def __getattr__(name: str) -> object:
    if name == "errors":
        attribute: object = importlib.import_module("holdfast.proto.errors")
    elif name in _MODULES:
        attribute = getattr(importlib.import_module(_MODULES[name]), name)
    else:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    globals()[name] = attribute
    return attribute


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})

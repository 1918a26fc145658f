"""Builds the responses for Vault's clients where Holdfast differs from Vault."""

import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec

import holdfast
from holdfast.core.mounts.resolved_route import ResolvedRoute, Routes
from holdfast.core.plugin.helpers.times import rfc3339_of
from holdfast.core.request import Response

API_VERSION = "1.21.0"
"""The Vault version that the API reports. Clients enable features by version, and do not know Holdfast's versions."""

_NOT_SEMANTIC = re.compile(r"[^0-9A-Za-z.-]+")


def version_text(version: str) -> str:
    """Return the version for Vault's clients: API_VERSION, with Holdfast's version as SemVer build metadata, which
    comparisons ignore.
    """
    return f"{API_VERSION}+holdfast.{_NOT_SEMANTIC.sub('-', version)}"


_BUILD_DATE = rfc3339_of(int(Path(holdfast.__file__).stat().st_mtime))
"""Holdfast is not compiled, so this is the time at which its package was installed."""

_VERSIONED = Routes("sys: seal-status unseal health")
_DATED = Routes("sys: seal-status unseal")

_CONSTANT_FIELDS: Sequence[tuple[Routes, Mapping[str, Any]]] = (
    (Routes("sys: health"), {"enterprise": False, "replication_primary_canary_age_ms": 0}),
    (Routes("sys: leader"), {"performance_standby_last_remote_wal": 0}),
    (Routes("sys: generate-root/attempt generate-root/update"), {"otp": ""}),
    (Routes("sys: storage/raft/autopilot/configuration"), {"disable_upgrade_migration": False}),
    (Routes("auth/token: lookup-accessor"), {"id": ""}),
)
"""Fields of Vault's responses that are added where Holdfast has no value for them."""


def adapt_fields(route: ResolvedRoute, data: dict[str, Any]) -> dict[str, Any]:
    """Adapt the fields of a built-in mount's response that Vault's clients depend on."""
    if route.mount is not None:
        return data
    if route in _VERSIONED and isinstance(data.get("version"), str):
        data = {**data, "version": version_text(data["version"])}
        if route in _DATED:
            data["build_date"] = _BUILD_DATE
    return next(({**fields, **data} for routes, fields in _CONSTANT_FIELDS if route in routes), data)


_LOOKUPS = Routes("auth/token: lookup-self lookup")
_RENEWALS = Routes("auth/token: renew-self renew")
_OF_CALLER = Routes("auth/token: lookup-self renew-self")


def with_token(route: ResolvedRoute, response: Response, request: Mapping[str, Any], own: str) -> Response:
    """Add the token that the caller sent to a lookup or renewal response: `vault login` stores the token from there.

    request: the request's parameters. own: the caller's token.
    """
    token = own if route in _OF_CALLER else request.get("token") or own
    if response.data is not None and route in _LOOKUPS:
        return msgspec.structs.replace(response, data={"id": token, **response.data})
    if response.auth is not None and route in _RENEWALS:
        return msgspec.structs.replace(response, auth={**response.auth, "client_token": token})
    return response


_KV_COMMANDS = {"read": "get", "list": "list", "delete": "delete", "patch": "patch"}


def versioned_path_hint(operation: str) -> str:
    """Return Vault's warning for a KV version 2 path that lacks a prefix such as `data/`."""
    return (
        "Invalid path for a versioned K/V secrets engine. See the API docs for the appropriate API endpoints to use. If"
        f" using the Vault CLI, use 'vault kv {_KV_COMMANDS.get(operation, 'put')}' for this operation."
    )


_UNSUPPORTED: Mapping[str, str] = {
    "sys/config/control-group": "set how long a request waits for approval in its policy, as the ttl of control_group",
    "sys/config/ui/custom-messages": "the web UI has no custom messages",
    "sys/generate-recovery-token": "Holdfast has no recovery mode: see `holdfastd recover`",
    "sys/generate-root": "use sys/generate-root/attempt and sys/generate-root/update",
    "sys/internal/counters": "see sys/metrics, and activity and entities below sys/internal/counters",
    "sys/internal/inspect": "Holdfast has no equivalent",
    "sys/license": "Holdfast needs no licence",
    # Terraform lists every type, and skips those whose error has the first four words.
    "sys/managed-keys": "unsupported managed key type: see sys/managed-keys/pkcs11",
    "sys/mfa/method": "configure MFA methods at identity/mfa/method, including those for policies",
    "sys/plugins/runtimes": "plug-ins do not run in containers, so there are no runtimes",
    "sys/policies/egp": "Holdfast has no Sentinel policies",
    "sys/policies/rgp": "Holdfast has no Sentinel policies",
    "sys/pprof": "Holdfast has no Go profiles: see sys/metrics",
    "sys/raw": "raw storage access is not supported: use the paths of the engine",
    "sys/rekey-recovery-key": "there are no recovery keys: the unseal key shares serve that purpose too; see sys/rekey",
    "sys/rotate/recovery": "there are no recovery keys, see sys/rotate/root",
    "sys/sealwrap": "every value is encrypted once, by the barrier",
    "sys/storage/raft/bootstrap": "nodes join through sys/storage/raft/join or with a join token: see `holdfastd join`",
    "sys/workflows": "Holdfast has no workflows",
    "sys/wrapping/pubkey": "wrapping tokens are not JWTs: look one up at sys/wrapping/lookup",
}
"""The paths of Vault and OpenBao that Holdfast does not support, with the alternative."""


def explain_unsupported(path: str) -> str:
    """Return why a path without a route is unsupported, if it is one of Vault's. path: relative to its namespace."""
    while path:
        if path in _UNSUPPORTED:
            return f"this path is not supported: {_UNSUPPORTED[path]}"
        path = path.rpartition("/")[0]
    return ""

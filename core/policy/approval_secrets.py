"""What a pending request would do to a KV secret, and whether that secret has changed since the request was made.

The secret's state is recorded when the request is stored, which precedes whatever an approver saw. So approvers need
not say what they saw, and those who use Vault's API are protected too.
"""

import hashlib
import sys
from collections.abc import Mapping
from typing import Any

import msgspec

from holdfast.common import json_codec
from holdfast.core.mounts.router import Route
from holdfast.core.plugin import Base64, Field, HandlerContext, Integers, Object, Operation, Text
from holdfast.core.plugin.fields import parse
from holdfast.core.plugin.helpers.json_data import bytes_as_object, text_as_object
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound, PermissionDenied
from holdfast.storage.transaction import Transaction

OUTDATED = "the secret has changed since this request was made, so it cannot run: the requester must send it again"

_CONTENT: Mapping[str, Field] = {
    "data": Object("", secret=True),
    "text": Text("", default=None, bytes_max=sys.maxsize, secret=True),
    "binary": Base64("", bytes_max=sys.maxsize, secret=True),
}
"""The forms in which KV version 2 accepts a secret."""


class SecretState(msgspec.Struct, frozen=True, kw_only=True):
    """The secret that a pending write targets."""

    record: str
    """The storage path of its metadata, or of the whole secret in KV version 1. Every change rewrites that record."""
    digest: bytes
    """Of that record; empty if the secret does not exist."""
    data_path: str
    """The API path that reads it, relative to the namespace."""
    is_versioned: bool

    async def has_changed(self, txn: Transaction) -> bool:
        """Return whether the secret was written, deleted or created since."""
        return await _digest(txn, self.record) != self.digest


async def find_secret_state(txn: Transaction, route: Route, operation: Operation) -> SecretState | None:
    """Return the state of the KV secret that a request would change, or None for any other request."""
    name = route.fields.get("path")
    if route.mount is None or route.mount.type not in ("kv", "generic") or not (name and operation.writes):
        return None
    record = f"{route.view_prefix}/meta/{name}"
    is_versioned = route.path != name
    return SecretState(
        record=record,
        digest=await _digest(txn, record),
        data_path=f"{route.mount_path}{'data/' if is_versioned else ''}{name}",
        is_versioned=is_versioned,
    )


async def check_unchanged(
    txn: Transaction, approved: SecretState | None, route: Route, operation: Operation, *, is_reserved: bool
) -> None:
    """Raise FailedPrecondition unless an approved request's route leads to the same secret, in the same state.

    is_reserved: a secondary may have sent the write to its primary already. The change may then be the write itself,
        so InvalidArgument is raised instead.
    """
    if approved is None or approved == await find_secret_state(txn, route, operation):
        return
    if is_reserved:
        raise InvalidArgument(
            "the secret has changed, and an interrupted attempt may have already used the approval: check whether the"
            " approved write took effect before you request it again"
        )
    raise FailedPrecondition(OUTDATED)


def find_submitted(secret: SecretState | None, path: str, parameters: Mapping[str, Any]) -> Mapping[str, Any] | None:
    """Return the keys and values that a request to `path` submits for a secret, or None if it is another request.

    It reads every form that the engine accepts, so that an approver sees what would be stored.
    """
    if secret is None or path != secret.data_path:
        return None
    if not secret.is_versioned:
        return parameters
    try:
        content = parse({name: parameters[name] for name in _CONTENT if name in parameters}, _CONTENT)
        if content["binary"] is not None:
            return bytes_as_object(content["binary"])
        if content["text"] is not None:
            return text_as_object(content["text"].encode())
    except InvalidArgument, UnicodeEncodeError:  # the write would be rejected
        return None
    return content["data"] or {}


def find_versions(secret: SecretState | None, parameters: Mapping[str, Any]) -> list[str] | None:
    """Return the versions of a secret that a request selects, or None if it names none."""
    if secret is None or not secret.is_versioned or (versions := parameters.get("versions")) is None:
        return None
    try:
        return [str(number) for number in Integers("").read(versions, "versions")]
    except InvalidArgument:
        return None


async def list_changes(
    ctx: HandlerContext, secret: SecretState, operation: Operation, submitted: Mapping[str, Any], *, with_values: bool
) -> list[dict[str, Any]] | None:
    """Return each key that a write would add, change or remove, or None if the caller may not read the secret.

    The secret is read with the caller's token, and the audit log records that read.
    """
    if not await ctx.allows(Operation.READ, f"/{secret.data_path}"):
        return None
    try:
        stored = await ctx.subrequest(Operation.READ, secret.data_path, {})
    except NotFound:
        stored = {}
    except PermissionDenied, FailedPrecondition:
        return None
    before = (stored.get("data") or {}) if secret.is_versioned else stored
    after = _merge(before, submitted) if operation is Operation.PATCH else submitted
    changes = []
    for key in sorted({*before, *after}):
        sides = {name: side[key] for name, side in (("old", before), ("new", after)) if key in side}
        if len(sides) == 1:
            change = "added" if key in after else "removed"
        elif json_codec.dumps(before[key]) != json_codec.dumps(after[key]):  # to Python, 1 equals true
            change = "changed"
        else:
            continue
        changes.append({"key": key, "change": change, **(sides if with_values else {})})
    return changes


def _merge(target: Any, patch: Any) -> Any:
    """Apply a JSON merge patch (RFC 7396)."""
    if not isinstance(patch, dict):
        return patch
    kept = target if isinstance(target, dict) else {}
    merged = kept | {key: _merge(kept.get(key), value) for key, value in patch.items()}
    return {key: value for key, value in merged.items() if key not in patch or patch[key] is not None}


async def _digest(txn: Transaction, path: str) -> bytes:
    record = await txn.get(path)
    return b"" if record is None else hashlib.sha256(record).digest()

"""Describes an unsent change to an operator: its row in the list, and its object on each side."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from datetime import UTC, datetime
from itertools import islice
from typing import Any

import msgspec

from holdfast.core.plugin.helpers.times import rfc3339, rfc3339_of
from holdfast.core.plugin.internal.layout import Lookup
from holdfast.core.plugin.internal.node_actions import ReadAsCaller
from holdfast.core.plugin.names import paced
from holdfast.core.recovery.unsent.catalog import UnsentSecret
from holdfast.core.recovery.unsent.change import Change, Plan
from holdfast.core.recovery.unsent.decisions import Decision
from holdfast.core.recovery.unsent.retained import Retained
from holdfast.core.request import Response
from holdfast.proto.errors import (
    FailedPrecondition,
    InvalidArgument,
    NotFound,
    PermissionDenied,
    Unauthenticated,
    Unimplemented,
)
from holdfast.storage.overlay import Overlay
from holdfast.storage.transaction import Transaction

RECORDS_SHOWN_MAX = 100

_CHANGED_AGAIN = "it was applied, and the primary has changed it since"
_TIME_FIELDS = ("created", "issued", "updated", "renewed", "rotated")
_OF_ONE_SIDE = (FailedPrecondition, InvalidArgument, NotFound, PermissionDenied, Unauthenticated, Unimplemented)


def describe(change: Change, plan: Plan, decision: Decision | None = None) -> dict[str, Any]:
    """Return the row of a change."""
    synced = change.retained.synced
    time = _find_time(change)
    is_of_this_change = time is not None and (synced is None or time >= synced)
    return {
        "path": change.path,
        "kind": change.kind,
        "action": plan.action,
        "effect": plan.effect,
        "status": "skipped" if decision else plan.status,
        "reason": _CHANGED_AGAIN if decision is Decision.FORCED else plan.blocked or plan.conflict,
        "records": dict(islice(plan.records.items(), RECORDS_SHOWN_MAX)),
        "record_count": len(plan.records),
        "epoch": change.retained.epoch,
        "id": change.id,
        "name": change.name,
        "time": rfc3339(time) if time and is_of_this_change else None,
        "not_before": synced and rfc3339(synced),
        "not_after": rfc3339_of(change.retained.at_ms / 1000 or None),
    }


def _find_time(change: Change) -> datetime | None:
    """Return the latest time that the unsent record has of itself. Storage keeps no time of a write."""
    fields = None
    with suppress(msgspec.DecodeError, ValueError, TypeError):
        fields = msgspec.msgpack.decode(change.retained.value(change.record) or b"")
    if not isinstance(fields, dict):
        return None
    times = [fields.get(name) for name in _TIME_FIELDS]
    times = [datetime.fromtimestamp(time, UTC) if isinstance(time, float) and time > 0 else time for time in times]
    return max((time for time in times if isinstance(time, datetime)), default=None)


async def open_unsent_state(retained: Retained, begin: Callable[[], Transaction]) -> Transaction:
    """Return a transaction that reads the unsent records on top of the present state."""
    overlay = Overlay()
    async for path, entry in paced(retained.entries.items()):
        txn = begin()
        if (value := entry.value) is None:
            txn.delete(path)
        else:
            txn.put(path, value)
        overlay.apply(txn.batch())
    return overlay.on_top_of(begin())


async def read_sides(change: Change, begin: Callable[[], Transaction], read: ReadAsCaller) -> dict[str, Any]:
    """Return what a read of a change's object returns to the caller, at the primary and with the unsent records."""
    if change.lookup is None:
        unreadable = {"data": None, "error": "no API path returns these records"}
        return {"primary": unreadable, "unsent": unreadable}
    return {
        "primary": await _read_side(read(change.lookup, None)),
        "unsent": await _read_side(read(change.lookup, await open_unsent_state(change.retained, begin))),
    }


async def read_encrypted(
    secret: UnsentSecret, retained: Retained, begin: Callable[[], Transaction], read: ReadAsCaller
) -> dict[str, Any]:
    """Return the newest version of a KV secret, decrypted with the unsent version of its transit key."""
    name = secret.changed.path
    version = (secret.changed.summary or {})["version"]
    lookup = Lookup(f"{secret.path.removesuffix(name)}data/{name}", data={"version": str(version)})
    try:
        response = await read(lookup, await open_unsent_state(retained, begin))
    except PermissionDenied as error:
        needed = f"permission to read {lookup.path}, and to decrypt with the key"
        raise PermissionDenied(f"the secret has a transit key, so you also need {needed}: {error.message}") from None
    return {"data": (response.data or {})["data"], "version": version, "epoch": secret.epoch}


async def _read_side(reading: Awaitable[Response]) -> dict[str, Any]:
    try:
        return {"data": (await reading).data, "error": ""}
    except _OF_ONE_SIDE as error:
        return {"data": None, "error": error.message}

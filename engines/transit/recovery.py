"""Keys that were deleted and can be brought back, until they are purged or their time is over.

deleted/<name>        the key as it was, with its times (`Deleted`); its material stays where it is
purge/<hour>/<name>   there when it is removed for good in that hour, counted from 1970
"""

from __future__ import annotations

from datetime import datetime
from typing import Any

import msgspec

from holdfast.core.plugin import MALFORMED, HandlerContext, Response, StorageView
from holdfast.core.plugin.helpers.crypto.key_attributes import unix_s
from holdfast.core.plugin.helpers.soft_delete import rules
from holdfast.core.plugin.names import names_in, paced
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.engines.transit import store
from holdfast.engines.transit.keyring import Key
from holdfast.engines.transit.showing import shown
from holdfast.proto.errors import AlreadyExists, Corruption, FailedPrecondition, NotFound

DELETED = "deleted"
PURGE = "purge"
PURGES = 100
"""How many keys one piece of periodic work removes."""


class Deleted(msgspec.Struct, frozen=True, kw_only=True):
    """A deleted key. protected: whether it was deleted under purge protection."""

    format: int = 1
    key: Key
    deleted: datetime
    purged: datetime
    protected: bool = False


async def described(view: StorageView, name: str, key: Key, number: int) -> dict[str, Any]:
    """A version with its attributes, and what would become of the key if it were deleted."""
    return shown(name, key, number) | (await rules(view)).shown()


async def delete(ctx: HandlerContext, view: StorageView) -> Response:
    """Delete a key so that it can be brought back."""
    name = ctx.fields["name"]
    key = await store.find(view, name)
    if key is None:
        raise NotFound("no key with this name exists")
    await check_free(view, name)
    held = await rules(view)
    deleted = Deleted(key=key, deleted=ctx.now, purged=held.purged(ctx.now), protected=held.purge_protection)
    store.set_aside(view, name, key)
    view.put(f"{DELETED}/{name}", msgspec.msgpack.encode(deleted))
    view.put(_due(name, deleted), b"")
    return Response(data=await _shown(view, name, deleted))


async def read(ctx: HandlerContext, view: StorageView) -> Response:
    """A deleted key."""
    return Response(data=await _shown(view, ctx.fields["name"], await _load(view, ctx.fields["name"])))


async def listed(ctx: HandlerContext, view: StorageView) -> Response:
    """The deleted keys."""
    names, warnings = await names_in(ctx, view, DELETED)
    info = {name: await _shown(view, name, one) async for name in paced(names) if (one := await _find(view, name))}
    return Response(data={"keys": names, "key_info": info}, warnings=warnings)


async def recover(ctx: HandlerContext, view: StorageView) -> Response:
    """Bring a deleted key back."""
    name = ctx.fields["name"]
    deleted = await _load(view, name)
    if await store.find(view, name) is not None:
        raise AlreadyExists("another key with this name exists: delete that key first")
    _forget(view, name, deleted)
    store.save(view, name, None, deleted.key, {})
    return Response(data=await described(view, name, deleted.key, deleted.key.latest))


async def purge(ctx: HandlerContext, view: StorageView) -> Response:
    """Remove a deleted key for good."""
    name = ctx.fields["name"]
    deleted = await _load(view, name)
    if deleted.protected:
        raise FailedPrecondition(
            "this key is under purge protection: it is removed when its recovery window has passed"
        )
    if deleted.key.obeys_deletion_allowed and not deleted.key.deletion_allowed:
        raise FailedPrecondition(
            "this key cannot be purged during its recovery window: recover it and set deletion_allowed at"
            " keys/<name>/config"
        )
    _remove(view, name, deleted)
    return Response()


async def purge_overdue(context: PeriodicContext, view: StorageView) -> bool:
    """Remove the keys whose time is over; whether there may be more."""
    hours = sorted(int(hour.rstrip("/")) for hour in await view.list(PURGE, limit=10_000))
    for hour in (hour for hour in hours if hour <= store.hour_of(context.now)):
        names = await view.list(f"{PURGE}/{hour}", limit=PURGES)
        found = {name: await _find(view, name) for name in names}
        over = {name: one for name, one in found.items() if one is not None and one.purged <= context.now}
        for name, deleted in over.items():
            _remove(view, name, deleted)
        if over:
            return True
    return False


async def check_free(view: StorageView, name: str) -> None:
    """Raise AlreadyExists while a deleted key has this name."""
    if await _find(view, name) is not None:
        raise AlreadyExists("a deleted key has this name: recover it or purge it")


def _remove(view: StorageView, name: str, deleted: Deleted) -> None:
    _forget(view, name, deleted)
    store.remove_material(view, deleted.key)


def _forget(view: StorageView, name: str, deleted: Deleted) -> None:
    view.delete(f"{DELETED}/{name}")
    view.delete(_due(name, deleted))


def _due(name: str, deleted: Deleted) -> str:
    return f"{PURGE}/{store.hour_of(deleted.purged)}/{name}"


async def _shown(view: StorageView, name: str, deleted: Deleted) -> dict[str, Any]:
    times = {"deleted": unix_s(deleted.deleted), "purged": unix_s(deleted.purged)}
    found = await described(view, name, deleted.key, deleted.key.latest)
    return found | times | {"purge_protection": deleted.protected}


async def _load(view: StorageView, name: str) -> Deleted:
    found = await _find(view, name)
    if found is None:
        raise NotFound("no deleted key with this name exists")
    return found


async def _find(view: StorageView, name: str) -> Deleted | None:
    return await view.parsed(f"{DELETED}/{name}", _parse)


def _parse(record: bytes | None) -> Deleted | None:
    if record is None:
        return None
    try:
        found = msgspec.msgpack.decode(record, type=Deleted)
        _ = found.key.kind, found.key.versions[found.key.latest]
    except (*MALFORMED, KeyError):
        raise Corruption("a deleted key's record is corrupt: restore this node from its peers") from None
    return found

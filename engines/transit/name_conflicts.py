"""Reports and repairs a live and a deleted key with one name, which releases up to 0.5.0 can store."""

from collections.abc import AsyncIterator

import msgspec

from holdfast.core.plugin import HandlerContext, Operation, StorageView, Text
from holdfast.core.plugin.attention import AttentionContext, Item, Kind, Reason, Subject
from holdfast.engines.transit import store
from holdfast.engines.transit.key_creation import new_id
from holdfast.engines.transit.keyring import Key
from holdfast.proto.errors import AlreadyExists, FailedPrecondition, InvalidArgument, PermissionDenied

REPAIR = "to keep both keys, write recover-both/<name> with rename_live or rename_deleted"

RENAME = {
    f"rename_{state}": Text(
        f"A new name for the {state} key.",
        pattern="([A-Za-z0-9][A-Za-z0-9_.-]{0,126})?",
        rule="up to 127 letters, digits, '_', '.' and '-'",
    )
    for state in ("live", "deleted")
}


async def inspect_deleted(_context: AttentionContext, view: StorageView, name: str) -> AsyncIterator[Item]:
    """Report a deleted key whose name a live key has."""
    if await store.find(view, name) is not None and await view.get(f"{store.DELETED}/{name}") is not None:
        detail = f"a deleted key has this name too: {REPAIR}"
        yield Item(Subject.listed(Kind.KEY, f"keys/{name}"), Reason.NAME_CONFLICT, detail=detail)


async def check_repair(ctx: HandlerContext, view: StorageView) -> Key:
    """Raise unless the request has a conflict to resolve, and a new name that it may use. Return the live key."""
    names = [ctx.data[parameter] for parameter in RENAME if ctx.data[parameter]]
    if len(names) != 1:
        raise InvalidArgument("send either rename_live or rename_deleted", field="rename_live")
    # Policies follow names, so a new name changes who may use the key.
    if not await ctx.allows(Operation.UPDATE, f"keys/{names[0]}"):
        raise PermissionDenied("permission denied: renaming needs update on keys/<new name>")
    live = await store.find(view, ctx.fields["name"])
    if live is None:
        raise FailedPrecondition("no live key has this name: use recover/<name>")
    if await store.find(view, names[0]) is not None:
        raise AlreadyExists("a key already has the new name: choose another one")
    return live


async def store_renamed(ctx: HandlerContext, view: StorageView, name: str, key: Key) -> Key:
    """Store a key whose record was removed under a new name, and return it.

    It gets a new id, because a backup could bring the old name back, and two keys must not share their material. An HSM
    key has no backups, and its id names its objects.
    """
    secrets = {}
    if not key.in_hsm:
        secrets = {number: await store.material(view, key, number) for number in key.versions}
        store.remove_material(view, key)
        key = msgspec.structs.replace(key, id=new_id(ctx))
    await store.reinstate(view, name, key, secrets)
    return key

"""Soft deletion: a deleted key can be recovered until it is purged or its recovery window ends.

deleted/<name>        the key record with its deletion and purge times (`DeletedKey`); the material is not moved
purge/<hour>/<name>   an index of scheduled purges, by hours since the Unix epoch
"""

from datetime import datetime
from typing import Any

import msgspec

from holdfast.core.plugin import MALFORMED, HandlerContext, Operation, Response, StorageView
from holdfast.core.plugin.bad_records import undecodable
from holdfast.core.plugin.effects import Check, Effect
from holdfast.core.plugin.helpers.crypto.key_attributes import unix_s
from holdfast.core.plugin.helpers.hour_index import due_entries, entry_at
from holdfast.core.plugin.helpers.soft_delete import check_recoverable, check_unprotected, rules
from holdfast.core.plugin.names import names_in, paced
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.engines.transit import effects, store
from holdfast.engines.transit.keyring import Key
from holdfast.engines.transit.name_conflicts import REPAIR, check_repair, store_renamed
from holdfast.engines.transit.store import DELETED
from holdfast.engines.transit.version_response import describe_version
from holdfast.proto.errors import AlreadyExists, FailedPrecondition, NotFound, PermissionDenied

PURGE = "purge"
PURGES_PER_RUN = 100
"""The maximum number of keys purged in one periodic run."""


class DeletedKey(msgspec.Struct, frozen=True, kw_only=True):
    """A soft-deleted key. `protected` is whether purge protection was enabled when it was deleted."""

    format: int = 1
    key: Key
    deleted: datetime
    purged: datetime
    protected: bool = False


async def describe_with_rules(view: StorageView, name: str, key: Key, number: int) -> dict[str, Any]:
    """Describe a key version with its attributes and the mount's recovery window and purge protection."""
    return describe_version(name, key, number) | await describe_rules(view, key)


async def describe_rules(view: StorageView, key: Key | None) -> dict[str, Any]:
    """Describe the recovery of a key, or of a new one. `soft_delete` says whether every API's delete is one."""
    settings = await rules(view)
    is_soft = settings.azure_vault or settings.purge_protection or key is None or not key.deletion_allowed
    return settings.to_response() | {"soft_delete": is_soft}


async def is_protected(ctx: HandlerContext, key: Key, effect: Effect) -> bool:
    """Return whether a request at `versions/` must obey the protections that a key has on the effect's canonical route.

    Azure's clients cannot lift them, so they are waived for a key that was created at `versions/`, and for a caller
    whose rule names that path.
    """
    return key.obeys_deletion_allowed and not await ctx.permits(effect, ctx.fields, Check.NAMED)


async def delete(ctx: HandlerContext, view: StorageView) -> Response:
    """Soft-delete a key."""
    name = ctx.fields["name"]
    key = await store.find(view, name)
    if key is None:
        raise NotFound("no key with this name exists")
    if not key.deletion_allowed and await is_protected(ctx, key, effects.DELETE):
        raise FailedPrecondition(
            "deletion is not allowed for this key: set deletion_allowed at keys/<name>/config, or use a policy whose"
            " rule names versions/ instead of matching it with a wildcard"
        )
    return Response(data=await _describe_deleted(view, name, await _retain(ctx, view, name, key)))


async def remove_or_retain(ctx: HandlerContext, view: StorageView, name: str, key: Key) -> None:
    """Delete a key permanently or, in an Azure vault, with the recovery window."""
    if (await rules(view)).azure_vault:
        await _retain(ctx, view, name, key)
        return
    await store.remove(view, name, key)
    if (namesake := await _find(view, name)) is not None:
        await _postpone_purge(view, name, namesake, ctx.now)


async def check_may_destroy(ctx: HandlerContext, view: StorageView, name: str) -> None:
    """Raise unless the request may destroy versions of a key. In an Azure vault, that is a purge."""
    await check_unprotected(view)
    if (await rules(view)).azure_vault and not await ctx.allows(Operation.DELETE, f"deleted/{name}"):
        raise PermissionDenied(
            "permission denied: in an Azure vault, destroying versions needs delete on deleted/<name>"
        )


async def _retain(ctx: HandlerContext, view: StorageView, name: str, key: Key) -> DeletedKey:
    if await _find(view, name) is not None:
        raise AlreadyExists(f"a deleted key has this name too: {REPAIR}")
    deletion_rules = await rules(view)
    deleted = DeletedKey(
        key=key, deleted=ctx.now, purged=deletion_rules.purged(ctx.now), protected=deletion_rules.purge_protection
    )
    store.remove_metadata(view, name, key)
    _put_records(view, name, deleted)
    return deleted


async def read(ctx: HandlerContext, view: StorageView) -> Response:
    """Return a soft-deleted key's metadata."""
    return Response(data=await _describe_deleted(view, ctx.fields["name"], await _load(view, ctx.fields["name"])))


async def list_deleted(ctx: HandlerContext, view: StorageView) -> Response:
    """List the soft-deleted keys."""
    names, warnings = await names_in(ctx, view, DELETED)
    info = {
        name: await _describe_deleted(view, name, deleted)
        async for name in paced(names)
        if (deleted := await _find(view, name))
    }
    return Response(data={"keys": names, "key_info": info}, warnings=warnings)


async def recover(ctx: HandlerContext, view: StorageView) -> Response:
    """Recover a soft-deleted key."""
    name = ctx.fields["name"]
    deleted = await _load(view, name)
    if (merged := await _merge_into_live(view, name, deleted)) is not None:
        return Response(data=await describe_with_rules(view, name, merged, merged.latest))
    if await store.find(view, name) is not None:
        raise AlreadyExists(f"another key with this name exists: {REPAIR}")
    check_recoverable(deleted.purged, ctx.now)
    _delete_records(view, name, deleted)
    await store.reinstate(view, name, deleted.key, {})
    return Response(data=await describe_with_rules(view, name, deleted.key, deleted.key.latest))


async def recover_both(ctx: HandlerContext, view: StorageView) -> Response:
    """Recover a soft-deleted key whose name a live key has. One of the two gets a new name."""
    name = ctx.fields["name"]
    deleted = await _load(view, name)
    live = await check_repair(ctx, view)
    if live.id == deleted.key.id:
        warning = "the live and the deleted key are the same key, so it keeps its name"
        return msgspec.structs.replace(await recover(ctx, view), warnings=(warning,))
    _delete_records(view, name, deleted)
    key = deleted.key
    if ctx.data["rename_deleted"]:
        name = ctx.data["rename_deleted"]
        key = await store_renamed(ctx, view, name, key)
    else:
        store.remove_metadata(view, name, live)
        await store_renamed(ctx, view, ctx.data["rename_live"], live)
        await store.reinstate(view, name, key, {})
    return Response(data=await describe_with_rules(view, name, key, key.latest))


async def purge(ctx: HandlerContext, view: StorageView) -> Response:
    """Permanently remove a soft-deleted key."""
    name = ctx.fields["name"]
    deleted = await _load(view, name)
    if (await rules(view)).protects(deleted.protected):
        raise FailedPrecondition(
            "this key is under purge protection: it is removed when its recovery window has passed"
        )
    if deleted.key.obeys_deletion_allowed and not deleted.key.deletion_allowed:
        raise FailedPrecondition(
            "this key cannot be purged during its recovery window: recover it and set deletion_allowed at"
            " keys/<name>/config"
        )
    if await _merge_into_live(view, name, deleted) is None:
        _remove(view, name, deleted)
    return Response()


async def purge_overdue(context: PeriodicContext, view: StorageView) -> bool:
    """Purge keys whose recovery window has ended. Return whether more may be due."""
    purge_time = context.purge_time
    if purge_time is None:
        return False

    async def purge_key(name: str) -> bool:
        deleted = await _find(view, name)
        if deleted is None or deleted.purged > purge_time:
            return False
        if await view.get(f"{store.KEYS}/{name}") is not None:
            await _postpone_purge(view, name, deleted, context.now)
            return True
        _remove(view, name, deleted)
        context.audit(effects.DELETE, {"name": name})
        return True

    handled = 0
    async for _, name in due_entries(view, PURGE, purge_time):
        handled += bool(await context.attempt(f"{store.DELETED}/{name}", purge_key, name))
        if handled == PURGES_PER_RUN:
            break
    return handled > 0


async def _merge_into_live(view: StorageView, name: str, deleted: DeletedKey) -> Key | None:
    """Merge the two records of a key that is both live and deleted, and return it. Return None for any other key.

    Re-applying a change after a failover can recreate the live record, which shares the deleted one's material.
    """
    live = await store.find(view, name)
    if live is None or live.id != deleted.key.id:
        return None
    newer = {number: version for number, version in deleted.key.versions.items() if number > live.latest}
    versions = live.versions | newer
    merged = msgspec.structs.replace(live, versions=versions, latest=max(versions))
    _delete_records(view, name, deleted)
    await store.save(view, name, live, merged, {})
    return merged


async def _postpone_purge(view: StorageView, name: str, deleted: DeletedKey, now: datetime) -> None:
    """Restart the recovery window of a key that could not be recovered, because a live key had its name."""
    purged = max(deleted.purged, (await rules(view)).purged(now))
    _delete_records(view, name, deleted)
    _put_records(view, name, msgspec.structs.replace(deleted, purged=purged))


def _put_records(view: StorageView, name: str, deleted: DeletedKey) -> None:
    view.put(f"{DELETED}/{name}", msgspec.msgpack.encode(deleted))
    view.put(_purge_index_path(name, deleted), b"")


def _remove(view: StorageView, name: str, deleted: DeletedKey) -> None:
    _delete_records(view, name, deleted)
    store.remove_material(view, deleted.key)


def _delete_records(view: StorageView, name: str, deleted: DeletedKey) -> None:
    view.delete(f"{DELETED}/{name}")
    view.delete(_purge_index_path(name, deleted))


def _purge_index_path(name: str, deleted: DeletedKey) -> str:
    return entry_at(PURGE, deleted.purged, name)


async def _describe_deleted(view: StorageView, name: str, deleted: DeletedKey) -> dict[str, Any]:
    times = {"deleted": unix_s(deleted.deleted), "purged": unix_s(deleted.purged)}
    data = await describe_with_rules(view, name, deleted.key, deleted.key.latest)
    return (
        data
        | times
        | {
            "purge_protection": (await rules(view)).protects(deleted.protected),
            "recovery_days": (deleted.purged - deleted.deleted).days,
            "soft_delete": True,
        }
    )


async def _load(view: StorageView, name: str) -> DeletedKey:
    deleted = await _find(view, name)
    if deleted is None:
        raise NotFound("no deleted key with this name exists")
    return deleted


async def _find(view: StorageView, name: str) -> DeletedKey | None:
    return await view.parsed(f"{DELETED}/{name}", decode_deleted)


def decode_deleted(record: bytes | None) -> DeletedKey | None:
    """Parse a deleted key's record. Raises BadRecord."""
    if record is None:
        return None
    try:
        deleted = msgspec.msgpack.decode(record, type=DeletedKey)
        _ = deleted.key.kind, deleted.key.versions[deleted.key.latest]
    except (*MALFORMED, KeyError):
        raise undecodable("a deleted key's record", record) from None
    return deleted

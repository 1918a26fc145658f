"""Key rotation: on request, and automatically when a key's `auto_rotate_period` has passed."""

from __future__ import annotations

from collections.abc import AsyncIterator

import structlog

from holdfast.core.plugin import StorageView
from holdfast.core.plugin.attention import AttentionContext, Item, Kind, Subject
from holdfast.core.plugin.bad_records import isolated
from holdfast.core.plugin.helpers.crypto.hsm import Hsm, destroy_leftover
from holdfast.core.plugin.helpers.due_index import read_error
from holdfast.core.plugin.names import scan
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.engines.transit import hsm, store
from holdfast.engines.transit.effects import ROTATE
from holdfast.engines.transit.key_creation import KeyContext, generate_version, with_separate_cbc
from holdfast.engines.transit.keyring import CONVERGENT, Key
from holdfast.proto.errors import FailedPrecondition, Unavailable, Unimplemented

ROTATIONS = 20
"""The maximum number of keys rotated in one periodic run."""

log = structlog.stdlib.get_logger(__name__)


async def rotate(context: KeyContext, view: StorageView, name: str, key: Key) -> Key:
    """Generate and store a new version, and return the updated key."""
    if key.in_hsm:
        raise FailedPrecondition("this key is in an HSM: create its next version at versions/<name>")
    version, secret = await generate_version(context, key.kind, key.key_size, CONVERGENT if key.convergent else 0)
    rotated = key.with_version(await with_separate_cbc(view, key, version))
    await store.save(view, name, key, rotated, {rotated.latest: secret})
    return rotated


async def rotate_due(module: Hsm, planned: dict[str, bytes], context: PeriodicContext, view: StorageView) -> bool:
    """Rotate keys that are due, and return whether more work may remain.

    HSM operations run last, because the HSM may be unavailable. When no key is due, leftover HSM objects are destroyed.
    """
    this_hour = store.hour_of(context.now)
    due = sorted(int(hour.rstrip("/")) for hour in await view.list(store.DUE, limit=10_000))
    rotated, in_hsm = 0, list[tuple[str, Key]]()
    for hour in (hour for hour in due if hour <= this_hour):
        async for name in scan(view, f"{store.DUE}/{hour}"):
            async with isolated(view):
                key = await store.find(view, name)
                if key is None or key.rotates_at is None or key.rotates_at > context.now:
                    continue
                if key.in_hsm:
                    in_hsm.append((name, key))
                    continue
                if rotated == ROTATIONS:
                    return True
                try:
                    await rotate(context, view, name, key)
                except FailedPrecondition as error:  # the key has reached its version limit
                    log.warning("transit_key_not_rotated", problem=error.reason)
                    await _record_error(view, name, key, error.message)
                    continue
                context.audit(ROTATE, {"name": name})
                rotated += 1
    if rotated:
        return True
    for name, key in in_hsm:
        try:
            await hsm.rotate(module, planned, context, view, name, key)
        except FailedPrecondition as error:
            await _record_error(view, name, key, error.message)
            continue
        except (Unavailable, Unimplemented) as error:
            log.warning("hsm_key_not_rotated", problem=error.reason)
            await _record_error(view, name, key, error.message)
            return False
        if (current := await store.find(view, name)) is not None and current.latest != key.latest:
            context.audit(ROTATE, {"name": name})
        return True
    return await destroy_leftover(module, context, view)


async def _record_error(view: StorageView, name: str, key: Key, error: str) -> None:
    """Store the error in the key's index entry, which a successful rotation removes."""
    if await read_error(view, _index_entry(name, key)) != error:
        view.put(_index_entry(name, key), error.encode())


def _index_entry(name: str, key: Key) -> str:
    assert key.rotates_at is not None
    return f"{store.DUE}/{store.hour_of(key.rotates_at)}/{name}"


async def inspect_key(context: AttentionContext, view: StorageView, name: str) -> AsyncIterator[Item]:
    """Report an overdue rotation, and the expiry of a latest version that no rotation will replace in time."""
    if (key := await store.find(view, name)) is None:
        return
    subject = Subject.listed(Kind.KEY, f"keys/{name}")
    items = []
    if key.rotates_at is not None and key.rotates_at <= context.now:
        items += context.check_rotation(subject, key.rotates_at, await read_error(view, _index_entry(name, key)))
    attributes = key.versions[key.latest].attributes
    expires = attributes.expires if attributes is not None and attributes.enabled else None
    if expires is not None and (items or key.rotates_at is None or key.rotates_at >= expires):
        items += context.check_expiry(subject, expires)
    for item in items:
        yield item

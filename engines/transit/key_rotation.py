"""Key rotation: on request, and automatically at `Key.rotates_at`."""

from collections.abc import AsyncIterator
from datetime import datetime, timedelta

import structlog

from holdfast.common.clock import is_ahead
from holdfast.core.plugin import StorageView
from holdfast.core.plugin.attention import AttentionContext, Item, Kind, Reason, Subject
from holdfast.core.plugin.helpers.backfill import backfill
from holdfast.core.plugin.helpers.crypto.hsm import Hsm, destroy_leftover
from holdfast.core.plugin.helpers.due_index import read_error
from holdfast.core.plugin.helpers.hour_index import correct_entry, due_entries, entry_at, review_entries
from holdfast.core.plugin.helpers.rotation_periods import NOTIFY
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.engines.transit import hsm, store
from holdfast.engines.transit.effects import ROTATE
from holdfast.engines.transit.key_creation import KeyContext, generate_version, with_separate_cbc
from holdfast.engines.transit.key_types import Family
from holdfast.engines.transit.keyring import CONVERGENT, Key
from holdfast.proto.errors import FailedPrecondition, Unavailable, Unimplemented

ROTATIONS = 20
"""The maximum number of keys rotated in one periodic step. An RSA key ends the step, because it can take seconds."""

_HELD = (
    "the rotation waits until {}, because a restore removed later versions: adopt them with"
    " `holdfast operator raft snapshot repair -adopt-keys`, or discard them with -keep-restored"
)

log = structlog.stdlib.get_logger(__name__)


async def rotate(context: KeyContext, view: StorageView, name: str, key: Key) -> Key:
    """Generate and store a new version, and return the updated key."""
    if key.in_hsm:
        raise FailedPrecondition("this key is in an HSM: create its next version at keys/<name>/rotate")
    version, secret = await generate_version(context, key.kind, key.key_size, CONVERGENT if key.convergent else 0)
    rotated = key.with_version(with_separate_cbc(key, version))
    await store.save(view, name, key, rotated, {rotated.latest: secret})
    return rotated


async def rotate_due(module: Hsm, planned: dict[str, bytes], context: PeriodicContext, view: StorageView) -> bool:
    """Rotate keys that are due, and return whether more work may remain.

    HSM operations run last, because the HSM may be unavailable. When no key is due, leftover HSM objects are destroyed.
    """
    in_hsm: list[tuple[str, Key]] = []
    hsm_errors: dict[str, str] = {}
    has_rotated_rsa = False

    async def handle(entry: str, name: str) -> bool:
        nonlocal has_rotated_rsa
        key = await store.find(view, name)
        due = _due(key, context.now)
        if correct_entry(view, entry, due):
            return True
        if key is None or due is None or due > context.now:
            return False
        if until := await context.rotation_hold(f"keys/{name}"):
            await _record_error(view, name, key, _HELD.format(until.isoformat()))
            return False
        if key.in_hsm:
            in_hsm.append((name, key))
            return False
        try:
            await rotate(context, view, name, key)
        except FailedPrecondition as error:  # the key has reached its version limit
            log.warning("transit_key_not_rotated", problem=error.reason)
            await _record_error(view, name, key, error.message)
            return False
        context.audit(ROTATE, {"name": name})
        has_rotated_rsa = key.kind.family is Family.RSA
        return True

    async def rotate_in_hsm(name: str, key: Key) -> bool:
        try:
            await hsm.rotate(module, planned, context, view, name, key)
        except (FailedPrecondition, Unavailable, Unimplemented) as error:
            log.warning("hsm_key_not_rotated", problem=error.reason)
            hsm_errors[name] = error.message
            raise
        if (current := await store.find(view, name)) is not None and current.latest != key.latest:
            context.audit(ROTATE, {"name": name})
        return True

    async def find_due(name: str) -> datetime | None:
        return _due(await store.find(view, name), context.now)

    handled = 0
    async for entry, name in due_entries(view, store.DUE, context.now):
        handled += bool(await context.attempt(f"keys/{name}", handle, entry, name))
        if handled == ROTATIONS or has_rotated_rsa:
            break
    if handled:
        return True
    for name, key in in_hsm:
        if await context.attempt(f"keys/{name}", rotate_in_hsm, name, key):
            return True
        if name in hsm_errors:
            await _record_error(view, name, key, hsm_errors[name])
    return (
        await destroy_leftover(module, context, view)
        or await _review_schedules(view)
        or await review_entries(context, view, store.DUE, find_due)
    )


def _due(key: Key | None, now: datetime) -> datetime | None:
    """Return when to rotate a key. A version from the future has an unknown age, so it is replaced now."""
    if key is None or key.rotates_at is None:
        return None
    return now if is_ahead(key.versions[key.latest].created.timestamp(), now.timestamp()) else key.rotates_at


async def _review_schedules(view: StorageView) -> bool:
    """Have each key's entry corrected once, because an earlier release may have scheduled it after its expiry."""
    if not await view.list(store.DUE, limit=1):
        return False
    return await backfill(view, store.KEYS, "due-backfill", lambda name: view.put(f"{store.DUE}/0/{name}", b""))


async def _record_error(view: StorageView, name: str, key: Key, error: str) -> None:
    """Store the error in the key's index entry, which a successful rotation removes."""
    if await read_error(view, _index_entry(name, key)) != error:
        view.put(_index_entry(name, key), error.encode())


def _index_entry(name: str, key: Key) -> str:
    assert key.rotates_at is not None
    return entry_at(store.DUE, key.rotates_at, name)


async def inspect_key(context: AttentionContext, view: StorageView, name: str) -> AsyncIterator[Item]:
    """Report an overdue rotation, and an expiry that no rotation will precede or whose notice is due."""
    if (key := await store.find(view, name)) is None:
        return
    subject = Subject.listed(Kind.KEY, f"keys/{name}")
    items = []
    if key.rotates_at is not None and key.rotates_at <= context.now:
        items += context.check_rotation(subject, key.rotates_at, await read_error(view, _index_entry(name, key)))
    attributes = key.versions[key.latest].attributes
    expires = attributes.expires if attributes is not None and attributes.enabled else None
    if expires is not None and timedelta() < expires - context.now <= key.lead_time(NOTIFY):
        items.append(Item(subject, Reason.EXPIRING, expires, detail="its rotation policy asks for this notice"))
    elif expires is not None and (items or key.rotates_at is None or key.rotates_at >= expires):
        items += context.check_expiry(subject, expires)
    for item in items:
        yield item

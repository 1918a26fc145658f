"""Reports secrets whose rotation is overdue, or whose current version is near its expiry or scheduled deletion.

It also keeps the index of those deadlines current when an operator repairs a record.
"""

from collections.abc import AsyncIterator, Callable
from datetime import UTC, datetime

from holdfast.core.plugin import StorageView
from holdfast.core.plugin.attention import AttentionContext, Item, Kind, Reason, RecordCheck, Subject
from holdfast.core.plugin.records import find
from holdfast.engines.kv.capacity import is_near_limit
from holdfast.engines.kv.deadlines import DEADLINES, has_deadline
from holdfast.engines.kv.records import decode_secret, read_settings
from holdfast.engines.kv.rotation.state import FOLDER, Rotation, load_rotation


async def inspect_rotation(context: AttentionContext, view: StorageView, secret_id: str) -> AsyncIterator[Item]:
    """Report a rotation that has failed or is late, unless its secret is deleted."""
    rotation = await find(view, f"{FOLDER}/{secret_id}", Rotation)
    if rotation is None:
        return
    for item in context.check_rotation(secret_subject(rotation.path), _due(rotation), rotation.problem):
        secret = decode_secret(await view.get(f"meta/{rotation.path}"))
        if secret is not None and secret.id == secret_id and secret.deleted is None:
            yield item


async def inspect_secret(context: AttentionContext, view: StorageView, path: str) -> AsyncIterator[Item]:
    """Report a nearly full secret, and the end of the current version unless a rotation will replace it in time."""
    secret = decode_secret(await view.get(f"meta/{path}"))
    if secret is None or secret.deleted is not None:
        return
    if is_near_limit(secret) and (await read_settings(view)).azure_vault:
        detail = f"it has {len(secret.stored_versions()):,} versions; at the limit, writes are rejected"
        yield Item(secret_subject(path), Reason.NEAR_LIMIT, detail=detail)
    version = secret.version(0)
    if version is None or version.attributes.disabled or not version.readable(context.now):
        return
    items = context.check_expiry(secret_subject(path), version.attributes.expires)
    # A short-lived version would otherwise be reported as soon as it is written.
    if version.deletion and version.deletion - context.now <= (version.deletion - version.created) / 3:
        items += context.check_expiry(secret_subject(path), version.deletion, "delete_version_after deletes its value")
    for item in items:
        rotation = await load_rotation(view, secret)
        rotates_at = None if rotation is None or rotation.tries else _due(rotation)
        if not (rotates_at and item.due and context.now < rotates_at < item.due):
            yield item


def has_expiry(record: bytes) -> bool:
    """Return whether a secret's current version has an expiry or a scheduled deletion."""
    return has_deadline(decode_secret(record))


SECRETS_CHECK = RecordCheck("meta/", inspect_secret, is_candidate=has_expiry, index=DEADLINES)


async def index_repaired(open_view: Callable[[str], StorageView], storage_path: str) -> None:
    """Update the index after an operator has replaced or deleted a record, if that is a secret's metadata."""
    mount, _, path = storage_path.partition("/meta/")
    if path:
        view = open_view(mount)
        await DEADLINES.update(view, path, is_candidate=SECRETS_CHECK.may_report(await view.get(f"meta/{path}")))


def secret_subject(path: str) -> Subject:
    """Return a secret as the subject of an item."""
    return Subject.listed(Kind.SECRET, f"metadata/{path}")


def _due(rotation: Rotation) -> datetime | None:
    """Return when the rotation or its next step is due. A missed window remains due."""
    times = [time for time in (rotation.next(now=0), rotation.due) if time]
    return datetime.fromtimestamp(min(times), UTC) if times else None

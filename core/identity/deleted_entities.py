"""What a deleted entity leaves behind, so that its tokens and leases end, and `person remove` still finds it.

<identity store>/deleted/<entity>                   `DeletedEntity`
shared/core/removal-state/deletions/<namespace ID>  empty; each deletion rewrites it, which wakes every cluster's leader

`core/removal/deletions.py` revokes, and deletes the records when they are old.
"""

from datetime import datetime, timedelta

import msgspec

from holdfast.core.identity.directory import Directory, is_id
from holdfast.core.identity.records import Entity
from holdfast.core.mounts.scope import Scope
from holdfast.core.plugin import StorageView
from holdfast.core.removal_state import SHARED_STATE
from holdfast.storage.decoding import FORMAT, decode_record
from holdfast.storage.feature_level import FeatureLevel
from holdfast.storage.redacted import Redacted

FOLDER = "deleted"

NAMESPACES = f"{SHARED_STATE}/deletions"

RETENTION = timedelta(days=90)


class DeletedEntity(Redacted, frozen=True, kw_only=True):
    """An entity as it was when a client deleted it. A merge leaves no such record."""

    entity: Entity
    time: datetime
    format: int = FORMAT


def decode(record: bytes) -> DeletedEntity:
    """Decode a stored record. Raises BadRecord."""
    return decode_record(record, DeletedEntity, "the record of a deleted entity")


async def load(view: StorageView, entity_id: str) -> DeletedEntity | None:
    """Return a recently deleted entity, or None. Raises BadRecord."""
    record = await view.get(f"{FOLDER}/{entity_id}") if is_id(entity_id) else None
    return None if record is None else decode(record)


async def delete_entity(view: StorageView, entity: Entity, now: datetime) -> bool:
    """Delete an entity from an identity store. Return whether the caller must also write `signal_path`."""
    Directory(view).drop_entity(entity)
    if await view.feature_level() < FeatureLevel.V0_10:
        return False
    view.put(f"{FOLDER}/{entity.id}", msgspec.msgpack.encode(DeletedEntity(entity=entity, time=now)))
    return True


def signal_path(scope: Scope) -> str:
    """Return the storage path whose write tells the leaders to look at a namespace's deleted entities."""
    return f"{NAMESPACES}/{scope.id}"

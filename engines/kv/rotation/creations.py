"""Finds and disables rotations for the removal of the person who last configured them."""

from collections.abc import AsyncIterator
from datetime import UTC, datetime

import msgspec

from holdfast.core.plugin import StorageView
from holdfast.core.plugin.internal.creations import Creation, CreationKind, Creations, Creators
from holdfast.core.plugin.names import scan
from holdfast.core.plugin.records import find
from holdfast.engines.kv.rotation.state import FOLDER, Rotation, save_rotation


def _creators(rotation: Rotation) -> Creators:
    if rotation.requester is None:
        return msgspec.UNSET
    return (rotation.requester.entity_id,) if rotation.requester.entity_id else ()


async def _find(view: StorageView) -> AsyncIterator[Creation]:
    async for secret_id in scan(view, FOLDER):
        rotation = await find(view, f"{FOLDER}/{secret_id}", Rotation)
        if rotation is not None and rotation.enabled:
            yield Creation(
                kind=CreationKind.ROTATION,
                path=f"rotation/{rotation.path}",
                key=secret_id,
                creators=_creators(rotation),
                created=datetime.fromtimestamp(rotation.since or rotation.rotated or rotation.due, UTC),
            )


async def _disable(view: StorageView, creation: Creation) -> None:
    """End the schedule. A rotation in progress continues, because it may already have changed the password."""
    before = await find(view, f"{FOLDER}/{creation.key}", Rotation)
    if before is not None and _creators(before) == creation.creators:
        after = msgspec.structs.replace(before, enabled=False, due=before.due if before.version_id else 0)
        save_rotation(view, creation.key, before, after)


ROTATIONS = Creations(_find, _disable)

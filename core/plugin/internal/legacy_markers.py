"""The marker records that replace range preconditions below feature level 3.

There, a listing is not a precondition. A write that adds a name therefore rewrites a marker, which the write that lists
the folder has read. The records are those of release 0.3.0, whose nodes and clusters may evaluate the other write.

New code needs no marker. Delete this module when levels below 3 are no longer supported.
"""

from holdfast.core.plugin.internal.contract import StorageView
from holdfast.storage import compatibility

_CHILD_CREATED = "child-created"
_LAST_WRITE = "last-write"


async def _needed(view: StorageView) -> bool:
    return not compatibility.checks_listings(await view.feature_level())


async def mark_child_token(tokens: StorageView, parent_hash: str) -> None:
    """Note that a token has a new child. The marker is not read, so that siblings do not conflict."""
    if await _needed(tokens):
        tokens.put(f"{_CHILD_CREATED}/{parent_hash}", b"")


async def watch_child_tokens(tokens: StorageView, parent_hash: str) -> None:
    """Conflict with the creation of a token's children. The marker is also deleted, so that a retry queues for it."""
    if await _needed(tokens):
        await tokens.get(f"{_CHILD_CREATED}/{parent_hash}")
        tokens.delete(f"{_CHILD_CREATED}/{parent_hash}")


async def remove_child_token_marker(tokens: StorageView, parent_hash: str) -> None:
    """Delete the marker of a revoked token, at any level: it may have been written before the level was raised."""
    if await tokens.get(f"{_CHILD_CREATED}/{parent_hash}") is not None:
        tokens.delete(f"{_CHILD_CREATED}/{parent_hash}")


async def mark_mfa_secret(identities: StorageView, entity_id: str) -> None:
    """Note that an entity has a new MFA secret. The marker is the entity, which a merge or a deletion reads."""
    if await _needed(identities) and (entity := await identities.get(f"entity/{entity_id}")) is not None:
        identities.put(f"entity/{entity_id}", entity)


async def mark_gcp_account_write(mount: StorageView, write_id: str) -> None:
    """Note that a write of a GCP static account has begun."""
    if await _needed(mount):
        mount.put(_LAST_WRITE, write_id.encode())


async def watch_gcp_account_writes(mount: StorageView) -> None:
    """Conflict with the writes of GCP static accounts that begin after this call."""
    if await _needed(mount):
        await mount.get(_LAST_WRITE)

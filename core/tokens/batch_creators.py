"""Lets a person's removal find and end the orphan batch tokens that they created, although none is stored.

local/removal-state/batch-creator/<entity>        `BatchCreator`: such tokens may exist in this cluster
shared/core/removal-state/batch-revoked/<entity>  `BatchRevocation`, which every use of such a token reads
"""

from collections.abc import Iterable
from datetime import datetime, timedelta

import msgspec
from msgspec.structs import replace

from holdfast.core.plugin import records
from holdfast.core.removal_state import LOCAL_STATE, SHARED_STATE
from holdfast.core.tokens.entries import TokenEntry
from holdfast.storage.decoding import FORMAT
from holdfast.storage.feature_level import FeatureLevel
from holdfast.storage.transaction import Transaction

_MARGIN = timedelta(minutes=10)
"""Added to `BatchCreator.expires`, so that a creator of many tokens causes a write only this often."""


class BatchCreator(msgspec.Struct, frozen=True, kw_only=True):
    """The orphan batch tokens that descend from an entity's tokens."""

    first: datetime
    """When the first one that records its creators was created."""
    expires: datetime
    """No such token lasts longer."""
    format: int = FORMAT


class BatchRevocation(msgspec.Struct, frozen=True, kw_only=True):
    """The revocation of those tokens."""

    until: datetime | None = None
    """When the person was restored: later tokens are valid. None until then."""
    format: int = FORMAT


async def record_creators(txn: Transaction, entry: TokenEntry) -> TokenEntry:
    """Return a new batch token's entry with the creators that it carries. A token with a parent ends with that."""
    if not (entry.orphan and entry.creators) or await txn.feature_level() < FeatureLevel.V0_10:
        return replace(entry, creators=msgspec.UNSET)
    expires = entry.created + timedelta(seconds=entry.ttl_s)
    for entity_id in entry.creators:
        known = await load_creator(txn, entity_id)
        if known is None or known.expires < expires:
            creator = BatchCreator(first=entry.created if known is None else known.first, expires=expires + _MARGIN)
            records.save(txn, _creator_path(entity_id), creator)
    return entry


async def load_creator(txn: Transaction, entity_id: str) -> BatchCreator | None:
    """Return what this cluster knows of an entity's orphan batch tokens. Raises BadRecord."""
    return await records.find(txn, _creator_path(entity_id), BatchCreator)


async def load_revocation(txn: Transaction, entity_id: str) -> BatchRevocation | None:
    """Return the revocation of an entity's orphan batch tokens, or None. Raises BadRecord."""
    return await records.find(txn, _revocation_path(entity_id), BatchRevocation)


async def is_revoked(txn: Transaction, creators: Iterable[str], created: datetime) -> bool:
    """Return whether a removal has ended a batch token. Raises BadRecord."""
    for entity_id in creators:
        revocation = await load_revocation(txn, entity_id)
        if revocation is not None and (revocation.until is None or created <= revocation.until):
            return True
    return False


def revoke(txn: Transaction, entity_ids: Iterable[str]) -> None:
    """End the orphan batch tokens of entities, including those that a lagging secondary has yet to create."""
    for entity_id in entity_ids:
        records.save(txn, _revocation_path(entity_id), BatchRevocation())


async def allow_new(txn: Transaction, entity_ids: Iterable[str], now: datetime) -> None:
    """Let entities create valid tokens again. The earlier ones stay revoked."""
    for entity_id in entity_ids:
        if (revocation := await load_revocation(txn, entity_id)) is not None and revocation.until is None:
            records.save(txn, _revocation_path(entity_id), BatchRevocation(until=now))


def _creator_path(entity_id: str) -> str:
    return f"{LOCAL_STATE}/batch-creator/{entity_id}"


def _revocation_path(entity_id: str) -> str:
    return f"{SHARED_STATE}/batch-revoked/{entity_id}"

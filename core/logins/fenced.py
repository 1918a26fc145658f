"""Lets a bearer login succeed at a fenced primary, although it would create or change its entity.

The entity is resolved as usual, with its groups, and the writes are then discarded. The batch token carries the result,
so every restriction applies. That token never leaves the node, and authenticates a single request.
"""

import hashlib
from datetime import datetime

from holdfast.core.identity.mfa.logins import LoginOrigin
from holdfast.core.identity_templates import EntityPolicies
from holdfast.core.logins.token_issue import resolve_entity, token_type
from holdfast.core.plugin import Login, TokenType
from holdfast.storage.transaction import Transaction


async def resolve_unstored_identity(
    login: Login, txn: Transaction, at: LoginOrigin, *, remote_address: str, now: datetime
) -> EntityPolicies | None:
    """Return the identity for a login's token to carry, or None if it needs or supports none. Writes nothing."""
    if token_type(login, at.mount) is not TokenType.BATCH:
        return None
    # With random IDs, each request would be another client in quotas and client counts.
    derive_id = hashlib.shake_256(f"{at.mount.accessor}/{login.alias}".encode()).digest
    before = txn.savepoint()
    _, identity = await resolve_entity(login, txn, at, remote_address=remote_address, now=now, random_bytes=derive_id)
    is_changed = txn.savepoint() != before
    txn.roll_back(before)
    return identity if is_changed else None

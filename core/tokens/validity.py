"""Computes a token's effective expiration, which is the earliest of its own and its ancestors'."""

from collections.abc import Container
from dataclasses import dataclass
from datetime import datetime

from holdfast.core.plugin import StorageView
from holdfast.core.tokens import store
from holdfast.core.tokens.entries import TokenEntry


@dataclass(frozen=True)
class ValidToken:
    """A valid token. expires_at: its effective expiration, absent renewals; None if it never expires."""

    entry: TokenEntry
    expires_at: datetime | None


async def load_valid_token(
    view: StorageView, token_hash: str, now: datetime, mounted: Container[str]
) -> ValidToken | None:
    """Return the token with a hash, or None if it is expired or revoked. Reads all of its ancestors.

    mounted: the UUIDs of the auth methods that are enabled in its namespace.
    """
    entry = await store.entry_at(view, token_hash)
    if entry is None:
        return None
    expires_at = await store.effective_expiration(view, entry, mounted)
    return ValidToken(entry, None if expires_at == store.NEVER else expires_at) if expires_at > now else None

"""Determines how long a signing key stays published after a rotation: until its last token can expire.

Signing a token writes nothing, so that time is derived from the TTLs of the roles and clients.
"""

from contextlib import suppress
from datetime import datetime, timedelta

import msgspec

from holdfast.core.identity.oidc.records import Client, Key, Role, Store, decode
from holdfast.core.plugin.bad_records import BadRecord
from holdfast.core.plugin.names import scan


async def find_longest_ttls(store: Store) -> dict[str, int]:
    """Return the longest TTL of the tokens that each named key signs.

    The reads are not preconditions, so that neither many roles nor an unreadable one prevent a rotation.
    """
    longest: dict[str, int] = {}
    with store.view.listings(checked=False):
        for folder in ("role", "client"):
            async for name in scan(store.view, folder):
                if user := _decode_user(folder, await store.read_briefly(f"{folder}/{name}")):
                    longest[user.key] = max(longest.get(user.key, 0), _token_ttl(user))
    return longest


def published_until(key: Key, longest_ttl_s: int, now: datetime) -> datetime:
    """Return when the current key pair may leave the key set, if it stops signing now."""
    until = now + timedelta(seconds=max(key.verification_s, longest_ttl_s))
    return max(until, key.present.until or now)


async def remember_issued(store: Store, folder: str, name: str, after: Role | Client | None, now: datetime) -> None:
    """Before a role or client is replaced or deleted, record its tokens' expiry if a rotation could not derive it."""
    before = _decode_user(folder, await store.view.get(f"{folder}/{name}"))
    if before is None:
        return
    ttl_s = _token_ttl(before)
    if after is not None and after.key == before.key and _token_ttl(after) >= ttl_s:
        return
    with suppress(BadRecord):  # a role must be able to leave an unreadable key
        key = await store.key(before.key)
        if key is not None and ttl_s > key.verification_s:
            present = msgspec.structs.replace(key.present, until=published_until(key, ttl_s, now))
            store.put(f"key/{before.key}", msgspec.structs.replace(key, present=present))


def _decode_user(folder: str, record: bytes | None) -> Role | Client | None:
    if record is not None:
        with suppress(BadRecord):
            return decode(record, Role) if folder == "role" else decode(record, Client)
    return None


def _token_ttl(user: Role | Client) -> int:
    return user.ttl_s if isinstance(user, Role) else user.id_token_s

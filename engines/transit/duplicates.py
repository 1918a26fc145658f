"""Reports RSA key versions whose key pair another key of the mount has too.

Automatic rotation in releases 0.2.0 to 0.6.0 gave such pairs to the keys of one mount. Other mounts are not compared,
so that a report reveals nothing about them. Nothing is indexed: a restored snapshot or backup can bring duplicates back
at any time, and an earlier release would not maintain the index.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import AsyncIterator

from holdfast.common.number_ranges import format_ranges
from holdfast.core.plugin import StorageView
from holdfast.core.plugin.attention import AttentionContext, Item, Kind, Reason, Subject, read_briefly
from holdfast.core.plugin.bad_records import BadRecord
from holdfast.core.plugin.names import scan
from holdfast.engines.transit import store
from holdfast.engines.transit.key_types import Family
from holdfast.engines.transit.keyring import Key
from holdfast.engines.transit.soft_delete import decode_deleted

KEYS_MAX = 50_000
"""The keys of one mount that are compared, because one request reads them all."""

_MANUAL = "docs/operations/duplicate-keys.md"


async def inspect_duplicates(context: AttentionContext, view: StorageView, name: str) -> AsyncIterator[Item]:
    """Report a key's duplicates that are neither retired nor dismissed.

    The item does not name the other key, which the caller may be unable to list.
    """
    key = await store.find(view, name)
    if key is None:
        return
    digests = {number: digest for number, digest in _digests(key).items() if _is_reported(key, number)}
    if not digests:
        return
    subject = Subject.listed(Kind.KEY, f"keys/{name}")
    if _find_duplicates not in context.cache:
        context.cache[_find_duplicates], is_complete = await _find_duplicates(view)
        if not is_complete:
            detail = f"only {KEYS_MAX:,} of the mount's keys were compared for duplicates: see {_MANUAL}"
            yield Item(subject, Reason.UNCHECKED, detail=detail)
    if numbers := [number for number, digest in digests.items() if digest in context.cache[_find_duplicates]]:
        newest = max(numbers)
        detail = (
            f"another key has the private key of version {format_ranges(numbers)}"
            f" (fingerprint of version {newest}: {digests[newest].hex()[:12]}): see {_MANUAL}"
        )
        yield Item(subject, Reason.DUPLICATE, detail=detail)


def _digests(key: Key) -> dict[int, bytes]:
    """Return the digest of the public key of each version that has an RSA private key."""
    if key.kind.family is not Family.RSA:
        return {}
    return {
        number: hashlib.sha256(version.public).digest()
        for number, version in key.versions.items()
        if version.has_private
    }


def _is_reported(key: Key, number: int) -> bool:
    attributes = key.versions[number].attributes
    is_enabled = attributes is None or attributes.enabled
    return is_enabled and number >= key.min_decryption and number > key.duplicates_dismissed_through


async def _find_duplicates(view: StorageView) -> tuple[set[bytes], bool]:
    """Return the digests that several keys have, and whether all keys were compared.

    Retired versions and deleted keys count, because they can return, and may have been exported.
    """
    owners: dict[bytes, str] = {}
    duplicates: set[bytes] = set()
    count = 0
    for folder in (store.KEYS, store.DELETED):
        async for name in scan(view, folder):
            count += 1
            if count > KEYS_MAX:
                return duplicates, False
            key = _decode(folder, await read_briefly(view, f"{folder}/{name}"))
            if key is not None:
                for digest in _digests(key).values():
                    if owners.setdefault(digest, key.id) != key.id:
                        duplicates.add(digest)
            if count % 10 == 0:  # a record can have 1 MiB
                await asyncio.sleep(0)
    return duplicates, True


def _decode(folder: str, record: bytes | None) -> Key | None:
    try:
        if folder == store.KEYS:
            return store.decode_key(record)
        deleted = decode_deleted(record)
    except BadRecord:
        return None  # such a key cannot be used, and must not hide the duplicates of the others
    return None if deleted is None else deleted.key

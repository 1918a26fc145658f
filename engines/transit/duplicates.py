"""Reports RSA key versions whose key pair another key of the mount has too.

Automatic rotation in releases 0.2.0 to 0.6.0 gave such pairs to the keys of one mount. Other mounts are not compared,
so that a report reveals nothing about them. Nothing is indexed: a restored snapshot or backup can bring duplicates back
at any time.
"""

import asyncio
import hashlib
from collections.abc import AsyncIterator

from holdfast.common.number_ranges import format_ranges
from holdfast.core.plugin import Operation, StorageView
from holdfast.core.plugin.attention import AttentionContext, Item, Kind, Reason, Subject, read_briefly
from holdfast.core.plugin.bad_records import BadRecord
from holdfast.core.plugin.names import paced, scan
from holdfast.engines.transit import store
from holdfast.engines.transit.key_types import Family
from holdfast.engines.transit.keyring import Key
from holdfast.engines.transit.soft_delete import decode_deleted

KEYS_MAX = 100_000
"""The keys of one mount that are compared, because one request reads them all."""

_MANUAL = "docs/operations/duplicate-keys.md"


async def inspect_duplicates(_context: AttentionContext, view: StorageView, _name: str) -> AsyncIterator[Item]:
    """Report the mount's duplicates that are neither retired nor dismissed.

    Those still count as the other key, because they can return, and may have been exported. An item does not name the
    other key, which the caller may be unable to list.
    """
    owners: dict[bytes, str] = {}
    duplicates: set[bytes] = set()
    candidates: dict[str, dict[int, bytes]] = {}
    count = 0
    async for path in _scan_paths(view):
        count += 1
        if count > KEYS_MAX:
            problem = f"only {KEYS_MAX:,} of its keys were compared for duplicates: see {_MANUAL}"
            yield Item(Subject(Kind.MOUNT, "", (Operation.LIST, "keys/")), Reason.UNCHECKED, last_error=problem)
            break
        if count % 10 == 0:  # a record can have 1 MiB
            await asyncio.sleep(0)
        key = _decode(path, await read_briefly(view, path))
        if key is None or key.kind.family is not Family.RSA:
            continue
        digests = _digests(key)
        for digest in digests.values():
            if owners.setdefault(digest, key.id) != key.id:
                duplicates.add(digest)
        candidates[path] = {number: digest for number, digest in digests.items() if _is_reported(key, number)}
    async for path, digests in paced(candidates.items()):
        if numbers := [number for number, digest in digests.items() if digest in duplicates]:
            newest = max(numbers)
            detail = (
                f"another key has the private key of version {format_ranges(numbers)}"
                f" (fingerprint of version {newest}: {digests[newest].hex()[:12]}): see {_MANUAL}"
            )
            yield Item(Subject.listed(Kind.KEY, path), Reason.DUPLICATE, detail=detail)


async def _scan_paths(view: StorageView) -> AsyncIterator[str]:
    for folder in (store.KEYS, store.DELETED):
        async for name in scan(view, folder):
            yield f"{folder}/{name}"


def _digests(key: Key) -> dict[int, bytes]:
    """Return the digest of the public key of each version that has a private key."""
    return {
        number: hashlib.sha256(version.public).digest()
        for number, version in key.versions.items()
        if version.has_private
    }


def _is_reported(key: Key, number: int) -> bool:
    attributes = key.versions[number].attributes
    is_enabled = attributes is None or attributes.enabled
    return is_enabled and number >= key.min_decryption and number > key.duplicates_dismissed_through


def _decode(path: str, record: bytes | None) -> Key | None:
    try:
        if path.startswith(f"{store.KEYS}/"):
            return store.decode_key(record)
        deleted = decode_deleted(record)
    except BadRecord:
        return None  # such a key cannot be used, and must not hide the duplicates of the others
    return None if deleted is None else deleted.key

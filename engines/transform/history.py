"""Remembers the encodings that an FPE key has had, since a value does not show which one produced it.

Invariant: `encode` and `decode` reject a value that an earlier encoding decodes differently. Later encodings need no
check, because their values have passed this one. Returning to an earlier encoding therefore restores all its values.
"""

import hashlib
from itertools import takewhile

from holdfast.core.plugin import StorageView
from holdfast.core.plugin.records import find, save
from holdfast.engines.transform.records import Encoding, History, Key


async def load_earlier(view: StorageView, name: str, current: Encoding) -> tuple[Encoding, ...]:
    """Return the encodings that a transformation had before it first had `current`."""
    return tuple(takewhile(lambda encoding: encoding != current, await load(view, name)))


async def remember(view: StorageView, name: str, encoding: Encoding) -> None:
    """Record that a transformation may have produced values with an encoding."""
    known = await load(view, name)
    if encoding not in known:
        save(view, f"history/{name}", History(key_hash=await _hash_key(view, name), encodings=(*known, encoding)))


async def forget(view: StorageView, name: str) -> None:
    """Delete a transformation's history, if it has one."""
    if await view.get(f"history/{name}") is not None:
        view.delete(f"history/{name}")


async def load(view: StorageView, name: str) -> tuple[Encoding, ...]:
    """Return a transformation's recorded encodings, oldest first."""
    history = await find(view, f"history/{name}", History)
    if history is None or history.key_hash != await _hash_key(view, name):
        return ()
    return history.encodings


async def _hash_key(view: StorageView, name: str) -> bytes:
    key = await find(view, f"key/{name}", Key)
    return b"" if key is None else hashlib.sha256(key.secret).digest()

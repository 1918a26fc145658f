"""Lists the encrypted segments directly below a prefix, without any encryption key.

Segments are length-prefixed, so none is a prefix of another, and one seek skips a child's whole subtree.
"""

from typing import Protocol

from holdfast.proto.errors import Corruption
from holdfast.storage.keys import segment_at, successor

Child = tuple[bytes, bool, bool]
"""One entry of a listing: its encrypted, length-prefixed name; whether it has a record; whether it has children."""

_AHEAD_MIN = 2
"""How many keys a listing reads ahead at first: a child's own key and one key below it."""


class KeyScanner(Protocol):
    """The part of a Store that a listing reads."""

    def keys(self, start: bytes, end: bytes | None, limit: int) -> list[bytes]:
        """Return the first `limit` keys of a range."""
        ...


def children(store: KeyScanner, base: bytes, prefix: bytes, after: bytes, limit: int) -> list[Child]:
    """Return up to `limit` children of `prefix`, in key order, after the framed segment `after` (b"" to start).

    base: the store's prefix for the table of records, such as b"d".
    prefix: a non-empty physical key.

    The read-ahead grows while children have no subtrees, and each subtree is skipped with one seek. Raise Corruption
    for a key that does not consist of segments.
    """
    if not prefix:
        raise ValueError(
            "the prefix to list is empty: it must contain at least the class byte that starts every storage key"
        )
    parent = base + prefix
    at, end = len(parent), successor(parent)
    listed: list[Child] = []
    cursor = successor(parent + after) if after else parent + b"\x00"
    ahead = _AHEAD_MIN
    while cursor is not None:
        keys = store.keys(cursor, end, ahead)
        cursor = keys[-1] + b"\x00" if len(keys) == ahead else None
        for key in keys:
            size = len(key) - at - 2
            if size > 0 and key[at] << 8 | key[at + 1] == size:  # the common case: the segment ends the key
                if len(listed) >= limit:
                    return listed
                listed.append((key[at:], True, False))
                continue
            # A descendant of the previous child, whose own key sorts first, or of a child without a record.
            segment = _segment_at(key, at)
            if listed and listed[-1][0] == segment:
                listed[-1] = segment, True, True
            elif len(listed) < limit:
                listed.append((segment, False, True))
            if len(listed) >= limit:
                return listed
            cursor, ahead = successor(parent + segment), _AHEAD_MIN // 2
            break
        ahead = max(1, min(2 * ahead, limit - len(listed) + 1))
    return listed


def _segment_at(key: bytes, offset: int) -> bytes:
    try:
        return segment_at(key, offset)
    except ValueError as error:
        raise Corruption(
            f"a stored key of {len(key)} bytes is not made of whole segments: restore this node from its peers"
        ) from error

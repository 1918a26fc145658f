"""The creation paths whose tokens were revoked and still await deletion: one record in each namespace.

Token validation reads the record, so writing it revokes any number of tokens at once. Timestamps cannot tell which
tokens existed then, because an earlier leader's clock may have been ahead. Instead each revocation increments a
generation, and each token stores the generation in which it was created. Creating a token reads the record too, so it
conflicts with a concurrent revocation. The record also has the `canonical_path` of each prefix.
"""

from collections.abc import Sequence

import msgspec

from holdfast.core.plugin import StorageView
from holdfast.core.tokens.entries import TokenEntry
from holdfast.proto.errors import Overloaded
from holdfast.storage.decoding import FORMAT, decode_record

NAME = "revoked-prefixes"

BYTES_MAX = 256 * 1024
"""The maximum size of the record, which holds several thousand typical prefixes."""


class RevokedPrefixes(msgspec.Struct, frozen=True, kw_only=True):
    """The pending revocations of a namespace."""

    generation: int = 0
    """The number of revocations so far."""

    prefixes: dict[str, int] = {}
    """The generation of each prefix's latest revocation. Tokens of earlier generations are revoked."""

    format: int = FORMAT

    def covers(self, entry: TokenEntry) -> bool:
        """Return whether a token itself is revoked. Its ancestors are not considered."""
        if not self.prefixes or not is_revocable(entry):
            return False
        generation = entry.generation or 0
        for path in (entry.path, *canonical_paths(entry)):
            prefix = path
            while prefix:
                if self.prefixes.get(prefix, 0) > generation:
                    return True
                prefix = prefix.rpartition("/")[0]
        return False

    def adding(self, prefix: str, canonical: Sequence[str] = ()) -> RevokedPrefixes:
        """Return the record with a new revocation, which replaces those of longer prefixes."""
        others = {other: number for other, number in self.prefixes.items() if not is_below(other, prefix)}
        added = dict.fromkeys((prefix, *canonical), self.generation + 1)
        return RevokedPrefixes(generation=self.generation + 1, prefixes=others | added)

    def after(self, generation: int) -> RevokedPrefixes:
        """Return the record without the revocations up to a generation, whose tokens have all been deleted."""
        later = {prefix: number for prefix, number in self.prefixes.items() if number > generation}
        return RevokedPrefixes(generation=self.generation, prefixes=later)

    def __repr__(self) -> str:
        return f"<RevokedPrefixes generation={self.generation}>"


def is_revocable(entry: TokenEntry) -> bool:
    """Return whether a token can be revoked by prefix. Batch and non-expiring tokens cannot."""
    return bool(entry.ttl_s) and entry.type != "batch"


def canonical_path(mount_uuid: str, inner: str) -> str:
    """Return a path within an auth method, in a form that depends neither on the mount's path nor on letter case."""
    return f"{mount_uuid}/{inner.lower()}".removesuffix("/")


def canonical_paths(entry: TokenEntry) -> list[str]:
    """Return the canonical paths under which a login's token counts.

    A token does not record where its mount's path ended, so every ending is included. So is the username that the
    method reported, which the request may have spelled differently or sent in its body.
    """
    if not entry.mount or is_below(entry.path, "auth/token"):
        return []
    segments = entry.path.split("/")
    endings = ["/".join(segments[start:]) for start in range(2, len(segments))]
    if "login" in segments[2:] and (username := (entry.metadata or {}).get("username")):
        endings.append(f"login/{username}")
    return [canonical_path(entry.mount, ending) for ending in endings]


def is_below(path: str, prefix: str) -> bool:
    """Return whether a path begins with all segments of a prefix."""
    return f"{path}/".startswith(f"{prefix}/")


async def load(view: StorageView) -> RevokedPrefixes:
    """Return the record of a namespace's token store."""
    return await view.parsed(NAME, decode)


def save(view: StorageView, revoked: RevokedPrefixes) -> None:
    """Store the record. Raises Overloaded if it is too large."""
    record = msgspec.msgpack.encode(revoked)
    if len(record) > BYTES_MAX:
        raise Overloaded(
            "too many token revocations by prefix await their cleanup: retry shortly, or revoke a shorter prefix"
        )
    view.put(NAME, record)


def decode(record: bytes | None) -> RevokedPrefixes:
    """Decode the stored record, which may be absent. Raises BadRecord."""
    return decode_record(record, RevokedPrefixes, "the record of revoked token prefixes") or RevokedPrefixes()

"""What release 0.7.0 knows of earlier restores. It is written only while such a node may restore the next snapshot.

local/restore-dropped  digests of the records that restores removed: their return is not a revival
"""

import hashlib

DROPPED_PATH = "local/restore-dropped"

_DIGEST_BYTES = 8
_DROPPED_MAX = 60_000
"""Beyond this, the oldest records are forgotten."""


class DroppedRecords:
    """The records that a state lacks because of a restore, and not because someone deleted them."""

    def __init__(self, record: bytes | None) -> None:
        record = record or b""
        starts = range(0, len(record), _DIGEST_BYTES)
        self._digests = dict.fromkeys(record[start : start + _DIGEST_BYTES] for start in starts)

    def includes(self, path: str, record: bytes) -> bool:
        """Return whether a restore removed this record, and not another with its path."""
        return _digest(path, record) in self._digests

    def add(self, path: str, record: bytes) -> None:
        """Note that a restore removes a record."""
        self._digests[_digest(path, record)] = None

    def discard(self, path: str, record: bytes | None) -> None:
        """Forget a record that exists again, or that someone had deleted."""
        if record is not None:
            self._digests.pop(_digest(path, record), None)

    def encode(self) -> bytes:
        """Return the record."""
        return b"".join(list(self._digests)[-_DROPPED_MAX:])


def _digest(path: str, record: bytes) -> bytes:
    return hashlib.sha256(path.encode(errors="surrogatepass") + b"\0" + record).digest()[:_DIGEST_BYTES]

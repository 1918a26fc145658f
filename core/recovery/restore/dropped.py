"""What data from below feature level 7 knows of earlier restores. The next restore reads the record, and deletes it.

local/restore-dropped  digests of the records that restores removed: their return is not a revival
"""

import hashlib

DROPPED_PATH = "local/restore-dropped"

_DIGEST_BYTES = 8


class DroppedRecords:
    """The records that a state lacks because of a restore, and not because someone deleted them."""

    def __init__(self, record: bytes | None) -> None:
        record = record or b""
        starts = range(0, len(record), _DIGEST_BYTES)
        self._digests = {record[start : start + _DIGEST_BYTES] for start in starts}

    def includes(self, path: str, record: bytes) -> bool:
        """Return whether a restore removed this record, and not another with its path."""
        return _digest(path, record) in self._digests


def _digest(path: str, record: bytes) -> bytes:
    return hashlib.sha256(path.encode(errors="surrogatepass") + b"\0" + record).digest()[:_DIGEST_BYTES]

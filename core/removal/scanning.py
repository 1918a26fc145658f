"""Reads every record of a folder, without delaying requests."""

import asyncio
from collections.abc import AsyncIterator, Callable

from holdfast.storage.bad_records import BadRecord
from holdfast.storage.transaction import Transaction

_RECORDS_BETWEEN_PAUSES = 100
"""About a millisecond of work."""

_PAUSE_S = 0.001


class Scanner:
    """Decodes records, and counts them."""

    def __init__(self, txn: Transaction) -> None:
        self._txn = txn
        self._since_pause = 0
        self.scanned = 0
        self.unreadable = 0
        self.last_unreadable = ""
        """The path of the last record that could not be decoded."""

    async def scan[T](self, folder: str, decode: Callable[[bytes], T]) -> AsyncIterator[tuple[str, T]]:
        """Yield the last path segment and the content of each readable record below a folder."""
        async for page in self._txn.scan_records(folder):
            for path, record in page:
                try:
                    decoded = decode(record)
                except BadRecord:
                    self.unreadable += 1
                    self.last_unreadable = path
                else:
                    yield path.rpartition("/")[2], decoded
            await self.count(len(page))

    async def count(self, records: int = 1) -> None:
        """Count records that were read, and pause now and then. A mere yield would still delay each request's steps."""
        self.scanned += records
        self._since_pause += max(1, records)
        if self._since_pause >= _RECORDS_BETWEEN_PAUSES:
            self._since_pause = 0
            await asyncio.sleep(_PAUSE_S)

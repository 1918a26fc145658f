"""Suspends a transaction after one of its storage reads, in whichever process it runs."""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import AbstractContextManager
from typing import Any, NamedTuple
from unittest import mock

from holdfast.storage.batch import Record
from holdfast.storage.keys import KeyClass
from holdfast.storage.transaction import Reader, Transaction


class Read(NamedTuple):
    """A read of a record, or a listing of the folder `key`."""

    key: bytes
    is_listing: bool = False

    def is_affected_by(self, written: Collection[bytes]) -> bool:
        return any(key.startswith(self.key) for key in written) if self.is_listing else self.key in written


class Interleaver:
    """Records the reads of all transactions, and runs other work after a chosen one."""

    def __init__(self) -> None:
        self._reads: list[Read] = []
        self._pauses: dict[int, Callable[[], Awaitable[None]]] = {}
        self.resumed = asyncio.Event()
        """Set while no transaction is suspended."""
        self.resumed.set()

    def begin(self, pauses: dict[int, Callable[[], Awaitable[None]]]) -> list[Read]:
        """Count reads from zero, and return the list that receives them. pauses: by the number of the read."""
        self._reads = []
        self._pauses = pauses
        return self._reads

    async def note(self, read: Read) -> None:
        if read.key.startswith(KeyClass.CLUSTER.value):  # the seal reads these at any time
            return
        pause = self._pauses.get(len(self._reads))
        self._reads.append(read)
        if pause is not None:
            self.resumed.clear()
            try:
                await pause()
            finally:
                self.resumed.set()

    def installed(self) -> AbstractContextManager[object]:
        initialize = Transaction.__init__

        def initialize_observed(txn: Transaction, reader: Reader, *arguments: Any, **options: Any) -> None:
            observed = reader if isinstance(reader, _ObservedReader) else _ObservedReader(reader, self)
            initialize(txn, observed, *arguments, **options)

        return mock.patch.object(Transaction, "__init__", initialize_observed)


class _ObservedReader:
    def __init__(self, reader: Reader, interleaver: Interleaver) -> None:
        self._reader = reader
        self._interleaver = interleaver

    async def get(self, key: bytes) -> Record | None:
        record = await self._reader.get(key)
        await self._interleaver.note(Read(key))
        return record

    async def values(self, keys: Sequence[bytes]) -> list[bytes | None]:
        values = await self._reader.values(keys)
        for key in keys:
            await self._interleaver.note(Read(key))
        return values

    async def children(self, prefix: bytes, after: bytes, limit: int) -> list[tuple[bytes, bool, bool]]:
        children = await self._reader.children(prefix, after, limit)
        await self._interleaver.note(Read(prefix, is_listing=True))
        return children

"""An in-memory StateHome for tests and the simulation.

A copy has two files, so that chunks cross a file boundary. `on_step` may raise to simulate a crash; call `crash` to use
the home afterwards.
"""

import math
from collections.abc import Callable

from support.node.memory_store import MemoryStore

from holdfast.proto.errors import Corruption, NoSpace
from holdfast.storage.home import Files, Reception, digest_of_names


class MemoryHome:
    """A StateHome in memory."""

    def __init__(self, store: MemoryStore | None = None) -> None:
        self._store = store or MemoryStore()
        self.on_step: Callable[[str], None] = lambda _step: None
        self.installs = 0
        self._open: list[MemoryCopy | MemoryReception] = []
        self.available_bytes: Callable[[], float] = lambda: math.inf
        """The free disk space for incoming snapshots."""

    @property
    def store(self) -> MemoryStore:
        """See StateHome."""
        return self._store

    def prepare(self) -> None:
        """See StateHome."""

    def copy(self, purpose: str = "copy") -> MemoryCopy:
        """See StateHome."""
        encoded = b"".join(
            part for entry in self._store.scan(b"") for item in entry for part in (len(item).to_bytes(4, "big"), item)
        )
        return self._opened(MemoryCopy(encoded))

    def receive(self, files: Files) -> MemoryReception:
        """See StateHome."""
        reception = self._opened(MemoryReception(files))
        reception.available_bytes = lambda: self.available_bytes()
        return reception

    def stage(self) -> MemoryStaging:
        """See StateHome."""
        return self._opened(MemoryStaging(()))

    def _opened[Held: MemoryCopy | MemoryReception](self, copy: Held) -> Held:
        self._open.append(copy)
        return copy

    @property
    def received_bytes(self) -> int:
        """The disk space used in addition to the state. Local copies are hard links and use none."""
        return sum(len(copy._data) for copy in self._open if isinstance(copy, MemoryReception) and not copy.gone)

    @property
    def open_copies(self) -> int:
        """How many copies were created or received, and neither installed nor discarded."""
        self._open = [copy for copy in self._open if not copy.gone]
        return sum(copy.held for copy in self._open)

    def install(self, reception: Reception) -> None:
        """See StateHome. The two renames of the RocksDB home are one step here."""
        assert isinstance(reception, MemoryReception), "a home installs what it received"
        self.on_step("before")
        self._store.close()
        self._store = reception.open()
        reception.gone = True
        self.installs += 1
        self.on_step("after")

    def tidy(self) -> None:
        """See StateHome."""

    def close(self) -> None:
        """See StateHome."""
        self._store.close()

    def crash(self, *, unsynced_kept: int = 0) -> MemoryHome:
        """Return the home as it is after a power loss."""
        return MemoryHome(self._store.crash(unsynced_kept=unsynced_kept))


class MemoryCopy:
    """A StateCopy in memory. held: uses disk space. gone: was discarded."""

    held, gone = True, False

    def __init__(self, data: bytes) -> None:
        self._data = data

    @property
    def files(self) -> Files:
        """See StateCopy."""
        half = len(self._data) // 2
        return (("empty", 0), ("first", half), ("second", len(self._data) - half))

    def read(self, offset: int, size: int) -> bytes:
        """See StateCopy."""
        return self._data[offset : offset + size]

    def open(self) -> MemoryStore:
        """See StateCopy."""
        return _decode(self._data)

    def discard(self) -> None:
        """See StateCopy."""
        self.gone = True


class MemoryReception:
    """A Reception in memory. held: uses disk space. gone: was installed or discarded."""

    held, gone = False, False
    available_bytes: Callable[[], float] = staticmethod(lambda: math.inf)

    def __init__(self, files: Files) -> None:
        self._digest = digest_of_names(files)
        self._data = bytearray()

    def write(self, data: bytes) -> None:
        """See Reception."""
        if self.available_bytes() < len(data):
            raise NoSpace("no space left on the disk")
        self._digest.update(data)
        self._data += data
        self.held = True

    def finish(self) -> bytes:
        """See Reception."""
        return self._digest.digest()

    def open(self) -> MemoryStore:
        """See Reception."""
        return _decode(bytes(self._data))

    def discard(self) -> None:
        """See Reception."""
        self._data.clear()
        self.gone = True


class MemoryStaging(MemoryReception):
    """A store that is filled in place."""

    def __init__(self, files: Files) -> None:
        super().__init__(files)
        self._store = MemoryStore()

    def open(self) -> MemoryStore:
        """See Reception."""
        self._store = self._store.reopened()
        self.held = True
        return self._store


def _decode(data: bytes) -> MemoryStore:
    items: list[bytes] = []
    offset = 0
    while offset < len(data):
        end = offset + 4 + int.from_bytes(data[offset : offset + 4], "big")
        items.append(bytes(data[offset + 4 : end]))
        offset = end
    if offset != len(data) or len(items) % 2:
        raise Corruption("the copy does not decode")
    store = MemoryStore()
    if items:
        store.write(list(zip(items[::2], items[1::2], strict=True)))
        store.sync()
    return store

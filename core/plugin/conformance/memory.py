"""A view in memory, as strict as the real one, and a watch over what is done beside it."""

from __future__ import annotations

import hashlib
import sys
from collections.abc import Callable, Sequence
from typing import Any, ClassVar, TypeVar

from holdfast.core.mounts.paths import split
from holdfast.core.request import Operation
from holdfast.proto.errors import InvalidArgument
from holdfast.storage.feature_level import NEWEST_LEVEL, FeatureLevel

T = TypeVar("T")


class MemoryView:
    """A StorageView. Listings show committed records only, in an order that is not alphabetical, as the real ones do.

    records: what is committed.
    seen: the paths of the records that were asked for.
    level: what `feature_level` returns.
    """

    def __init__(self) -> None:
        self.records: dict[str, bytes] = {}
        self.seen: set[str] = set()
        self.level = NEWEST_LEVEL
        self._written: dict[str, bytes | None] = {}

    @property
    def wrote(self) -> bool:
        """Whether anything was put or deleted since the last commit."""
        return bool(self._written)

    async def get(self, path: str) -> bytes | None:
        """See StorageView."""
        _check(path)
        self.seen.add(path)
        return self._written[path] if path in self._written else self.records.get(path)

    def put(self, path: str, value: bytes) -> None:
        """See StorageView."""
        _check(path)
        if not isinstance(value, bytes):
            raise TypeError("what is stored is bytes")
        self._written[path] = value

    async def parsed(self, path: str, parse: Callable[[bytes | None], T]) -> T:
        """See StorageView."""
        return parse(await self.get(path))

    async def feature_level(self) -> FeatureLevel:
        """The level that the test has set."""
        return self.level

    def delete(self, path: str) -> None:
        """See StorageView."""
        _check(path)
        self._written[path] = None

    async def list(self, path: str, *, after: str = "", limit: int = 1000) -> Sequence[str]:
        """See StorageView."""
        if not 1 <= limit <= 10_000:
            raise InvalidArgument("a list's limit is 1 to 10000", field="limit")
        base = path.removesuffix("/")
        if base:
            _check(base)
        start = f"{base}/" if base else ""
        records: set[str] = set()
        folders: set[str] = set()
        for known in self.records:
            if known.startswith(start):
                name, slash, _ = known.removeprefix(start).partition("/")
                (folders if slash else records).add(name)
        cursor = _order(after.removesuffix("/")) if after else ""
        found: list[str] = []
        for name in sorted(records | folders, key=_order):
            if _order(name) <= cursor:
                continue
            if len(found) >= limit:
                break
            found += [name] if name in records else []
            found += [f"{name}/"] if name in folders else []
        return found

    def commit(self) -> None:
        """Let what was written be there."""
        for path, value in self._written.items():
            if value is None:
                self.records.pop(path, None)
            else:
                self.records[path] = value
        self._written.clear()

    def discard(self) -> None:
        """Forget what was written."""
        self._written.clear()

    def copy(self) -> MemoryView:
        """Another view with the same records."""
        other = MemoryView()
        other.records = dict(self.records)
        return other


def _check(path: str) -> None:
    split(path, Operation.READ)


def _order(name: str) -> str:
    return hashlib.sha256(name.encode(errors="surrogatepass")).hexdigest()


class NothingElse:
    """Notes what is done, within a `with` block, that a handler must not do: files written, connections, processes."""

    _EVENTS: ClassVar[frozenset[str]] = frozenset(
        ("socket.connect", "socket.bind", "socket.sendto", "subprocess.Popen", "os.system", "os.exec", "os.posix_spawn")
    )
    _active: ClassVar[list[NothingElse]] = []
    _hooked: ClassVar[bool] = False

    def __init__(self) -> None:
        self.seen: set[str] = set()

    def __enter__(self) -> NothingElse:
        if not NothingElse._hooked:
            NothingElse._hooked = True
            sys.addaudithook(NothingElse._heard)  # it stays, and is deaf outside of a block
        NothingElse._active.append(self)
        return self

    def __exit__(self, *_: object) -> None:
        NothingElse._active.remove(self)

    @staticmethod
    def _heard(
        event: str,
        arguments: tuple[Any, ...],
        active: list[NothingElse] = _active,  # by themselves: the hook outlives the module's names
        events: frozenset[str] = _EVENTS,
    ) -> None:
        if not active:
            return
        writes = event == "open" and isinstance(arguments[1], str) and set(arguments[1]) & set("wax+")
        if event in events or writes:
            for watch in active:
                watch.seen.add(event)

"""An in-memory StorageView that is as strict as the real one, and a detector for side effects."""

import hashlib
import sys
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext
from typing import Any, ClassVar

from holdfast.core.mounts.paths import split
from holdfast.core.request import Operation
from holdfast.proto.errors import InvalidArgument
from holdfast.storage.feature_level import NEWEST_LEVEL, FeatureLevel


class MemoryView:
    """An in-memory StorageView. Like the real one, it lists only committed records, in a non-alphabetical order.

    records: the committed records.
    seen: the paths that were read.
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
        _check(path)
        self.seen.add(path)
        return self._written[path] if path in self._written else self.records.get(path)

    async def probe(self, path: str) -> bool:
        _check(path)
        self.seen.add(path)
        return path in self.records

    def put(self, path: str, value: bytes) -> None:
        _check(path)
        if not isinstance(value, bytes):
            raise TypeError("the value must be bytes")
        self._written[path] = value

    async def parsed[T](self, path: str, parse: Callable[[bytes | None], T]) -> T:
        return parse(await self.get(path))

    async def feature_level(self) -> FeatureLevel:
        """Return the cluster feature level that the test has set."""
        return self.level

    def delete(self, path: str) -> None:
        _check(path)
        self._written[path] = None

    async def list(self, path: str, *, after: str = "", limit: int = 1000) -> Sequence[str]:
        if not 1 <= limit <= 10_000:
            raise InvalidArgument("limit must be 1 to 10000", field="limit")
        base = path.removesuffix("/")
        if base:
            _check(base)
        start = f"{base}/" if base else ""
        records: set[str] = set()
        folders: set[str] = set()
        for record_path in self.records:
            if record_path.startswith(start):
                name, slash, _ = record_path.removeprefix(start).partition("/")
                (folders if slash else records).add(name)
        cursor = _order(after.removesuffix("/")) if after else ""
        names: list[str] = []
        for name in sorted(records | folders, key=_order):
            if _order(name) <= cursor:
                continue
            if len(names) >= limit:
                break
            names += [name] if name in records else []
            names += [f"{name}/"] if name in folders else []
        return names

    async def is_full(self, path: str, limit: int) -> bool:
        names = await self.list(path, limit=limit)
        found = {name.removesuffix("/") for name in names}
        while names and len(found) < limit:
            names = await self.list(path, after=names[-1], limit=limit)
            found.update(name.removesuffix("/") for name in names)
        return len(found) >= limit

    def listings(self, *, checked: bool) -> AbstractContextManager[None]:  # noqa: ARG002  (nothing runs concurrently)
        return nullcontext()

    def commit(self) -> None:
        """Apply the pending writes."""
        for path, value in self._written.items():
            if value is None:
                self.records.pop(path, None)
            else:
                self.records[path] = value
        self._written.clear()

    def discard(self) -> None:
        """Drop the pending writes."""
        self._written.clear()

    def copy(self) -> MemoryView:
        """Return a new view with the same committed records."""
        other = MemoryView()
        other.records = dict(self.records)
        return other


def _check(path: str) -> None:
    split(path, Operation.READ)


def _order(name: str) -> str:
    return hashlib.sha256(name.encode(errors="surrogatepass")).hexdigest()


class NothingElse:
    """A context manager that records forbidden side effects: file writes, connections and subprocesses."""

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
            sys.addaudithook(NothingElse._on_audit_event)  # cannot be removed, so it ignores events outside a block
        NothingElse._active.append(self)
        return self

    def __exit__(self, *_: object) -> None:
        NothingElse._active.remove(self)

    @staticmethod
    def _on_audit_event(
        event: str,
        arguments: tuple[Any, ...],
        active: list[NothingElse] = _active,  # bound here because the hook outlives the module's globals
        events: frozenset[str] = _EVENTS,
    ) -> None:
        if not active:
            return
        writes = event == "open" and isinstance(arguments[1], str) and set(arguments[1]) & set("wax+")
        if event in events or writes:
            for watch in active:
                watch.seen.add(event)

"""A view of a mount with uncommitted records on top, and no limit on their size."""

from collections.abc import Callable, Sequence
from typing import cast

from holdfast.core.plugin import FeatureLevel, StorageView
from holdfast.core.plugin.internal.merging import LOCAL, Histories, Records
from holdfast.storage.paths import local_path
from holdfast.storage.transaction import Transaction


class Draft:
    """The part of `StorageView` that merge rules use. prefix: None for a mount that the state lacks."""

    def __init__(self, begin: Callable[[], Transaction], prefix: str | None, records: Records | None = None) -> None:
        self._begin = begin
        self._prefix = prefix
        self.records = dict(records or {})
        self.read_paths: set[str] = set()

    @property
    def view(self) -> StorageView:
        """This draft, for a plugin."""
        return cast("StorageView", self)

    def with_records(self, records: Records) -> Draft:
        """Return another draft of the same stored state."""
        return Draft(self._begin, self._prefix, records)

    def beside(self, changed: Records) -> Histories:
        """Return this state as the serving one of two histories."""
        return Histories(serving=self.view, other=self.with_records(changed).view, changed=changed)

    def locate(self, path: str) -> str:
        """Return the storage path of a record."""
        assert self._prefix is not None
        if path.startswith(LOCAL) and self._prefix.startswith("shared/"):
            return f"{local_path(self._prefix)}/{path.removeprefix(LOCAL)}"
        return f"{self._prefix}/{path}"

    async def get_stored(self, path: str) -> bytes | None:
        """Return a record as it is below the draft."""
        return None if self._prefix is None else await self._begin().get(self.locate(path))

    async def get(self, path: str) -> bytes | None:
        self.read_paths.add(path)
        return self.records[path] if path in self.records else await self.get_stored(path)

    async def parsed[T](self, path: str, parse: Callable[[bytes | None], T]) -> T:
        return parse(await self.get(path))

    def put(self, path: str, value: bytes) -> None:
        self.records[path] = value

    def delete(self, path: str) -> None:
        self.records[path] = None

    async def list(self, path: str, *, after: str = "", limit: int = 1000) -> Sequence[str]:
        """List only stored names, as a transaction does."""
        return () if self._prefix is None else await self._begin().list(self.locate(path), after=after, limit=limit)

    async def feature_level(self) -> FeatureLevel:
        return await self._begin().feature_level()

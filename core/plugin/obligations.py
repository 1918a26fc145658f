"""Obligations: the external objects that a mount must remove, and that no lease covers.

A plugin stores one before it creates the object, and cancels it in the write that stores the object's record. It stores
another in the write that deletes that record. `removals.py` fulfills them.

~obligations/<name>   in the mount, so that it is replicated with the credentials that it needs
"""

from collections.abc import AsyncIterator, Collection
from dataclasses import dataclass
from typing import Any, Protocol

import msgspec

from holdfast.core.plugin import records
from holdfast.core.plugin.helpers.due_index import due_at
from holdfast.core.plugin.internal.contract import StorageView
from holdfast.core.plugin.names import scan
from holdfast.storage.decoding import FORMAT

FOLDER = "~obligations"


class Obligation(msgspec.Struct, frozen=True, kw_only=True):
    """A pending removal. It contains no credentials, and its times are Unix times."""

    description: str
    """Names the object for operators."""
    target: dict[str, Any]
    """Identifies the object for the plugin."""
    due: float
    """The time of the next attempt."""
    account: str = ""
    """The external account to which the object belongs. Empty for a key of the mount itself."""
    writing_until: float = 0
    """Until then a write may create the object or cancel the obligation, so nothing is removed."""
    search_until: float = 0
    """Until then an object that was never found may still appear."""
    problem: str = ""
    """The last error."""
    is_adopted: bool = False
    """Whether it comes from a history that a restore or a failover replaced."""
    plugin: str = ""
    """Set by `ObligationStore`, because a removed mount's type is not recorded."""
    format: int = FORMAT


class LegacyQueue(Protocol):
    """Reads the obligations that a plugin stored in its own format, below feature level 6."""

    async def names(self, view: StorageView, /) -> Collection[str]: ...

    async def load(self, view: StorageView, name: str, /) -> Obligation | None: ...

    async def delete(self, view: StorageView, name: str, /) -> None: ...


@dataclass(frozen=True)
class ObligationStore:
    """A plugin's obligations. Both formats are read, and a write migrates its record."""

    plugin: str
    """The plugin's type, after "auth/" for an auth method."""
    legacy: LegacyQueue | None = None

    async def names(self, view: StorageView) -> list[str]:
        """Return the names of the committed obligations."""
        names = {name async for name in scan(view, FOLDER)}
        return sorted(names.union(await self.legacy_names(view)))

    async def legacy_names(self, view: StorageView) -> Collection[str]:
        """Return the names of those that are not migrated."""
        return () if self.legacy is None else await self.legacy.names(view)

    async def load(self, view: StorageView, name: str) -> Obligation | None:
        """Return an obligation, or None. Raises BadRecord."""
        obligation = await find_obligation(view, name)
        if obligation is None and self.legacy is not None:
            return await self.legacy.load(view, name)
        return obligation

    async def load_all(self, view: StorageView) -> AsyncIterator[tuple[str, Obligation]]:
        """Yield each obligation with its name. Raises BadRecord."""
        for name in await self.names(view):
            if (obligation := await self.load(view, name)) is not None:
                yield name, obligation

    async def save(self, view: StorageView, name: str, obligation: Obligation) -> None:
        """Store or replace an obligation. name: one path segment."""
        await self.cancel(view, name)
        put_obligation(view, name, msgspec.structs.replace(obligation, plugin=self.plugin))

    async def cancel(self, view: StorageView, name: str) -> None:
        """Delete an obligation, if it exists."""
        if (obligation := await find_obligation(view, name)) is not None:
            view.delete(f"{FOLDER}/{name}")
            view.delete(due_at(obligation.due, FOLDER, name))
        elif self.legacy is not None:
            await self.legacy.delete(view, name)


async def find_obligation(view: StorageView, name: str) -> Obligation | None:
    """Return an obligation in the current format, or None. Raises BadRecord."""
    return await records.find(view, f"{FOLDER}/{name}", Obligation)


def put_obligation(view: StorageView, name: str, obligation: Obligation) -> None:
    """Store and schedule a new obligation in the current format."""
    records.save(view, f"{FOLDER}/{name}", obligation)
    view.put(due_at(obligation.due, FOLDER, name), b"")


def adopt_obligation(other: Obligation, serving: Obligation | None) -> Obligation | None:
    """Return another history's obligation as the serving one must store it, or None if that already has it."""
    if serving is not None and serving.target == other.target:
        return None
    return msgspec.structs.replace(other, is_adopted=True)

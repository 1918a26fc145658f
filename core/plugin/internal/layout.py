"""Lets a plugin declare which object each of its records belongs to, as its attribute `layout`.

A failover and a restore then list each object by its API path. A declared object can be copied to another history
without the plugin's other records.
"""

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field

from holdfast.core.request import Operation

Load = Callable[[str], Awaitable[bytes | None]]
"""Returns a record of the mount from the first of two histories that has it."""


@dataclass(frozen=True)
class Lookup:
    """The request that returns an object and changes nothing."""

    path: str
    operation: Operation = Operation.READ
    data: Mapping[str, str] = field(default_factory=dict)

    def below(self, prefix: str) -> Lookup:
        """Return this request with its mount or namespace."""
        return Lookup(prefix + self.path, self.operation, self.data)


@dataclass(frozen=True, kw_only=True)
class Owner:
    """The object that a record belongs to. Its paths are relative to the mount."""

    kind: str
    """Such as "role". It is shown to operators."""
    record: str
    """The storage path of its main record."""
    path: str
    """Its API path."""
    name: str = ""
    """What people call it, if its path has only IDs."""
    lookup: Lookup | None = None
    """None if a read of `path` returns it."""
    parent: str = ""
    """A record of another object, whose deletion includes this one."""
    needs: tuple[str, ...] = ()
    """The records that it shares with other objects, and that must be copied with it."""


@dataclass(frozen=True)
class ObjectKind:
    """The objects of one kind."""

    kind: str
    stored_at: str
    """The storage path of one record or, if it ends in "/", of a folder."""
    path: str | None = None
    """The API path, if it differs."""
    parts: tuple[str, ...] = ()
    """The folders with further records under the object's name."""
    indexes: tuple[str, ...] = ()
    """The folders whose records have the object's name as their value."""
    needs: tuple[str, ...] = ()
    """See `Owner.needs`."""

    def named(self, name: str) -> Owner:
        """Return the object with a name. A single record's name is empty."""
        path = self.stored_at if self.path is None else self.path
        return Owner(kind=self.kind, record=self.stored_at + name, path=path + name, needs=self.needs)

    async def find(self, path: str, load: Load) -> Owner | None:
        """Return the object of this kind that a record belongs to."""
        if not self.stored_at.endswith("/"):
            return self.named("") if path == self.stored_at else None
        for folder in (self.stored_at, *self.parts):
            if path.startswith(folder):
                return self.named(path.removeprefix(folder))
        if path.startswith(self.indexes) and (name := await load(path)):
            return self.named(name.decode(errors="replace"))
        return None


class Layout:
    """A plugin's objects.

    find: finds the owner of a record that `objects` cannot describe.
    rest: the single record to which all others belong, such as a configuration whose write clears a cache.
    derived: how the paths of the records begin that are of no interest by themselves.
    """

    def __init__(
        self,
        *objects: ObjectKind,
        find: Callable[[str, Load], Awaitable[Owner | None]] | None = None,
        rest: ObjectKind | None = None,
        derived: tuple[str, ...] = (),
    ) -> None:
        self._finders = [one.find for one in objects] + ([] if find is None else [find])
        self._rest = rest
        self.derived = derived

    async def find_owner(self, path: str, load: Load) -> Owner | None:
        """Return the object that a record belongs to, or None if the plugin declares none. Raises BadRecord."""
        for find in self._finders:
            if (owner := await find(path, load)) is not None:
                return owner
        return None if self._rest is None else self._rest.named("")


NO_LAYOUT = Layout()

CONFIGURATION = ObjectKind("configuration", "config")
"""The usual `rest` of an auth method."""

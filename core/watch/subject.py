"""The interface through which a secrets engine describes its changes to watches, and a watch's authorization."""

import enum
from collections.abc import Callable, Iterable, Sequence
from datetime import datetime
from typing import Any, Protocol

import msgspec

from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.core.watch.inputs import Inputs
from holdfast.core.watch.subscription import Subscription
from holdfast.storage.redacted import Redacted


class Change(Protocol):
    """A secrets engine's description of a change to a watched object."""

    @property
    def path(self) -> str:
        """The path of the changed object, relative to the mount."""
        ...

    @property
    def is_restricted(self) -> bool:
        """Whether the object has a policy or a key of its own, which the change may have replaced."""
        ...


class Visibility(enum.Enum):
    """What a watch on a folder may learn about a change below it."""

    NAMED = enum.auto()
    UNNAMED = enum.auto()
    """The object's name is withheld: the client may have cached the object, but may not list its name."""
    HIDDEN = enum.auto()


class Subject(Protocol):
    """Describes a secrets engine's objects to watches (change notification streams).

    Each object has a storage record that every change to it writes. Paths are relative to the mount.
    """

    def record(self, path: str) -> str:
        """Return the path of an object's record in the engine's view or, for a folder, the prefix of its records."""
        ...

    async def describe(
        self, view: StorageView, path: str, changed_below: Callable[[str], Sequence[str]] | None, now: datetime
    ) -> Change:
        """Describe the change to an object whose record was written or deleted.

        changed_below: returns the keys directly below a view path that changed in the same batch; None if that is no
            longer known.
        """
        ...

    async def visibility(self, ctx: HandlerContext, name: str) -> Visibility:
        """Decide what a watch on a folder may learn about an object. name: relative to the folder."""
        ...


class Access(Redacted, frozen=True, kw_only=True):
    """Authorization to watch one object or a folder, or to receive events, valid until one of its inputs changes."""

    view_prefix: str
    """The engine's storage prefix."""
    path: str
    inputs: Inputs
    context: Callable[[], HandlerContext] | None
    """For a folder, returns the watch request's context, to check names against the current state."""
    is_filtered: bool = False
    """A policy hides entries of the folder's list."""
    approval: Any = None
    """The MFA proof that the request obtained, if any."""
    subscription: Subscription | None = None
    """Set for a subscription to events, which has no object."""

    @property
    def folder(self) -> bool:
        """Whether the path is that of a folder."""
        return self.context is not None

    def share_with(self, others: Iterable[Access]) -> Access:
        """Return an equal authorization that uses the inputs and the prefix of another one, if any has the same."""
        for other in others:
            if other.inputs == self.inputs and other.view_prefix == self.view_prefix:
                return msgspec.structs.replace(self, inputs=other.inputs, view_prefix=other.view_prefix)
        return self

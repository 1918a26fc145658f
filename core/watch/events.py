"""The events of Vault's event stream, and the interface through which a secrets engine describes them."""

from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Protocol

from holdfast.common.globs import matches_glob
from holdfast.storage.redacted import Redacted

VALUE_CHANGED = "value_changed"
"""The detail that says whether a read now returns another version: "true" or "false"."""

APPROVAL_REQUEST = "approval/request"
"""The one type that no engine describes: a request to any path waits for approval."""

_DEFAULT_FAMILIES = ("kv-v1", "kv-v2", "attention")
"""Never extend this: a subscriber to `*` may act on every message, and so must not get a type that it does not know."""


def matches_type(event_type: str, glob: str) -> bool:
    """Return whether a subscriber's pattern selects a type. `database/*` selects `database/rotate`; `*` does not."""
    family = event_type.partition("/")[0]
    return (family in _DEFAULT_FAMILIES or glob.startswith(family)) and matches_glob(event_type, glob)


class MountEvent(Redacted, frozen=True, kw_only=True):
    """What happened within a mount. It holds no secret value."""

    type: str
    """Such as `kv-v2/data-write`."""
    path: str
    """The path to which a client of Vault's API would have sent the change, relative to the mount."""
    data_path: str = ""
    """Where the result can be read, relative to the mount; empty after a deletion."""
    details: Mapping[str, str] = {}
    """Further metadata, such as `current_version`."""


class Event(Redacted, frozen=True, kw_only=True):
    """An event as subscribers receive it. The paths begin with the mount's, and omit the namespace."""

    id: str
    """The same on all nodes."""
    time: datetime
    type: str
    namespace: str
    """The full path, which ends in "/"; empty for the root."""
    engine: str
    mount_path: str
    mount_accessor: str
    mount_version: str
    path: str
    data_path: str
    details: Mapping[str, str]

    @property
    def operation(self) -> str:
        """The type without its prefix, such as `data-write`."""
        return self.type.rpartition("/")[2]


class Describer(Protocol):
    """Derives a secrets engine's events from its records, so that no writer can forget one."""

    engine: str
    """The type of the mounts."""
    event_types: Sequence[str]
    folders: Sequence[str]
    """The first segments of the records whose changes can be events."""

    def version(self, options: Mapping[str, str], /) -> str:
        """Return the version of a mount's API. The paths of its secrets change with it. Empty if it has none."""
        ...

    def describe(
        self, version: str, record: str, before: bytes | None, after: bytes | None, now: datetime, /
    ) -> Sequence[MountEvent]:
        """Return the events for one write of a record. Raises BadRecord.

        record: its path in the mount's storage. before, after: differ; None if it does not exist.
        """
        ...

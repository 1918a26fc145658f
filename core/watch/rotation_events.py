"""The event of a static role's new password, derived from its record before and after each write."""

from collections.abc import Mapping, Sequence
from datetime import datetime

from holdfast.core.plugin.helpers.credentials.rotation import Rotated
from holdfast.core.plugin.records import decoded
from holdfast.core.watch.events import VALUE_CHANGED, MountEvent


class RotationEvents:
    """Implements `Describer`. folder: where the roles are stored. route: the API path that returns a password."""

    def __init__(self, engine: str, folder: str, route: str) -> None:
        self.engine = engine
        self.event_types: Sequence[str] = (f"{engine}/rotate",)
        self.folders: Sequence[str] = (folder,)
        self._route = route

    def version(self, _options: Mapping[str, str]) -> str:
        return ""

    def describe(
        self, _version: str, record: str, before: bytes | None, after: bytes | None, _now: datetime
    ) -> Sequence[MountEvent]:
        """A pending password has no event: it becomes `password` only once the external system has accepted it."""
        if _read_password(after) in ("", _read_password(before)):
            return ()
        name = record.partition("/")[2]
        path = f"{self._route}/{name}"
        details = {"name": name, VALUE_CHANGED: "true"}
        return [MountEvent(type=self.event_types[0], path=path, data_path=path, details=details)]


def _read_password(record: bytes | None) -> str:
    role = decoded(Rotated, record)
    return "" if role is None else role.password

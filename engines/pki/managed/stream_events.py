"""The event of a managed certificate's new version, derived from its record before and after each write."""

from collections.abc import Mapping, Sequence
from datetime import datetime

from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.records import decoded
from holdfast.core.watch.events import VALUE_CHANGED, MountEvent
from holdfast.engines.pki.managed.model import ManagedCertificate
from holdfast.engines.pki.managed.store import FOLDER


class RenewalEvents:
    """Implements `Describer`."""

    engine = "pki"
    event_types: Sequence[str] = ("pki/renew",)
    folders: Sequence[str] = (FOLDER,)

    def version(self, _options: Mapping[str, str]) -> str:
        return ""

    def describe(
        self, _version: str, record: str, before: bytes | None, after: bytes | None, _now: datetime
    ) -> Sequence[MountEvent]:
        old = decoded(ManagedCertificate, before)
        new = decoded(ManagedCertificate, after)
        if new is None or new.deleted is not None or new.latest not in new.versions:
            return ()
        if old is not None and (old.id, old.latest) == (new.id, new.latest):
            return ()
        name = record.partition("/")[2]
        path = f"managed/certificates/{name}"
        details = {
            "name": name,
            "current_version": str(new.latest),
            "expires": rfc3339(new.current.not_after),
            VALUE_CHANGED: "true",
        }
        return [MountEvent(type="pki/renew", path=path, data_path=path, details=details)]

"""What a change of a versioned secret comes to, for those who watch it. Never its data.

Derived from the secret as it is after the change, so that changes that were applied together are one, of the last
state.
"""

from __future__ import annotations

import enum
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from datetime import datetime

import msgspec

from holdfast.core.plugin import StorageView
from holdfast.engines.kv.plain import is_plain
from holdfast.engines.kv.secret import Secret
from holdfast.proto.errors import Corruption


class ChangeKind(enum.Enum):
    """What has happened."""

    WRITTEN = "written"
    """There is a new version."""
    DELETED = "deleted"
    """The current version is deleted, and can be brought back."""
    DESTROYED = "destroyed"
    """A version's data is gone for good; or, without a version, the secret is."""
    METADATA = "metadata"
    """Anything else: settings, older versions, a version that was brought back."""


@dataclass(frozen=True)
class SecretChange:
    """path: relative to the mount. version: the one that `kind` is about; 0 when the secret is gone."""

    path: str = field(repr=False)
    kind: ChangeKind
    version: int


class WatchedSecrets:
    """The `Subject` of watches on versioned secrets."""

    def record(self, path: str) -> str:
        """See Subject."""
        return f"meta/{path}" if path else "meta"

    async def describe(
        self, view: StorageView, path: str, changed_below: Callable[[str], Sequence[str]] | None, now: datetime
    ) -> SecretChange:
        """See Subject."""
        record = await view.get(self.record(path))
        if record is None:
            return SecretChange(path, ChangeKind.DESTROYED, 0)
        if is_plain(record):  # it had no versions when it was written, and has one now
            return SecretChange(path, ChangeKind.WRITTEN, 1)
        try:
            secret = Secret.decode(record)
        except (msgspec.MsgspecError, ValueError):
            raise Corruption("a secret's metadata is corrupt: restore this node from its peers") from None
        if secret.gone(now):
            return SecretChange(path, ChangeKind.DESTROYED, 0)
        if secret.deleted is not None:
            return SecretChange(path, ChangeKind.DELETED, secret.current)
        if changed_below is None:  # whatever it was, the current version may be new
            changed = [secret.current]
        else:
            changed = [int(name) for name in changed_below(f"versions/{secret.id}")]
        current = secret.version(0)
        deleted = current is not None and current.deleted(now)
        for number in sorted(changed, reverse=True):
            version = secret.versions.get(number)
            if version is not None and version.destroyed:
                return SecretChange(path, ChangeKind.DESTROYED, number)
            if version is not None and not (deleted and number == secret.current):
                return SecretChange(path, ChangeKind.WRITTEN, number)
        return SecretChange(path, ChangeKind.DELETED if deleted else ChangeKind.METADATA, secret.current)

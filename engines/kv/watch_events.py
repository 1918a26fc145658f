"""Change events for watches on versioned secrets. Events never contain secret data.

An event is derived from the secret's state after the change, so changes that are applied together produce one event.
"""

import enum
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime

import msgspec

from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.core.plugin.bad_records import undecodable
from holdfast.core.watch import Visibility
from holdfast.engines.kv.effects import LIST
from holdfast.engines.kv.listing.names import NameFilter
from holdfast.engines.kv.secret import Secret
from holdfast.engines.kv.unversioned import is_unversioned


class ChangeKind(enum.Enum):
    """The kind of a change event."""

    WRITTEN = "written"
    """A new version was written."""
    DELETED = "deleted"
    """The current version was soft-deleted."""
    DESTROYED = "destroyed"
    """A version's data was permanently destroyed or, if the event has no version, the whole secret was."""
    METADATA = "metadata"
    """Any other change: to settings or older versions, or an undelete."""


@dataclass(frozen=True)
class SecretChange:
    """A change event.

    path: relative to the mount.
    version: the version that `kind` refers to, or 0 if the secret no longer exists.
    is_restricted: whether the secret has a resource policy, or its current version a transit key.
    """

    path: str = field(repr=False)
    kind: ChangeKind
    version: int
    is_restricted: bool = False


class WatchedSecrets:
    """Describes changes to versioned KV secrets for watches, and decides what each watcher may learn."""

    def record(self, path: str) -> str:
        return f"meta/{path}" if path else "meta"

    async def visibility(self, ctx: HandlerContext, name: str) -> Visibility:
        names = NameFilter(ctx, "data/", LIST)
        if await names.reveals(name):
            return Visibility.NAMED
        return Visibility.UNNAMED if await names.may_use(name) else Visibility.HIDDEN

    async def describe(
        self, view: StorageView, path: str, changed_below: Callable[[str], Sequence[str]] | None, now: datetime
    ) -> SecretChange:
        record = await view.get(self.record(path))
        if record is None:
            return SecretChange(path, ChangeKind.DESTROYED, 0)
        if is_unversioned(record):  # an unversioned secret counts as version 1
            return SecretChange(path, ChangeKind.WRITTEN, 1)
        try:
            secret = Secret.decode(record)
        except msgspec.MsgspecError, ValueError:
            raise undecodable("a secret's metadata", record) from None
        current = secret.version(0)
        is_restricted = secret.guarded or (current is not None and bool(current.key))
        return replace(self._describe_secret(secret, path, changed_below, now), is_restricted=is_restricted)

    def _describe_secret(
        self, secret: Secret, path: str, changed_below: Callable[[str], Sequence[str]] | None, now: datetime
    ) -> SecretChange:
        if secret.gone(now):
            return SecretChange(path, ChangeKind.DESTROYED, 0)
        if secret.deleted is not None:
            return SecretChange(path, ChangeKind.DELETED, secret.current)
        if changed_below is None:  # the changed records are unknown, so the current version may be new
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

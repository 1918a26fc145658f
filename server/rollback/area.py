"""What every stage of a rollback works on: the pass as a whole (`Run`), and one mount or namespace (`Area`)."""

import asyncio
import re
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

from holdfast.common.content_digest import changed_fields, content_digest
from holdfast.common.migration.comparison import Schema
from holdfast.core.mounts.scope import ROOT, Scope
from holdfast.core.mounts.table import Mount
from holdfast.core.plugin import StorageView
from holdfast.server.rollback.backup import Backup
from holdfast.server.rollback.baseline import Baseline
from holdfast.server.rollback.report import Change, Finding, Report, Severity
from holdfast.server.rollback.snapshot import Snapshot
from holdfast.server.rollback.vault import Rejected, Vault

_CONCURRENCY = 8
_IDENTIFIER = re.compile(r"\b(?:[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}|auth_[a-z0-9-]+_[0-9a-f]{8})\b")


@dataclass
class Run:
    """One pass over a snapshot: the preview or the rollback."""

    snapshot: Snapshot
    vault: Vault
    baseline: Baseline
    report: Report
    imported_at: datetime
    backup: Backup
    mark_begun: Callable[[], Awaitable[None]]
    """Records the rollback in Vault. It precedes the first change, so a rollback without changes writes nothing."""
    is_resumed: bool = False
    """Whether an earlier run has written to Vault."""
    has_begun: bool = False
    """Whether this or an earlier pass may have written to Vault."""
    is_older_copy: bool = False
    """Whether Vault may be older than the import's snapshot, so that its differences are no changes to keep."""
    identifiers: dict[str, str] = field(default_factory=dict)
    """Vault's ID or accessor for each of Holdfast's that differs."""
    denied: set[str] = field(default_factory=set)
    """The paths, exact or with a final "*", that no policy may grant in Vault."""
    vacated: set[str] = field(default_factory=set)
    """The paths in Vault of the mounts that this pass moves or disables."""
    disabled: set[str] = field(default_factory=set)
    """The paths in Holdfast of the auth methods that this pass withholds."""
    left_groups: set[str] = field(default_factory=set)
    """The entities that Vault still lists in an external group that they have left."""
    parameters: dict[str, frozenset[str]] = field(default_factory=dict)
    """The parameters that Vault declares for each kind of object."""
    storage_prefixes: dict[str, str] = field(default_factory=lambda: {"": ""})
    """Where the target stores each namespace, by the namespace's path, if that is known."""
    _marking: asyncio.Lock = field(default_factory=asyncio.Lock)

    @property
    def root(self) -> Area:
        """The root namespace."""
        return Area(self, ROOT, "", "", "" if self.baseline.objects else None)

    async def change(
        self, method: str, path: str, data: Mapping[str, Any] | None = None, *, secret: bool = False
    ) -> dict[str, Any]:
        """Send a request that changes Vault, and return the response's data. A preview only counts it."""
        async with self._marking:
            if not (self.report.writes or self.report.dry_run):
                await self.mark_begun()
            self.report.writes += 1
        if self.report.dry_run:
            return {}
        return (await self.vault.send(method, path, data, secret=secret)).get("data") or {}

    def translate(self, value: Any) -> Any:
        """Return JSON data with Holdfast's IDs and accessors replaced by Vault's."""
        if isinstance(value, str):
            return _IDENTIFIER.sub(lambda match: self.identifiers.get(match[0], match[0]), value)
        if isinstance(value, Mapping):
            return {name: self.translate(item) for name, item in value.items()}
        return [self.translate(item) for item in value] if isinstance(value, list | tuple) else value


@dataclass(frozen=True)
class Area:
    """A mount or a whole namespace. Its methods take relative paths."""

    run: Run
    scope: Scope
    mount_path: str
    """Relative to the namespace; empty for the namespace itself."""
    vault_path: str | None
    """Where Vault has it now. In a preview, None if it is yet to be created."""
    imported_path: str | None
    """Where it was at the import; None if it was not imported."""
    mount: Mount | None = None
    vault_uuid: str = ""

    @property
    def path(self) -> str:
        """The full API path in Holdfast, and in Vault after the rollback."""
        return self.scope.path + self.mount_path

    @property
    def prefix(self) -> str:
        """The mount's storage prefix in the snapshot."""
        assert self.mount is not None
        return self.mount.records(self.scope)

    def within(self, path: str) -> Area:
        """Return a built-in mount of this namespace."""
        vault_path, imported_path = (None if at is None else at + path for at in (self.vault_path, self.imported_path))
        return Area(self.run, self.scope, path, vault_path, imported_path)

    def view(self) -> StorageView:
        """Return the mount's records in the snapshot."""
        return self.run.snapshot.transaction().view(self.prefix)

    async def record(self, name: str) -> dict[str, Any]:
        """Return the attributes of one of the mount's records."""
        return await self.run.snapshot.record(f"{self.prefix}/{name}")

    async def records(self, folder: str) -> list[str]:
        """Return the names of the mount's records below a folder."""
        return [name async for name in self.run.snapshot.walk(self.prefix, folder)]

    async def read_holdfast(self, path: str) -> dict[str, Any] | None:
        """Read an object from the snapshot."""
        return await self.run.snapshot.read(self.scope, self.mount_path + path)

    async def list_holdfast(self, path: str) -> list[str]:
        """List objects in the snapshot."""
        return await self.run.snapshot.names(self.scope, self.mount_path + path)

    async def read_vault(self, path: str, **query: object) -> dict[str, Any] | None:
        """Read an object from Vault."""
        return None if self.vault_path is None else await self.run.vault.read(self.vault_path + path, **query)

    async def list_vault(self, path: str) -> list[str]:
        """List objects in Vault."""
        return [] if self.vault_path is None else await self.run.vault.names(self.vault_path + path)

    async def query_vault(self, path: str, data: Mapping[str, Any]) -> dict[str, Any] | None:
        """Send a POST that changes nothing. Return None if Vault does not have the object that it names."""
        if self.vault_path is None:
            return None
        try:
            return (await self.run.vault.send("POST", self.vault_path + path, data)).get("data")
        except Rejected as error:
            if error.status not in (400, 403, 404):
                raise
            return None

    async def write(self, path: str, data: Mapping[str, Any] | None = None, *, secret: bool = False) -> dict[str, Any]:
        """Write to Vault, unless this is a preview. Return the response's data."""
        return await self.run.change("POST", self.path + path, data or {}, secret=secret)

    async def delete(self, path: str) -> None:
        """Delete from Vault, unless this is a preview."""
        await self.run.change("DELETE", self.path + path)

    def imported(self, folder: str) -> list[str]:
        """Return the names of the imported objects in a folder, which is empty or ends in "/"."""
        return [] if self.imported_path is None else self.run.baseline.below(self.imported_path + folder)

    def was_imported(self, path: str) -> bool:
        """Return whether the import carried an object."""
        return self.imported_path is not None and self.imported_path + path in self.run.baseline.objects

    def imported_detail(self, path: str) -> str | None:
        """Return what the manifest records about an object, such as its digest, or None if it was not imported."""
        return None if self.imported_path is None else self.run.baseline.objects.get(self.imported_path + path)

    def keeps_vault_value(self, kind: str, name: str, fields: Iterable[str] = ()) -> bool:
        """Return whether a difference stays that is not from a change in Holdfast, and note it if so."""
        if self.run.is_older_copy:
            return False
        listed = ", ".join(sorted(fields))
        difference = f"has other values of {listed}" if listed else "has changed or deleted it"
        self.add(Severity.NOTE, kind, name, f"Vault {difference}, which stays so: Holdfast has what was imported")
        return True

    def keeps_unchanged(self, kind: str, name: str, digests: str | None, ours: Mapping[str, Any] | None) -> bool:
        """Like `keeps_vault_value`, for a whole object that Holdfast may have changed or deleted (None)."""
        if not digests or ours is None or changed_fields(digests, ours):
            return False
        return self.keeps_vault_value(kind, name)

    def merge(
        self, kind: str, name: str, digests: str | None, ours: Mapping[str, Any], current: Mapping[str, Any]
    ) -> dict[str, Any]:
        """Return Holdfast's fields, with Vault's value for each that Holdfast has not changed since the import."""
        kept = find_differences(ours, current).difference(changed_fields(digests, ours) if digests else ours)
        if kept and self.keeps_vault_value(kind, name, kept):
            return {**ours, **{key: current.get(key) for key in kept}}
        return dict(ours)

    def may_overwrite(self, kind: str, name: str, path: str, current: Any) -> bool:
        """Return whether Vault's value may be replaced or deleted. current: that value, or None if there is none."""
        if self.imported_detail(path) == (None if current is None else content_digest(current)):
            return True
        if current is None:
            return self.may_recreate(kind, name)
        reason = "Vault's value is neither the imported one nor Holdfast's: save it, because the rollback discards it"
        return self.confirm(Severity.OVERWRITTEN, kind, name, reason)

    def may_recreate(self, kind: str, name: str) -> bool:
        """Return whether an imported object that Vault no longer has may be created again."""
        reason = "Vault has deleted it since the import's snapshot, and the rollback creates it again"
        return self.confirm(Severity.OVERWRITTEN, kind, name, reason)

    def may_discard(self, kind: str, name: str, fields: Iterable[str]) -> bool:
        """Return whether the fields of an object that were changed in Vault, if any, may be overwritten."""
        listed = ", ".join(sorted(fields))
        reason = f"the rollback discards what was changed in Vault since the import's snapshot: {listed}"
        return not listed or self.confirm(Severity.OVERWRITTEN, kind, name, reason)

    def may_update(
        self, kind: str, name: str, digests: str | None, wanted: Mapping[str, Any], current: Mapping[str, Any]
    ) -> bool:
        """Return whether fields may be written: each is as imported or as wanted. digests: those of the manifest."""
        differing = {key: current.get(key) for key in find_differences(wanted, current)}
        return self.may_discard(kind, name, changed_fields(digests or "{}", differing))

    def may_replace(
        self,
        kind: str,
        name: str,
        digests: str | None,
        wanted: Mapping[str, Any] | None,
        current: Mapping[str, Any] | None,
    ) -> bool:
        """Like `may_update`, for an object that may be missing (None) on either side."""
        if current is None:
            return wanted is None or not digests or self.may_recreate(kind, name)
        if wanted is None:
            return self.may_discard(kind, name, changed_fields(digests or "{}", current))
        return self.may_update(kind, name, digests, wanted, current)

    def was_left_out(self, name: str) -> bool:
        """Return whether a finding of the import has this name."""
        return self.imported_path is not None and self.imported_path + name in self.run.baseline.left_out

    def changed(self, action: str, kind: str, name: str) -> None:
        """Record a change."""
        self.run.report.changes.add(Change(action, kind, self.path + name))

    def add(self, severity: Severity, kind: str, name: str, reason: str) -> None:
        """Record a finding."""
        self.run.report.findings.add(Finding(severity, kind, self.path + name, reason))

    def confirm(self, severity: Severity, kind: str, name: str, reason: str, *, group: str = "") -> bool:
        """Record a case that the operator must accept by name. Return whether to proceed, as a preview always does.

        group: a name that accepts all cases with the same cause.
        """
        report, case = self.run.report, f"{kind.replace(' ', '-')}:{self.path}{name}"
        report.findings.add(Finding(severity, kind, self.path + name, reason, case))
        if group:
            report.groups[case] = group
        return report.dry_run or report.is_accepted(case)

    def report_left_out(self, kind: str, name: str) -> None:
        """Report an object that differs, but must not be touched."""
        reason = "the import left out Vault's object of this name, so it stays as it is: compare the two yourself"
        self.add(Severity.NOT_CARRIED, kind, name, reason)

    def deny(self, kind: str, name: str, reason: str, patterns: Iterable[str]) -> None:
        """Have all policies deny paths, because Vault cannot enforce a restriction on them."""
        for pattern in (self.path + pattern for pattern in patterns):
            self.run.denied.add(pattern)
            # Vault serves some paths with a final slash too, and allows a list if a rule matches it without one.
            exact = pattern.removesuffix("/*")
            if not exact.endswith("*") and f"{exact}/" != self.scope.path:
                self.run.denied.update((exact, f"{exact}/"))
        self.add(Severity.WITHHELD, kind, name, f"{reason}, so Vault's policies deny it")

    @contextmanager
    def carrying(self, kind: str, name: str) -> Iterator[None]:
        """Report an object as failed, and continue after the block, if Vault rejects a request."""
        try:
            yield
        except Rejected as error:
            self.add(Severity.FAILED, kind, name, str(error))


def find_differences(wanted: Mapping[str, Any], current: Mapping[str, Any]) -> set[str]:
    """Return the fields of `wanted` that have another value in Vault, which may omit an empty one."""
    return Schema().find_differences(wanted, {**dict.fromkeys(wanted), **current})


async def for_each[T](items: Iterable[T], carry: Callable[[T], Awaitable[None]]) -> None:
    """Process independent items concurrently. The first error stops all of them."""
    remaining = iter(items)

    async def work() -> None:
        for item in remaining:
            await carry(item)

    tasks = [asyncio.create_task(work()) for _ in range(_CONCURRENCY)]
    try:
        await asyncio.gather(*tasks)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)

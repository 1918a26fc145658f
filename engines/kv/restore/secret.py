"""Point-in-time restore of one secret: finds its value at that time, and writes it through the ordinary API routes."""

from dataclasses import dataclass
from datetime import datetime
from typing import Any

from holdfast.core.plugin import FeatureLevel, HandlerContext, Operation, StorageView
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.internal.delegation import Delegate
from holdfast.engines.kv.bulk import (
    KvMount,
    Result,
    attribute_parameters,
    authorize,
    authorize_write,
    settings_parameters,
)
from holdfast.engines.kv.contents import Content
from holdfast.engines.kv.records import read_content, read_settings
from holdfast.engines.kv.resource_policy import check_policy, load_policy
from holdfast.engines.kv.restore.erasures import find_logs, is_erased_since, may_be_erased, record_successor
from holdfast.engines.kv.restore.history import NO_VALUE, arrived_since, inexact_parts, may_have_arrived, version_at
from holdfast.engines.kv.restore.snapshots import reading_snapshot
from holdfast.engines.kv.restore.sources import Source, Sources
from holdfast.engines.kv.rotation.state import load_rotation
from holdfast.engines.kv.secret import Secret
from holdfast.proto.errors import Conflict, FailedPrecondition, HoldfastError

HISTORY = "history"

_REASON = "restore_reason"

_FROM_ANOTHER_PATH = (
    "the secret was moved or copied here after that time: this is the value that it had at its old path"
)


@dataclass(frozen=True, repr=False)
class _Value:
    """The version that was current at the requested time. source: the snapshot that has it, or None for the mount.

    doubt: why it may not be exactly the value of that time, or "".
    """

    secret: Secret
    number: int
    source: Source | None = None
    doubt: str = ""


def new_result(path: str, action: str, **facts: Any) -> Result:
    """Return one entry of a restore's `results`."""
    versions = {"current_version": None, "from_version": None, "new_version": None}
    return {
        "path": path,
        "action": action,
        **versions,
        "source": "",
        "prunes": [],
        "notes": [],
        "reason": "",
        "error": "",
    } | facts


def failed_result(path: str, error: HoldfastError) -> Result:
    """Return the result for a secret that cannot be restored."""
    return new_result(path, "failed", reason=error.details.get(_REASON, error.reason), error=error.message)


def _cannot_restore(reason: str, message: str) -> FailedPrecondition:
    return FailedPrecondition(message, details={_REASON: reason})


def _logs_erasures(snapshot_level: FeatureLevel) -> bool:
    """Return whether the cluster that took a snapshot recorded which versions were destroyed or purged."""
    return snapshot_level >= FeatureLevel.V0_3


def _may_be_replaced_unlogged(value: _Value) -> bool:
    """Return whether a newer secret can have replaced a snapshot's value without an entry in the log of erasures.

    Older releases keep no log, and overwriting a KV version 1 secret is not logged.
    """
    assert value.source is not None
    return value.number != NO_VALUE and (not _logs_erasures(value.source.snapshot.feature_level) or not value.secret.id)


def _is_same_version(today: Secret, other: Secret, number: int) -> bool:
    """Return whether two states of a secret have one version under a number, which a cluster restore frees again."""
    return number in today.versions and today.versions[number].created == other.versions[number].created


class SecretRestore:
    """The restore of one secret. name: its path in the mount. ctx: that of the restore request."""

    def __init__(self, ctx: HandlerContext, delegate: Delegate, mount: KvMount, sources: Sources, name: str) -> None:
        self._ctx = ctx
        self._delegate = delegate
        self._mount = mount
        self._sources = sources
        self._name = name
        self._at: datetime = ctx.data["at"]

    async def run(self) -> Result:
        """Restore the secret, and return its result."""
        await authorize(self._delegate, Operation.READ, self._mount, "metadata", self._name)
        today = await self._today()
        current = 0 if today is None else today.current
        if (self._ctx.data["cas"] or {}).get(self._mount.path + self._name, current) != current:
            raise Conflict("the secret has changed since the preview: run the restore again")
        value = await self._find_value(today)
        facts = await (self._remove_value(today) if value is None else self._restore_value(today, value))
        notes = [] if today is None or today.created > self._at else inexact_parts(today, self._at)
        notes += facts.pop("notes", ())
        return new_result(self._mount.path + self._name, current_version=current, notes=notes, **facts)

    async def _today(self) -> Secret | None:
        secret = await self._mount.secret(self._name)
        return None if secret is None or secret.gone(self._ctx.now) else secret

    # Finding the value

    async def _find_value(self, today: Secret | None) -> _Value | None:
        """Return the secret's value at the requested time, or None if it had none."""
        number = None if today is None else version_at(today, self._at)
        arrived = today is not None and arrived_since(today, self._at)
        if (
            today is not None
            and may_have_arrived(today, self._at)
            and await is_erased_since(self._mount.view, self._name, self._at)
        ):
            number = None  # today's history is that of another path, and this path may have held another secret
        if today is not None and number is not None and not arrived and (lost := await self._find_lost_value(today)):
            return lost
        if number == NO_VALUE:
            return None
        if today is not None and number is not None:
            if not today.versions[number].destroyed:
                return _Value(today, number, doubt=_FROM_ANOTHER_PATH if arrived else "")
            self._check_recovers_destroyed()
        candidates = [
            value for source in await self._sources.all() if (value := await self._in_snapshot(source, today, number))
        ]
        if today is not None and number is None and await self._is_newer(today):
            candidates = [value for value in candidates if _may_be_replaced_unlogged(value)]
            if not candidates:
                return None
        if not candidates:
            raise _cannot_restore("HISTORY_GONE", self._explain_missing_history(today, number))
        value = min(candidates, key=lambda candidate: bool(candidate.doubt))  # an exact one, or else the earlier one
        if value.number == NO_VALUE:
            if value.doubt and today is not None:  # it may have been written between the snapshot and that time
                raise _cannot_restore("HISTORY_GONE", self._explain_missing_history(today, number))
            return None
        if await self._was_erased(today, value):
            self._check_recovers_destroyed()
        return value

    async def _find_lost_value(self, today: Secret) -> _Value | None:
        """Return a named snapshot's value of that time, if it is later than any that today's history has until then.

        A cluster restore or a failover has then rewound the history, and may have used the version's number again.
        """
        source = await self._sources.get(0) if self._sources.is_named else None
        value = None if source is None else await self._in_snapshot(source, today, None)
        if value is None or value.number == NO_VALUE:
            return None
        written = value.secret.versions[value.number].created
        if any(written <= version.created <= self._at for version in today.versions.values()):
            return None
        if await self._was_erased(today, value):
            self._check_recovers_destroyed()
        return value

    async def _is_newer(self, today: Secret) -> bool:
        """Return whether today's records show that no secret existed at this path at the requested time."""
        if not today.id or today.created <= self._at or datetime.fromisoformat(self._mount.entry.created) > self._at:
            return False
        return not await may_be_erased([self._mount.view], self._name, existed=self._at, written=None)

    async def _in_snapshot(self, source: Source, today: Secret | None, wanted: int | None) -> _Value | None:
        """Return what a snapshot knows of the value, or None. wanted: its version number, if that is known."""
        with reading_snapshot():
            secret = await source.mount.secret(self._name)
            arrived = secret is not None and arrived_since(secret, self._at)
            if (
                secret is not None
                and may_have_arrived(secret, self._at)
                and await is_erased_since(source.mount.view, self._name, self._at)
            ):
                return None
        taken = source.snapshot.created
        if secret is None or secret.gone(taken):
            return None
        is_same = today is not None and (today.id == secret.id or (not secret.id and today.created == secret.created))
        if wanted is not None and not is_same:
            return None
        number = version_at(secret, self._at) if wanted is None else wanted
        if number is None and today is None and secret.id and secret.created > self._at:
            return _Value(secret, NO_VALUE, source, "the secret in the snapshot is newer than that time")
        version = secret.versions.get(number or NO_VALUE)
        if number is None or (number != NO_VALUE and (version is None or version.destroyed)):
            return None
        if wanted is not None and today is not None and not _is_same_version(today, secret, wanted):
            return None
        following = today.versions.get(number + 1) if today is not None and is_same else None
        if wanted is not None or taken >= self._at or (following is not None and following.created > self._at):
            return _Value(secret, number, source, _FROM_ANOTHER_PATH if arrived else "")
        note = f"this is the value of {rfc3339(taken)}, when the snapshot was taken: a later change would be missing"
        return _Value(secret, number, source, note)

    async def _was_erased(self, today: Secret | None, value: _Value) -> bool:
        """Return whether a value in a snapshot was, or may have been, destroyed or purged afterwards."""
        assert value.source is not None
        snapshot, earlier = value.source.snapshot, value.source.mount.entry
        if not _logs_erasures(snapshot.feature_level):
            return True
        if snapshot.is_foreign:  # this cluster lacks the logs of the other cluster's local and filtered mounts
            return True
        views = [self._mount.view]
        if earlier.uuid != self._mount.entry.uuid:
            views += await find_logs(self._delegate.view, self._ctx.scope, earlier.records(self._ctx.scope))
        elif today is None:
            return True
        written = value.secret.versions[value.number].created
        return await may_be_erased(views, self._name, existed=snapshot.created, written=written)

    def _check_recovers_destroyed(self) -> None:
        if not self._ctx.data["recover_destroyed"]:
            raise _cannot_restore(
                "DESTROYED",
                "the value of that time was or may have been destroyed, purged or moved away since, or pruned while it"
                " was deleted or disabled: recovering it from a snapshot needs a root token and recover_destroyed",
            )

    def _explain_missing_history(self, today: Secret | None, number: int | None) -> str:
        if number is not None:
            cause = f"version {number}, the value of that time, is destroyed"
        elif today is None:
            cause = 'no secret exists at this path (the path of a folder ends in "/")'
        elif not today.id:
            cause = "the secret was written after that time, and KV version 1 keeps no history"
        elif arrived_since(today, self._at):
            cause = "the secret was moved or copied here after that time, and another may have existed at this path"
        elif today.created > self._at:
            cause = "the secret was created after that time, but another may have existed at this path"
        else:
            cause = "the version of that time was pruned"
        return f"{cause}, and no snapshot in use has the value: choose a snapshot that has it"

    # Writing

    async def _remove_value(self, today: Secret | None) -> Result:
        """Soft-delete the current version of a secret that had no value at the requested time."""
        if today is None or not today.current or not today.readable(today.current, self._ctx.now):
            return {"action": "unchanged"}
        if self._ctx.data["keep_newer"] or not self._mount.versioned:
            return {"action": "unchanged", "notes": ["the secret had no value at that time, and is kept"]}
        await self._check_cas(today)
        await (await authorize(self._delegate, Operation.DELETE, self._mount, "data", self._name)).run()
        return {"action": "delete", "source": HISTORY}

    async def _restore_value(self, today: Secret | None, value: _Value) -> Result:
        """Write the value as a new version, unless a read already returns it."""
        doubts = [value.doubt] if value.doubt else []
        source = HISTORY if value.source is None else value.source.name
        facts = {"from_version": value.number, "source": source, "notes": doubts}
        has_value = today is not None and bool(today.current) and today.readable(today.current, self._ctx.now)
        if today is not None and has_value and value.source is None and value.number == today.current:
            attributes = today.versions[today.current].attributes
            if not attributes.disabled or attributes.updated is None or attributes.updated <= self._at:
                return {"action": "unchanged", **facts}
        content = await self._read(value, today)
        if today is not None and has_value and await self._current_content(today) == content:
            return {"action": "unchanged", **facts}
        await self._check_cas(today)
        notes = await self._write(today, value, content)
        await self._link_mounts(value)
        written = await self._today()
        assert written is not None, "it was just written"
        earlier = [] if today is None else today.stored_versions()
        prunes = [number for number in earlier if number not in written.versions or not self._mount.versioned]
        if prunes and not (self._ctx.data["prune"] or self._ctx.data["preview"]):
            raise _cannot_restore(
                "NEEDS_PRUNE",
                "the restore would permanently remove an existing version: confirm that with prune, or retain more"
                " versions (max_versions)",
            )
        return {"action": "write", **facts, "new_version": written.current, "prunes": prunes, "notes": doubts + notes}

    async def _read(self, value: _Value, today: Secret | None) -> Content:
        """Return the value's plaintext, if today's restrictions let the caller read it."""
        delegate, mount, name, now = self._delegate, self._mount, self._name, self._ctx.now
        known = [value.secret.versions[value.number]]
        is_same = today is not None and today.id == value.secret.id
        if today is not None and is_same and _is_same_version(today, value.secret, value.number):
            known.append(today.versions[value.number])
        if any(version.attributes.disabled for version in known):
            raise FailedPrecondition(f"version {value.number}, the value of that time, is disabled: enable it first")
        if any(version.deleted(now) for version in known):
            await authorize(delegate, Operation.UPDATE, mount, "undelete", name, {"versions": [value.number]})
        if value.secret.deleted is not None:
            await authorize(delegate, Operation.UPDATE, mount, "recover", name)
        selector = {"version": value.number} if mount.versioned else {}
        read = await authorize(delegate, Operation.READ, mount, "data", name, selector)
        if value.source is None:
            return await read_content(read.ctx, read.view, value.secret, value.number)
        self._sources.check_destination(value.source, mount)
        with reading_snapshot():
            if not is_same:
                await check_policy(read.ctx, value.source.mount.view, value.secret)
            return await read_content(read.ctx, value.source.mount.view, value.secret, value.number)

    async def _current_content(self, today: Secret) -> Content | None:
        if today.versions[today.current].attributes.disabled:
            return None
        read = await authorize(self._delegate, Operation.READ, self._mount, "data", self._name)
        return await read_content(read.ctx, read.view, today, today.current)

    async def _check_cas(self, today: Secret | None) -> None:
        """Raise unless the request names the current version of a secret that requires check-and-set."""
        if today is None or self._ctx.data["preview"] or self._ctx.data["cas"] is not None:
            return
        if today.cas_required or (await read_settings(self._mount.view)).cas_required:
            raise _cannot_restore(
                "NEEDS_CAS", "the secret requires check-and-set: run a preview, and send its current_version in cas"
            )

    async def _write(self, today: Secret | None, value: _Value, content: Content) -> list[str]:
        """Write the new version. A secret that is recreated gets its earlier settings. Return notes on the result."""
        delegate, mount, name = self._delegate, self._mount, self._name
        if today is not None and today.deleted is not None:
            await (await authorize(delegate, Operation.UPDATE, mount, "recover", name)).run()
        parameters = attribute_parameters(value.secret.versions[value.number].attributes)
        if today is None and (settings := settings_parameters(value.secret)):
            parameters |= {"tags": settings.pop("tags")} if "tags" in settings else {}
            parameters |= {"settings": settings} if settings else {}
        cas = 0 if today is None else today.current
        await (await authorize_write(delegate, mount, name, content, parameters, cas=cas)).run()
        if today is None:
            assert value.source is not None, "a secret that does not exist has no history"
            return await self._recreate_restrictions(value.secret, value.source.mount.view)
        notes = []
        if today.id and await load_rotation(mount.view, today) is not None:
            notes.append("the secret is rotated, and the system that it gives access to is not changed back")
        if value.secret.id not in ("", today.id):
            notes.append("the value is from an earlier secret at this path, whose settings are not restored")
        return notes

    async def _link_mounts(self, value: _Value) -> None:
        """Make later restores from the same disabled mount respect what is destroyed in this one."""
        scope, entry = self._ctx.scope, self._mount.entry
        earlier = entry if value.source is None else value.source.mount.entry
        if earlier.uuid != entry.uuid and earlier.local == entry.local:  # a local write must stay in this cluster
            await record_successor(self._delegate.view, scope, earlier.records(scope), entry.records(scope))

    async def _recreate_restrictions(self, earlier: Secret, view: StorageView) -> list[str]:
        """Give a recreated secret its resource policy. Return notes on what it lacks."""
        if not earlier.id:
            return []
        with reading_snapshot():
            policy = await load_policy(view, earlier)
            rotation = await load_rotation(view, earlier)
        if policy is not None:
            data = {"policy": policy.decode()}
            await (
                await authorize(self._delegate, Operation.UPDATE, self._mount, "resource-policy", self._name, data)
            ).run()
        notes = []
        if earlier.newest > 1:
            notes.append("the secret's other versions are not restored, and its version numbers start at 1")
        if rotation is not None:
            notes.append("the secret's rotation is not restored: configure it again")
        return notes

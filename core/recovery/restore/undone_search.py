"""The part of a comparison that lists every object which differs, unless a merge rule has a step for it."""

from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Container, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from datetime import datetime

import msgspec
from msgspec.structs import replace

from holdfast.core.audit.hashing import AUDIT_PREFIX
from holdfast.core.identity.oidc.merging import NAMED_KEYS
from holdfast.core.mounts.scope import ROOT, Scope
from holdfast.core.mounts.table import MOUNTS_NAME, Kind, Mount, find_mount_table
from holdfast.core.namespaces.table import TABLE_NAME, TABLE_PATH, stored_namespaces
from holdfast.core.notifications import records as notifications
from holdfast.core.plugin import Operation, records
from holdfast.core.plugin.internal.merging import LOCAL, Histories, MergeRule
from holdfast.core.plugin.names import paced, scan
from holdfast.core.plugin.walking import scan_tree
from holdfast.core.recovery.merge.draft import Draft
from holdfast.core.recovery.paths import ObjectNames
from holdfast.core.recovery.restore.difference_search import State
from holdfast.core.recovery.restore.records import PREFIX, Declarations, MountRef
from holdfast.core.recovery.restore.undone import ABSENT, UNDONE_FOLDERS, UNKNOWN, Effect, UndoneChange
from holdfast.core.removal import records as removals
from holdfast.core.removal_state import STATE_NAME
from holdfast.core.tokens.store import tokens_prefix
from holdfast.storage.paths import local_path

_BOOKKEEPING = (
    MOUNTS_NAME,
    TABLE_NAME,
    "applied",
    "deleted-connections",
    "disabled-mounts",
    "plugin-reloads",
    "strict-requests",  # a setting of 0.9.0, which has no effect
    removals.REMOVALS_NAME,
    STATE_NAME,
)
"""The areas of the core that have no object of their own. The tables are compared by entry."""

_API_PATHS = {
    "access-keys": "auth/token/access-key/",
    "client-counting": "sys/internal/counters/config",
    "default-issuer": "identity/oidc/config",
    "http": "sys/config/",
    "identity": "identity/",
    "key-policy": "sys/rotate/config",
    "namespace": "sys/namespaces/",
    "network": "sys/network-rules/",
    "vault-mode": "sys/config/vault-mode",
}
"""For the records of the core that belong to no named object, if their API path is not `sys/<area>/`."""

_ACCESS_AREAS = ("identity", "policy", "network", "managed-keys")


@dataclass(frozen=True, kw_only=True)
class _Area:
    """A mount or a part of the core that both states have."""

    prefix: str
    path: str
    affects_access: bool
    rules: Sequence[MergeRule] = ()
    mount: Mount | None = None
    describes_namespaces: bool = False
    """Whether a record that only one state has belongs to a namespace, which is a change already."""


@dataclass(kw_only=True, repr=False)
class UndoneSearch:
    """Finds the undone changes, and passes their records to `add`."""

    plugins: Declarations
    replaced: State
    snapshot: State
    tolerating_errors: Callable[[], AbstractContextManager[None]]
    add: Callable[[dict[str, bytes]], None]
    merged_paths: Container[str]
    """The API paths that have a difference, or had one in the replaced state."""
    passwords: Container[str]
    """The storage paths of the records that have a finding for their password, or had one in the replaced state."""
    amended: Container[str]
    """The storage paths that the comparison has written."""
    saved: datetime
    """The snapshot's time, which is rounded down to a second."""
    now: datetime
    _changes: dict[tuple[str, str], UndoneChange] = field(init=False, default_factory=dict)
    """By record and entry."""
    _names: ObjectNames = field(init=False)

    async def run(self) -> None:
        """Compare both states. Those that affect access are added first, in case there is no room for all."""
        histories = (lambda path: self.snapshot.begin().get(path), lambda path: self.replaced.begin().get(path))
        self._names = ObjectNames(self.plugins, histories)
        async for scope in paced(await self._compare_namespaces()):
            with self.tolerating_errors():
                async for area in self._list_areas(scope):
                    with self.tolerating_errors():
                        await self._compare_area(area)
        for folder in UNDONE_FOLDERS:
            async for digest in scan_tree(self.replaced.begin(), f"{PREFIX}/{folder}"):
                with self.tolerating_errors():
                    await self._continue(f"{PREFIX}/{folder}/{digest}")
        async for change in paced(sorted(self._changes.values(), key=lambda one: not one.affects_access)):
            self.add({change.locate(self.snapshot.begin()): msgspec.msgpack.encode(change)})

    async def _continue(self, path: str) -> None:
        """Keep what an earlier restore knew of the real history, unless the object has been changed since."""
        earlier = await records.find(self.replaced.begin(), path, UndoneChange)
        if earlier is None or not await earlier.is_open(self.replaced.begin()):
            return
        key = earlier.record, earlier.entry
        is_written = await earlier.read_digest(self.replaced.begin()) != earlier.restored
        if is_written and earlier.effect is not Effect.REVIVED and key in self._changes:
            return
        self._changes.pop(key, None)
        change = replace(earlier, restored=await earlier.read_digest(self.snapshot.begin()))
        if earlier.effect is Effect.REMOVED and change.restored != ABSENT and self._is_saved_before(earlier.found):
            change = replace(change, real=UNKNOWN)  # only that restore's safety copy has the real contents
        if change.restored != change.real and await change.is_open(self.snapshot.begin()):
            self._changes[key] = change

    def _is_saved_before(self, time: datetime | None) -> bool:
        return time is not None and self.saved < time.replace(microsecond=0)

    # Tables

    async def _compare_namespaces(self) -> list[Scope]:
        """Return the namespaces that both states have. Any other is one change, with its contents and children."""
        restored = {scope.uuid: scope for scope in (await stored_namespaces(self.snapshot.begin())).scopes()}
        replaced = {scope.uuid: scope for scope in (await stored_namespaces(self.replaced.begin())).scopes()}
        common = [scope for uuid, scope in restored.items() if uuid in replaced]
        common_paths = {scope.path for scope in common}
        async for uuid, scope in paced((replaced | restored).items()):
            parent = scope.path[: scope.path.rfind("/", 0, -1) + 1]
            if scope != ROOT and parent in common_paths:
                lookup = Operation.READ, f"{parent}sys/namespaces/{scope.path.removeprefix(parent)[:-1]}"
                change = UndoneChange(
                    kind="namespace", path=scope.path, lookup=lookup, record=TABLE_PATH, entry=uuid, affects_access=True
                )
                await self._compare_entry(change)
        return common

    async def _compare_entry(self, change: UndoneChange) -> None:
        change = await self._with_digests(change)
        if change.real != change.restored:
            self._changes[change.record, change.entry] = replace(change, found=self.now)

    async def _with_digests(self, change: UndoneChange) -> UndoneChange:
        real = await change.read_digest(self.replaced.begin())
        return replace(change, real=real, restored=await change.read_digest(self.snapshot.begin()))

    async def _list_areas(self, scope: Scope) -> AsyncIterator[_Area]:
        """Compare a namespace's mount table, and yield the areas that both states have."""
        restored = await find_mount_table(self.snapshot.begin(), scope)
        replaced = await find_mount_table(self.replaced.begin(), scope)
        if restored is None or replaced is None:
            return
        async for uuid, path in paced({**replaced.path_by_uuid, **restored.path_by_uuid}.items()):
            mount = restored.by_uuid.get(uuid) or replaced.by_uuid[uuid]
            is_auth = mount.kind is Kind.AUTH
            change = UndoneChange(
                kind="mount",
                path=scope.path + path,
                lookup=(Operation.READ, scope.path + ("sys/auth" if is_auth else "sys/mounts")),
                record=scope.shared(MOUNTS_NAME),
                entry=uuid,
                affects_access=is_auth or _revives_grant(mount, replaced.by_uuid.get(uuid, mount)),
            )
            if replaced.by_uuid.get(uuid) != restored.by_uuid.get(uuid) or replaced.path_by_uuid[uuid] != path:
                await self._compare_entry(change)
            if uuid in restored.by_uuid and uuid in replaced.by_uuid:
                reference = MountRef(prefix=mount.records(scope), kind=mount.kind, type=mount.type, path=change.path)
                rules = self.plugins.hooks(reference).merge_rules
                yield _Area(prefix=reference.prefix, path=change.path, affects_access=is_auth, rules=rules, mount=mount)
        for name in await self._list_names(scope.shared()):
            if name not in _BOOKKEEPING:
                yield _Area(
                    prefix=scope.shared(name),
                    path=scope.path + _API_PATHS.get(name, f"sys/{name}/"),
                    affects_access=name in _ACCESS_AREAS,
                    rules=(NAMED_KEYS,) if name == "identity" else (),
                    describes_namespaces=name == "namespace",
                )
        yield _Area(prefix=f"{tokens_prefix(scope)}/role", path=f"{scope.path}auth/token/roles/", affects_access=True)
        if scope.is_root:
            yield _Area(prefix=notifications.PREFIX, path=notifications.MOUNT, affects_access=True)
            yield _Area(prefix=AUDIT_PREFIX, path="sys/audit/", affects_access=False)

    async def _list_names(self, folder: str) -> set[str]:
        names: set[str] = set()
        for state in (self.snapshot, self.replaced):
            names.update([name.removesuffix("/") async for name in scan(state.begin(), folder)])
        return names

    # Records

    async def _compare_area(self, area: _Area) -> None:
        """Assign each differing record to its object. Those that have none form one change."""
        owned: dict[int, dict[str, bytes | None]] = defaultdict(dict)
        has_others = False
        async for storage_path, path in self._scan_differing(area):
            with self.tolerating_errors():
                record = await self.replaced.begin().get(storage_path)
                restored = await self.snapshot.begin().get(storage_path)
                if storage_path in self.amended or record == restored:
                    continue  # a data key rotation rewrites every record
                if area.describes_namespaces and None in (record, restored):
                    continue
                number = next((number for number, rule in enumerate(area.rules) if rule.owns(path)), None)
                is_secret = number is not None and area.rules[number].kind == "secret"  # its rule knows all its parts
                if not is_secret and (found := await self._names.find(storage_path)) is not None:
                    change = UndoneChange(
                        kind=found.kind,
                        path=found.path,
                        name=found.name,
                        lookup=(found.lookup.operation, found.lookup.path),
                        record=found.record,
                        affects_access=area.affects_access,
                    )
                    await self._keep(change)
                elif number is not None:
                    owned[number][path] = record
                elif not await self._names.is_derived(storage_path):
                    has_others = True
        for number, changed in owned.items():
            await self._keep_objects(area, area.rules[number], changed)
        if has_others:
            self._changes[area.prefix, ""] = UndoneChange(
                kind="records",
                path=area.path,
                lookup=(Operation.READ, area.path.removesuffix("/")),
                record=area.prefix,
                affects_access=area.affects_access,
                restored=ABSENT,
            )

    async def _scan_differing(self, area: _Area) -> AsyncIterator[tuple[str, str]]:
        """Yield the records that may differ: the storage path, and the path in the area.

        Those in `bulk` are left out, because an object's main record changes with them.
        """
        bulk = tuple(folder for rule in area.rules for folder in rule.bulk)
        bases = {area.prefix: ""}
        if area.mount is not None and not area.mount.local:
            bases[local_path(area.prefix)] = LOCAL
        for base, start in bases.items():
            folders = [base]
            if bulk:
                folders = [f"{base}/{name}" for name in await self._list_names(base) if f"{start}{name}/" not in bulk]
            for folder in folders:
                async for path in self._scan_folder(folder):
                    yield path, start + path.removeprefix(base).removeprefix("/")

    async def _scan_folder(self, folder: str) -> AsyncIterator[str]:
        yield folder
        seen = set()
        for state, other in ((self.snapshot, self.replaced), (self.replaced, self.snapshot)):
            async for path in state.begin().scan_differing(folder, other.begin()):
                if path not in seen:
                    seen.add(path)
                    yield path

    async def _keep_objects(self, area: _Area, rule: MergeRule, changed: dict[str, bytes | None]) -> None:
        """Let a merge rule group its records. An object's first record is its main one."""
        restored = Draft(self.snapshot.begin, area.prefix)
        other = Draft(self.replaced.begin, area.prefix)
        async for found in rule.split(Histories(serving=restored.view, other=other.view, changed=changed)):
            if main := next((path for path in found.records if path in changed), None):
                is_versioned = rule.kind == "secret" and area.mount and area.mount.options.get("version") != "1"
                change = UndoneChange(
                    kind=rule.kind,
                    path=area.path + found.path,
                    lookup=(Operation.READ, area.path + ("metadata/" if is_versioned else "") + found.path),
                    record=restored.locate(main),
                    affects_access=area.affects_access and rule is not NAMED_KEYS,  # they rotate by themselves
                )
                await self._keep(change)

    async def _keep(self, change: UndoneChange) -> None:
        if (change.record, "") in self._changes or change.path in self.merged_paths:
            return
        change = await self._with_digests(change)
        if change.real == change.restored:
            change = replace(change, real=UNKNOWN)
        if change.record in self.passwords and change.effect is Effect.REWOUND and not change.affects_access:
            return
        if change.kind in ("entity", "removal") and await change.is_shut_out(self.replaced.begin()):
            undone_removal = replace(change, was_disabled=True)
            if await undone_removal.is_open(self.snapshot.begin()):
                change = undone_removal
        self._changes[change.record, ""] = change


def _revives_grant(restored: Mount, replaced: Mount) -> bool:
    """Return whether a mount may sign again with a managed key that was withdrawn from it."""
    return not set(restored.config.granted_managed_keys) <= set(replaced.config.granted_managed_keys)

"""Groups retained records into changes, and names them by their API paths."""

import hashlib
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import datetime
from functools import partial
from typing import Any

from holdfast.core.background.garbage_collection import scopes_after
from holdfast.core.identity import identity_prefix
from holdfast.core.identity.mfa.merging import MFA_KEYS, MFA_SETTINGS
from holdfast.core.identity.oidc.merging import CLIENTS, NAMED_KEYS
from holdfast.core.identity.unsent_changes import DEPARTURES, ENTITIES, GROUPS
from holdfast.core.imports.state import IMPORT_PATH, STATE_PATH, Phase, decode_state, import_state
from holdfast.core.leases.store import LEASES_PREFIX
from holdfast.core.leases.tombstones import is_tombstone
from holdfast.core.mounts.scope import ROOT, Scope
from holdfast.core.mounts.table import AUTH_PREFIX, MOUNTS_NAME, Kind, Mount, MountTable
from holdfast.core.namespaces.table import NAMESPACES_MAX, TABLE_NAME, TABLE_PATH, Namespaces
from holdfast.core.network.merging import NETWORK_RULES
from holdfast.core.notifications import records as notifications
from holdfast.core.plugin import obligations
from holdfast.core.plugin.bad_records import BadRecord
from holdfast.core.plugin.internal import endings
from holdfast.core.plugin.internal.layout import Lookup
from holdfast.core.plugin.internal.merging import ChangedObject, MergeContext, MergeRule
from holdfast.core.plugin.names import paced, scan
from holdfast.core.plugin.records import decoded
from holdfast.core.quotas.merging import QUOTAS
from holdfast.core.recovery.paths import AREA, ObjectNames
from holdfast.core.recovery.restore.records import Declarations, MountRef
from holdfast.core.recovery.unsent import credentials, decisions, tables
from holdfast.core.recovery.unsent.change import Change, Plan, Planner, Turn, plan_records
from holdfast.core.recovery.unsent.merging import MergedArea, keep_later_passwords
from holdfast.core.recovery.unsent.objects import group_by_object
from holdfast.core.recovery.unsent.removals import as_entity_deletion, plan_removal
from holdfast.core.recovery.unsent.retained import Retained
from holdfast.core.recovery.unsent.transit_keys import TransitKeys
from holdfast.core.removal import records as removals
from holdfast.core.removal.repetition import list_removals
from holdfast.core.removal_state import STATE_NAME
from holdfast.core.request import Operation
from holdfast.core.tokens import entries as token_entries
from holdfast.core.tokens import store as tokens
from holdfast.storage.transaction import Transaction

type ObjectPlanner = Callable[[Transaction, Mapping[str, str] | None], Awaitable[Plan | None]]

_ID_CHARS = 12


@dataclass(frozen=True, kw_only=True)
class UnsentSecret:
    """A secret that can be read without applying it. path: its API path."""

    path: str
    changed: ChangedObject
    revision: int
    epoch: str


class Catalog:
    """The unreplicated changes that this cluster retained when another was promoted. Create it with `load`."""

    def __init__(self, retained: Retained, txn: Transaction, plugins: Declarations, context: MergeContext) -> None:
        self._names = ObjectNames(plugins, (self._load_retained, txn.get), tables=(txn.get, self._load_retained))
        self._present_names = ObjectNames(plugins, (txn.get,))
        self._retained = retained
        self._plugins = plugins
        self._context = context
        self._now = context.now
        self._scopes: dict[str, Scope] = {}
        self._namespaces: Namespaces | None = None
        self._present_tables: dict[str, MountTable] = {}
        self._retained_tables: dict[str, MountTable] = {}
        self._mounts: dict[str, tuple[str, Mount]] = {}
        self._areas: dict[tuple[str, str, str], list[str]] = defaultdict(list)

    @classmethod
    async def load(cls, retained: Retained, txn: Transaction, plugins: Declarations, context: MergeContext) -> Catalog:
        """Group the unreplicated records that a failover left behind, and find their API paths.

        Paths come from the current mount and namespace tables, or else from the tables that were saved with the
        records.
        """
        catalog = cls(retained, txn, plugins, context)
        await catalog._load_tables(txn)
        for path in retained.entries:
            if (match := AREA.fullmatch(path)) is not None and not (is_tombstone(path) or _is_ending(match[4])):
                catalog._areas[match[1], match[2] or "", match[3]].append(match[4] or "")
        return catalog

    @property
    def retained(self) -> Retained:
        """The records that the changes consist of."""
        return self._retained

    async def _load_retained(self, path: str) -> bytes | None:
        return self._retained.value(path)

    async def _load_tables(self, txn: Transaction) -> None:
        if (record := self._retained.value(TABLE_PATH)) is not None:
            self._namespaces = Namespaces.decode(record)
            for path, namespace in self._namespaces.by_path.items():
                self._scopes[namespace.uuid] = Scope(namespace.id, namespace.uuid, path)
        self._scopes |= {scope.uuid: scope for scope in await scopes_after(txn, None, NAMESPACES_MAX + 1)}
        async for uuid, scope in paced(self._scopes.items()):
            ours, present = self._retained.value(scope.shared(MOUNTS_NAME)), await txn.get(scope.shared(MOUNTS_NAME))
            for stored, found in ((ours, self._retained_tables), (present, self._present_tables)):
                if stored is not None:
                    found[uuid] = MountTable.decode(stored)
                    self._mounts |= {mount.uuid: (path, mount) for path, mount in found[uuid].mounts.items()}

    async def secrets(self, txn: Transaction) -> AsyncIterator[UnsentSecret]:
        """Yield the secrets whose change never reached the promoted cluster."""
        for (area, namespace, name), paths in self._areas.items():
            scope = self._scope(namespace)
            if rules := self._secret_rules(area, scope, name):
                async for _, changed in self._merged(area, scope, name, paths, rules).split(txn):
                    if (main := next(iter(changed.records), None)) is not None:
                        revision = self._retained.entries[f"{area}/{main}"].revision
                        path = self._mount_path(scope, name) + changed.path
                        yield UnsentSecret(path=path, changed=changed, revision=revision, epoch=self._retained.epoch)

    def count_other_records(self) -> int:
        """Return the number of unreplicated writes that are not part of a secret."""
        count = 0
        for (area, namespace, name), paths in self._areas.items():
            rules = self._secret_rules(area, self._scope(namespace), name)
            others = (f"{area}/{path}" if path else area for path in paths if not any(r.owns(path) for r in rules))
            count += sum(self._retained.entries[path].ciphertext is not None for path in others)
        return count

    async def changes(self, txn: Transaction) -> list[Change]:
        """Return all unreplicated changes, in the order in which they are applied."""
        found: list[Change] = []
        for (area, namespace, name), paths in self._areas.items():
            scope = self._scope(namespace)
            changes = await self._of_area(area, scope, name, paths, txn)
            is_of_access = name in _ACCESS_AREAS or self._mount_path(scope, name).startswith(scope.path + AUTH_PREFIX)
            found += [replace(change, restricts=scope.path) for change in changes] if is_of_access else changes
        found.sort(key=lambda change: (change.turn, change.path))
        found = [*self._of_namespaces(), *self._of_mount_tables(), *found]
        return [await self._add_details(change) async for change in paced(found)]

    async def _of_area(self, area: str, scope: Scope, name: str, paths: list[str], txn: Transaction) -> list[Change]:
        if name.startswith("mount/"):
            return [change async for change in self._of_mount(area, scope, name, paths, txn)]
        if name in _CORE_STORES:
            return [change async for change in self._of_store(area, scope, name, paths, txn)]
        if name in ("token", "access-keys"):
            roles = [path for path in paths if path.startswith("role/")]
            of_roles = await self._of_core_objects(area, scope, name, roles, "auth/token/roles/")
            return [*await self._of_tokens(area, scope, paths, txn), *of_roles]
        if area == notifications.PREFIX:
            return await self._of_core_objects(area, scope, name, paths, notifications.MOUNT)
        if name == "lease":
            return await self._of_leases(paths, txn)
        if area == STATE_PATH:
            return [self._change(IMPORT_PATH, "system", self._plan_import_state)]
        if name == removals.REMOVALS_NAME:
            return list(self._of_removals(area, paths))
        return [] if name in (MOUNTS_NAME, TABLE_NAME, *_NOT_CHANGES) else list(self._of_core(area, scope, name, paths))

    async def _add_details(self, change: Change) -> Change:
        retained = self._retained
        identity = (retained.epoch, retained.fork.after, retained.digest, change.kind, change.path, change.identity)
        digest = hashlib.sha256(repr(identity).encode()).hexdigest()
        return replace(change, id=digest[:_ID_CHARS], name=change.name or await self._find_name(change.record))

    async def _find_name(self, record: str) -> str:
        for names in (self._names, self._present_names):
            if (found := await names.find(record)) is not None and found.name:
                return found.name
        return ""

    def _scope(self, uuid: str) -> Scope:
        return self._scopes.get(uuid) or Scope("", uuid, f"ns/{uuid}/")

    def _mount_path(self, scope: Scope, name: str) -> str:
        known = self._mounts.get(name.removeprefix("mount/"))
        return scope.path + (f"{name}/" if known is None else known[0])

    def _mount_type(self, name: str) -> str:
        known = self._mounts.get(name.removeprefix("mount/"))
        return "" if known is None else known[1].type

    def _rules(self, area: str, scope: Scope, name: str) -> list[MergeRule]:
        """Return the merge rules of a mount."""
        uuid = name.removeprefix("mount/")
        kind = self._mounts[uuid][1].kind if uuid in self._mounts else Kind.SECRET
        mount_path = self._mount_path(scope, name)
        hooks = self._plugins.hooks(MountRef(prefix=area, kind=kind, type=self._mount_type(name), path=mount_path))
        rules = list(hooks.merge_rules)
        unowned = [one for one in hooks.external_state.rotated if not any(one.path in rule.owned for rule in rules)]
        return rules + list(map(keep_later_passwords, unowned))

    def _secret_rules(self, area: str, scope: Scope, name: str) -> list[MergeRule]:
        return [rule for rule in self._rules(area, scope, name) if rule.kind == "secret"]

    def _merged(self, area: str, scope: Scope, name: str, paths: list[str], rules: Sequence[MergeRule]) -> MergedArea:
        uuid = name.removeprefix("mount/")
        is_new = scope != ROOT and self._retained.is_new(scope.shared(MOUNTS_NAME))
        if uuid in self._mounts:
            is_new = self._retained.never_replicated(datetime.fromisoformat(self._mounts[uuid][1].created))
        return MergedArea(self._retained, area, paths, rules, self._context, is_new=is_new)

    def _mount_at(self, scope: Scope, area: str) -> MergedArea:
        name = f"mount/{area.rpartition('/')[2]}"
        paths = self._areas.get((area, scope.uuid, name), [])
        return self._merged(area, scope, name, paths, self._rules(area, scope, name))

    def _change(self, path: str, kind: str, plan: Planner, **details: Any) -> Change:
        return Change(path, kind, self._retained, plan, **details)

    def _of_namespaces(self) -> Iterator[Change]:
        if self._namespaces is None:
            return
        ours = {namespace.uuid: namespace for namespace in self._namespaces.by_path.values()}
        scopes = sorted((scope for scope in self._scopes.values() if scope != ROOT), key=lambda scope: scope.path)
        deleted = [
            scope
            for scope in reversed(scopes)
            if scope.uuid not in ours
            and (
                scope.everything[0] in self._namespaces.dropping or scope.shared(MOUNTS_NAME) in self._retained.entries
            )
        ]
        may_have_changed = tables.may_have_changed(self._retained, self._namespaces.writes)
        kept = [
            scope
            for scope in scopes
            if scope.uuid in ours and (may_have_changed(scope.uuid) or scope.uuid not in self._present_tables)
        ]
        for scope in (*deleted, *kept):
            plan = partial(tables.plan_namespace, self._retained, scope, ours.get(scope.uuid))
            path = scope.path.removesuffix("/")
            parent, separator, own_name = path.rpartition("/")
            lookup = Lookup(f"{parent}{separator}sys/namespaces/{own_name}")
            change = self._change(f"sys/namespaces/{path}", "namespace", plan, identity=scope.uuid, lookup=lookup)
            yield replace(change, turn=Turn.TABLE, restricts=scope.path)

    def _of_mount_tables(self) -> Iterator[Change]:
        """Yield the mounts that this cluster changed, and those that its unsent records need."""
        written = {name.removeprefix("mount/") for _, _, name in self._areas}
        for namespace, table in self._retained_tables.items():
            scope, present = self._scope(namespace), self._present_tables.get(namespace, table)
            ours = {mount.uuid: path for path, mount in table.mounts.items()}
            disabled = {mount.uuid: path for path, mount in present.mounts.items() if mount.uuid not in ours}
            may_have_changed = tables.may_have_changed(self._retained, table.writes)
            for uuid, path in (disabled | ours).items():
                is_needed = uuid in written and uuid not in present.by_uuid
                if not (may_have_changed(uuid) or is_needed):
                    continue
                api_path = f"sys/{path}" if path.startswith(AUTH_PREFIX) else f"sys/mounts/{path}"
                plan = partial(tables.plan_mount, self._retained, scope, table, uuid)
                api_path = scope.path + api_path.removesuffix("/")
                change = self._change(api_path, "mount", plan, identity=uuid, lookup=Lookup(api_path))
                restricts = scope.path if path.startswith(AUTH_PREFIX) else self._mount_path(scope, f"mount/{uuid}")
                yield replace(change, turn=Turn.TABLE, restricts=restricts)

    async def _of_mount(
        self, area: str, scope: Scope, name: str, paths: list[str], txn: Transaction
    ) -> AsyncIterator[Change]:
        """Group a mount's unreplicated records into changes that can be re-applied independently.

        Each object of a merge rule or of the plugin's layout is one change. All other records form a single change,
        because only the engine knows how they relate.
        """
        uuid = name.removeprefix("mount/")
        mount_path = self._mount_path(scope, name)
        for path in paths:
            if path.startswith(f"{obligations.FOLDER}/") and await _present_mount(txn, scope, uuid) is None:
                report = partial(self._plan_stranded, scope, uuid, f"{area}/{path}")
                yield self._change(f"{mount_path}{path.removeprefix('~')}/object", "obligation", report)
        merged = self._merged(area, scope, name, paths, self._rules(area, scope, name))
        for change in await self._of_copies(area, merged, mount_path, "engine"):
            yield replace(change, plan=partial(self._plan_in_mount, scope, uuid, change.plan))
        keys = TransitKeys(scope, partial(self._mount_at, scope))
        plan_object = partial(merged.plan_object, find_obstacle=keys.find_obstacle)
        async for rule, changed in merged.split(txn):
            plan = partial(self._plan_object, scope, uuid, partial(plan_object, rule, changed))
            change = self._of_object(area, mount_path, rule, changed, plan)
            if rule.kind == "secret" and self._mounts[uuid][1].options.get("version") != "1":
                change = replace(change, lookup=Lookup(f"{mount_path}data/{changed.path}"))
            yield change

    async def _of_store(
        self, area: str, scope: Scope, name: str, paths: list[str], txn: Transaction
    ) -> AsyncIterator[Change]:
        """Group the records of a part of the core that has merge rules."""
        kind, api_path, rules = _CORE_STORES[name]
        base = scope.path + api_path
        merged = self._merged(area, scope, name, paths, rules)
        for change in await self._of_copies(area, merged, base, kind):
            yield replace(change, plan=partial(self._plan_in_namespace, scope, change.plan))
        async for rule, changed in merged.split(txn):
            plan = partial(self._plan_in_namespace, scope, partial(merged.plan_object, rule, changed))
            change = self._of_object(area, base, rule, changed, plan)
            yield as_entity_deletion(change, scope) if rule is ENTITIES and changed.is_deletion else change

    async def _of_core_objects(self, area: str, scope: Scope, name: str, paths: list[str], base: str) -> list[Change]:
        changes = await self._of_copies(area, self._merged(area, scope, name, paths, ()), scope.path + base, "system")
        return [replace(change, plan=partial(self._plan_in_namespace, scope, change.plan)) for change in changes]

    async def _of_copies(self, area: str, merged: MergedArea, base: str, kind: str) -> list[Change]:
        """Return the changes of the records that no rule merges. base, kind: those of the area's own row."""
        changes = []
        for group in await group_by_object(self._names, self._retained, area, merged.copied_paths):
            change = self._change(base, kind, partial(merged.plan_group, group), identity=area)
            if (owner := group.owner) is not None:
                change = replace(change, path=owner.path, kind=owner.kind, record=owner.record, lookup=owner.lookup)
            changes.append(change)
        return changes

    def _of_object(self, area: str, base: str, rule: MergeRule, changed: ChangedObject, plan: Planner) -> Change:
        is_named_by_path = rule.kind != "secret" and "/" in changed.name
        main = changed.name if is_named_by_path else next(iter(changed.records), "")
        return self._change(
            base + changed.path,
            rule.kind,
            plan,
            is_choice=changed.is_choice,
            turn=Turn.SECRET if rule.kind == "secret" else Turn.DELETION if changed.is_deletion else Turn.OTHER,
            record=f"{area}/{main}",
            identity=f"{area}/{rule.owned[0]}/{changed.name}",
            lookup=Lookup(base + changed.path),
        )

    async def _plan_in_mount(self, scope: Scope, uuid: str, planner: Planner, txn: Transaction) -> Plan | None:
        mount = await _present_mount(txn, scope, uuid)
        return _require(await planner(txn), "mount", present=mount is not None)

    async def _plan_object(self, scope: Scope, uuid: str, planner: ObjectPlanner, txn: Transaction) -> Plan | None:
        mount = await _present_mount(txn, scope, uuid)
        return _require(
            await planner(txn, None if mount is None else mount.options), "mount", present=mount is not None
        )

    async def _plan_stranded(self, scope: Scope, uuid: str, path: str, txn: Transaction) -> Plan | None:
        """Name the object of an obligation for which the primary has no credentials, or even a mount type."""
        obligation = None
        with suppress(BadRecord):
            obligation = decoded(obligations.Obligation, self._retained.value(path))
        if obligation is None or await _present_mount(txn, scope, uuid) is not None:
            return None
        remedy = f"unless you can re-apply the mount, delete {obligation.description} yourself"
        return Plan("delete", "nothing", blocked=f"its mount and credentials are missing at the primary: {remedy}")

    async def _plan_in_namespace(self, scope: Scope, planner: Planner, txn: Transaction) -> Plan | None:
        return _require(await planner(txn), "namespace", present=await txn.get(scope.shared(MOUNTS_NAME)) is not None)

    async def _plan_import_state(self, txn: Transaction) -> Plan | None:
        """Re-apply only a later phase. An earlier one would stop the service or reopen the import paths."""
        phases, retained = list(Phase), decode_state(self._retained.value(STATE_PATH))
        if phases.index(retained.phase) <= phases.index((await import_state(txn)).phase):
            return None
        return await plan_records(self._retained, "", [STATE_PATH], txn)

    async def _of_tokens(self, area: str, scope: Scope, paths: list[str], txn: Transaction) -> list[Change]:
        indexes: dict[str, list[str]] = defaultdict(list)
        for path in paths:
            if path.startswith("accessor/") and (value := self._retained.value(f"{area}/{path}")) is not None:
                indexes[value.decode()].append(f"{area}/{path}")
            elif path.startswith("child/"):
                indexes[path.rpartition("/")[2]].append(f"{area}/{path}")
        found: list[Change] = []
        revoked = credentials.pending_revocations(self._retained, area)
        changed = [path.removeprefix("id/") for path in paths if path.startswith("id/")]
        for token_hash in dict.fromkeys(changed + await credentials.find_revoked(self._retained, area, revoked, txn)):
            path = f"{area}/id/{token_hash}"
            if (record := self._retained.value(path) or await txn.get(path)) is None:
                continue
            entry = token_entries.decode(record)
            access_key = f"{area}/access-key/{tokens.access_key_name(tokens.AuthenticatedToken(token_hash, entry))}"
            if access_key in self._retained.entries:
                indexes[token_hash].append(access_key)
            plan = partial(credentials.plan_token, self._retained, area, revoked, token_hash, indexes[token_hash])
            api_path = f"{scope.path}auth/token/accessors/{entry.accessor}"
            lookup = Lookup(f"{scope.path}auth/token/lookup-accessor", Operation.UPDATE, {"accessor": entry.accessor})
            plan = partial(self._plan_in_namespace, scope, plan)
            change = self._change(api_path, "token", plan, record=path, name=entry.display_name, lookup=lookup)
            ending = endings.find_ending(self._retained.entries, area, f"id/{token_hash}")
            may_orphan = ending in (None, endings.Ending.ORPHANING) and self._retained.is_deleted(path)
            found.append(replace(change, turn=Turn.FIRST if may_orphan else Turn.OTHER))
        if self._retained.value(f"{area}/salt") is not None:  # a salt is deleted only together with its namespace
            plan_salt = partial(self._plan_in_namespace, scope, partial(self._plan_token_salt, area))
            found.append(self._change(f"{scope.path}sys/{area.rpartition('/')[2]}/", "system", plan_salt))
        return found

    async def _plan_token_salt(self, area: str, txn: Transaction) -> Plan | None:
        plan = await plan_records(self._retained, f"{area}/", [f"{area}/salt"], txn)
        if plan is not None and await txn.get(f"{area}/salt") is not None:
            async for name in scan(txn, f"{area}/id"):
                if f"{area}/id/{name}" not in self._retained.entries:
                    plan.blocked = "the primary has issued tokens with its own salt: the unsent ones cannot be used"
                    break
        return plan

    async def _of_leases(self, paths: list[str], txn: Transaction) -> list[Change]:
        jobs = credentials.pending_jobs(self._retained)
        changed = [path.removeprefix("entry/") for path in paths if path.startswith("entry/")]
        removed = {
            entity_id
            async for removal in list_removals(txn, self._retained.synced)
            for entity_id in (removal.entity_id, *removal.merged_ids)
        }
        plan = partial(credentials.plan_lease, self._retained, jobs, removed, self._now)
        return [
            self._change(
                f"sys/leases/{lease_id}",
                "lease",
                partial(plan, lease_id),
                record=f"{LEASES_PREFIX}/entry/{lease_id}",
                lookup=Lookup("sys/leases/lookup", Operation.UPDATE, {"lease_id": lease_id}),
            )
            for lease_id in dict.fromkeys(changed + await credentials.find_covered(self._retained, jobs, txn))
        ]

    def _of_removals(self, area: str, keys: list[str]) -> Iterator[Change]:
        scopes = {scope.id: scope for scope in self._scopes.values()}
        for key in keys:
            namespace_id, _, entity_id = key.partition(".")
            if (scope := scopes.get(namespace_id)) is not None:
                yield self._change(
                    f"sys/person-removal/{key}",
                    "identity",
                    partial(self._plan_in_namespace, scope, partial(plan_removal, self._retained, scope, entity_id)),
                    turn=Turn.FIRST,
                    restricts=scope.path,
                    record=f"{identity_prefix(scope)}/entity/{entity_id}",
                    identity=area,
                    lookup=Lookup(f"{scope.path}identity/entity/id/{entity_id}"),
                )

    def _of_core(self, area: str, scope: Scope, name: str, paths: list[str]) -> Iterator[Change]:
        """Group unreplicated system records into changes that can be re-applied independently.

        Each policy, cubbyhole or similar object is one change. The records of any other storage area form a single
        change.
        """
        kind, api_path = _CORE_AREAS.get(name, ("system", f"sys/{name}/"))
        groups: dict[str, list[str]] = defaultdict(list)
        for path in paths:
            groups[api_path.format(path=path, first=path.partition("/")[0])].append(path)
        for group, members in groups.items():
            stored = [f"{area}/{path}" if path else area for path in members]
            records: Planner = partial(plan_records, self._retained, f"{area}/", stored)
            if name in ("cubbyhole", "wrapping"):
                records = partial(credentials.plan_token_data, self._retained, scope, area, members)
            plan = partial(self._plan_in_namespace, scope, records)
            lookup = Lookup(scope.path + group) if kind == "policy" else None
            yield self._change(scope.path + group, kind, plan, identity=area, lookup=lookup)


_NOT_CHANGES = (decisions.AREA_NAME, notifications.OUTBOX_NAME, STATE_NAME, "versions")
"""The decisions, the queued notifications, each cluster's progress with removals, and the nodes' versions."""

_CORE_STORES: Mapping[str, tuple[str, str, Sequence[MergeRule]]] = {
    "identity": ("identity", "identity/", (ENTITIES, DEPARTURES, GROUPS, NAMED_KEYS, CLIENTS, MFA_KEYS, MFA_SETTINGS)),
    "network": ("system", "sys/network-rules/", (NETWORK_RULES,)),
    "quotas": ("system", "sys/quotas/", (QUOTAS,)),
}

_ACCESS_AREAS = ("policy", "identity", "network", "token", "access-keys")
"""With the auth methods, the parts of the core whose changes may deny a secret."""

_CORE_AREAS: Mapping[str, tuple[str, str]] = {
    "policy": ("policy", "sys/policies/acl/{path}"),
    "password-policy": ("policy", "sys/policies/password/{path}"),
    "managed-keys": ("system", "sys/managed-keys/pkcs11/{path}"),
    "namespace": ("system", "sys/namespaces/{first}"),
    "cubbyhole": ("system", "cubbyhole/{first}"),
    "wrapping": ("system", "sys/wrapping/{first}"),
}


def _is_ending(path: str | None) -> bool:
    return path is not None and path.startswith(f"{endings.FOLDER}/")


async def _present_mount(txn: Transaction, scope: Scope, uuid: str) -> Mount | None:
    record = await txn.get(scope.shared(MOUNTS_NAME))
    found = None if record is None else tables.find_mount(MountTable.decode(record), uuid)
    return None if found is None else found[1]


def _require(plan: Plan | None, container: str, *, present: bool) -> Plan | None:
    if plan is not None and not present:
        plan.blocked = f"its {container} is missing at the primary: re-apply that first"
        plan.pages = ()
    return plan

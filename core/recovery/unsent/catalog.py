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
from holdfast.core.fairness.queue import Tenant
from holdfast.core.identity.mfa.merging import MFA_KEYS, MFA_SETTINGS
from holdfast.core.identity.oidc.merging import CLIENTS, NAMED_KEYS
from holdfast.core.identity.unsent_changes import DEPARTURES, ENTITIES, ENTITIES_WITHOUT_DEPARTURES, GROUPS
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
from holdfast.core.plugin.internal.layout import Lookup
from holdfast.core.plugin.internal.merging import ChangedObject, MergeContext, MergeRule
from holdfast.core.plugin.names import paced, scan
from holdfast.core.plugin.records import decoded
from holdfast.core.quotas.merging import QUOTAS
from holdfast.core.recovery.markers import APPLIED
from holdfast.core.recovery.paths import AREA, ObjectNames
from holdfast.core.recovery.restore.records import Declarations, MountRef
from holdfast.core.recovery.unsent import credentials, tables
from holdfast.core.recovery.unsent.change import Change, Plan, plan_records
from holdfast.core.recovery.unsent.merging import MergedArea, keep_later_passwords
from holdfast.core.recovery.unsent.objects import group_by_object
from holdfast.core.recovery.unsent.removals import as_entity_deletion, as_removal
from holdfast.core.recovery.unsent.retained import Retained
from holdfast.core.recovery.unsent.transit_keys import TransitKeys
from holdfast.core.removal import records as removals
from holdfast.core.removal_state import STATE_NAME
from holdfast.core.request import Operation
from holdfast.core.tokens import entries as token_entries
from holdfast.core.tokens import store as tokens
from holdfast.storage.transaction import Transaction

Planner = Callable[[Transaction], Awaitable[Plan | None]]
ObjectPlanner = Callable[[Transaction, Mapping[str, str] | None], Awaitable[Plan | None]]

_ID_CHARS = 12


@dataclass(frozen=True, kw_only=True)
class UnsentSecret:
    """A secret that can be read without applying it. path: its API path."""

    path: str
    changed: ChangedObject
    revision: int
    epoch: str


class Catalog:
    """The unreplicated changes that this cluster retained when another was promoted. Create it with `load`.

    detailed: whether each declared object is a change of its own, instead of a part of its mount's.
    """

    def __init__(
        self, retained: Retained, txn: Transaction, plugins: Declarations, context: MergeContext, *, detailed: bool
    ) -> None:
        self._is_detailed = detailed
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
    async def load(
        cls, retained: Retained, txn: Transaction, plugins: Declarations, context: MergeContext, *, detailed: bool
    ) -> Catalog:
        """Group the unreplicated records that a failover left behind, and find their API paths.

        Paths come from the current mount and namespace tables, or else from the tables that were saved with the
        records.
        """
        catalog = cls(retained, txn, plugins, context, detailed=detailed)
        await catalog._load_tables(txn)
        for path in retained.entries:
            if (match := AREA.fullmatch(path)) is not None and not is_tombstone(path):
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
        """All unreplicated changes. Namespaces and mounts come first, because the others depend on them.

        Orphaned tokens come next, because the cleanup after a parent's revocation revokes its remaining children.
        """
        found: list[Change] = []
        for (area, namespace, name), paths in self._areas.items():
            scope = self._scope(namespace)
            if name.startswith("mount/"):
                found += [change async for change in self._of_mount(area, scope, name, paths, txn)]
            elif name in _CORE_STORES:
                found += [change async for change in self._of_store(area, scope, name, paths, txn)]
            elif name == "token":
                found += await self._of_tokens(area, scope, paths, txn)
                if self._is_detailed and (roles := [path for path in paths if path.startswith("role/")]):
                    found += await self._of_core_objects(area, scope, name, roles, "auth/token/roles/")
            elif area == notifications.PREFIX and self._is_detailed:
                found += await self._of_core_objects(area, scope, name, paths, notifications.MOUNT)
            elif name == "lease":
                found += await self._of_leases(paths, txn)
            elif area == STATE_PATH:
                found.append(self._change(IMPORT_PATH, "system", self._plan_import_state))
            elif name == removals.REMOVALS_NAME:
                found += map(self._of_removal, self._of_core(area, scope, name, paths))
            elif name not in (MOUNTS_NAME, TABLE_NAME, *_NOT_CHANGES):
                found += self._of_core(area, scope, name, paths)
        found.sort(key=lambda change: (not change.orphans, not change.is_deletion, change.path))
        found = [*self._of_namespaces(), *self._of_mount_tables(), *found]
        return [await self._add_details(change) async for change in paced(found)] if self._is_detailed else found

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
        tenant = Tenant(scope.path, mount_path.removeprefix(scope.path))
        unowned = [one for one in hooks.external_state.rotated if not any(one.path in rule.owned for rule in rules)]
        return rules + [keep_later_passwords(one, uuid, tenant) for one in unowned]

    def _secret_rules(self, area: str, scope: Scope, name: str) -> list[MergeRule]:
        return [rule for rule in self._rules(area, scope, name) if rule.kind == "secret"]

    def _merged(self, area: str, scope: Scope, name: str, paths: list[str], rules: Sequence[MergeRule]) -> MergedArea:
        uuid = name.removeprefix("mount/")
        is_new = self._is_new_namespace(scope)
        is_removed = self._namespaces is not None and scope != ROOT and scope.path not in self._namespaces.by_path
        if uuid in self._mounts:
            is_new = self._retained.never_replicated(datetime.fromisoformat(self._mounts[uuid][1].created))
            table = self._retained_tables.get(scope.uuid)
            is_removed |= table is not None and tables.find_mount(table, uuid) is None
        return MergedArea(self._retained, area, paths, rules, self._context, is_new=is_new, is_removed=is_removed)

    def _mount_at(self, scope: Scope, area: str) -> MergedArea:
        name = f"mount/{area.rpartition('/')[2]}"
        paths = self._areas.get((area, scope.uuid, name), [])
        return self._merged(area, scope, name, paths, self._rules(area, scope, name))

    def _is_new_namespace(self, scope: Scope) -> bool:
        return self._retained.is_new(scope.shared(MOUNTS_NAME)) and scope != ROOT

    def _change(self, path: str, kind: str, plan: Planner, **details: Any) -> Change:
        return Change(path, kind, self._retained, plan, **details)

    def _records(self, area: str, paths: list[str]) -> Planner:
        return partial(plan_records, self._retained, f"{area}/", [f"{area}/{path}" if path else area for path in paths])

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
            yield self._change(f"sys/namespaces/{path}", "namespace", plan, identity=scope.uuid, lookup=lookup)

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
                yield self._change(api_path, "mount", plan, identity=uuid, lookup=Lookup(api_path))

    async def _of_mount(
        self, area: str, scope: Scope, name: str, paths: list[str], txn: Transaction
    ) -> AsyncIterator[Change]:
        """Group a mount's unreplicated records into changes that can be re-applied independently.

        Each object of a merge rule is one change. So is each object of the plugin's layout, in the detailed list. All
        other records form a single change, because only the engine knows how they relate.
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
        plan_object = partial(
            merged.plan_object, provide_keys=TransitKeys(scope, partial(self._mount_at, scope)).provide
        )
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
        if self._is_detailed and ENTITIES in rules:
            rules = [*(ENTITIES_WITHOUT_DEPARTURES if rule is ENTITIES else rule for rule in rules), DEPARTURES]
        merged = self._merged(area, scope, name, paths, rules)
        for change in await self._of_copies(area, merged, base, kind):
            yield replace(change, plan=partial(self._plan_in_namespace, scope, change.plan))
        async for rule, changed in merged.split(txn):
            plan = partial(self._plan_in_namespace, scope, partial(merged.plan_object, rule, changed))
            change = self._of_object(area, base, rule, changed, plan)
            is_entity = rule in (ENTITIES, ENTITIES_WITHOUT_DEPARTURES)
            yield as_entity_deletion(change, scope) if is_entity and change.is_deletion else change

    async def _of_core_objects(self, area: str, scope: Scope, name: str, paths: list[str], base: str) -> list[Change]:
        changes = await self._of_copies(area, self._merged(area, scope, name, paths, ()), scope.path + base, "system")
        return [replace(change, plan=partial(self._plan_in_namespace, scope, change.plan)) for change in changes]

    async def _of_copies(self, area: str, merged: MergedArea, base: str, kind: str) -> list[Change]:
        """Return the changes of the records that no rule merges. base, kind: those of the area's own row."""
        if not self._is_detailed:
            return [self._change(base, kind, merged.plan_other_records)]
        changes = []
        for group in await group_by_object(self._names, self._retained, area, merged.copied_paths):
            change = self._change(base, kind, partial(merged.plan_group, group), identity=area, part_of=base)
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
            is_deletion=changed.is_deletion,
            part_of=changed.part_of and base + changed.part_of,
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
        return Plan("delete", blocked=f"its mount and credentials are missing at the primary: {remedy}")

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
            had_parent = any(index.startswith(f"{area}/child/") for index in indexes[token_hash])
            found.append(replace(change, orphans=entry.orphan and had_parent))
        if self._retained.value(f"{area}/salt") is not None:  # a salt is deleted only together with its namespace
            plan_salt = partial(self._plan_in_namespace, scope, partial(self._plan_token_salt, area))
            found.append(self._change(f"{scope.path}sys/token/", "system", plan_salt))
        return found

    async def _plan_token_salt(self, area: str, txn: Transaction) -> Plan | None:
        plan = await self._records(area, ["salt"])(txn)
        if plan is not None and plan.conflict:
            async for name in scan(txn, f"{area}/id"):
                if f"{area}/id/{name}" not in self._retained.entries:
                    plan.blocked = "the primary has issued tokens with its own salt: the unsent ones cannot be used"
                    break
        return plan

    async def _of_leases(self, paths: list[str], txn: Transaction) -> list[Change]:
        jobs = credentials.pending_jobs(self._retained)
        changed = [path.removeprefix("entry/") for path in paths if path.startswith("entry/")]
        plan = partial(credentials.plan_lease, self._retained, jobs, self._now)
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

    def _of_removal(self, change: Change) -> Change:
        namespace_id, _, entity_id = change.path.rpartition("/")[2].partition(".")
        scope = next((scope for scope in self._scopes.values() if scope.id == namespace_id), None)
        return change if scope is None else as_removal(change, scope, entity_id)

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
            records: Planner = self._merged(area, scope, name, members, ()).plan_other_records
            if name in _OF_TOKENS:
                records = partial(_OF_TOKENS[name], self._retained, scope, area, members)
            plan = partial(self._plan_in_namespace, scope, records)
            lookup = Lookup(scope.path + group) if kind == "policy" else None
            yield self._change(scope.path + group, kind, plan, identity=area, lookup=lookup)


_NOT_CHANGES = (APPLIED, notifications.OUTBOX_NAME, STATE_NAME, "versions")
"""The markers, the queued notifications, each cluster's progress with removals, and the nodes' versions."""

_CORE_STORES: Mapping[str, tuple[str, str, Sequence[MergeRule]]] = {
    "identity": ("identity", "identity/", (ENTITIES, GROUPS, NAMED_KEYS, CLIENTS, MFA_KEYS, MFA_SETTINGS)),
    "network": ("system", "sys/network-rules/", (NETWORK_RULES,)),
    "quotas": ("system", "sys/quotas/", (QUOTAS,)),
}

_OF_TOKENS = {
    "cubbyhole": credentials.plan_token_data,
    "wrapping": credentials.plan_token_data,
    "identity-site": credentials.plan_site_aliases,
}
"""The local areas whose records are new if their token or alias is."""

_CORE_AREAS: Mapping[str, tuple[str, str]] = {
    "policy": ("policy", "sys/policies/acl/{path}"),
    removals.REMOVALS_NAME: ("identity", "sys/person-removal/{first}"),
    "password-policy": ("policy", "sys/policies/password/{path}"),
    "managed-keys": ("system", "sys/managed-keys/pkcs11/{path}"),
    "access-keys": ("system", "auth/token/access-key/"),
    "namespace": ("system", "sys/namespaces/{first}"),
    "cubbyhole": ("system", "cubbyhole/{first}"),
    "wrapping": ("system", "sys/wrapping/{first}"),
}


async def _present_mount(txn: Transaction, scope: Scope, uuid: str) -> Mount | None:
    record = await txn.get(scope.shared(MOUNTS_NAME))
    found = None if record is None else tables.find_mount(MountTable.decode(record), uuid)
    return None if found is None else found[1]


def _require(plan: Plan | None, container: str, *, present: bool) -> Plan | None:
    if plan is not None and not present:
        plan.blocked = f"its {container} is missing at the primary: re-apply that first"
        plan.pages = None
    return plan

"""Carries entities, groups, aliases and MFA methods. Vault assigns its own IDs to those that it lacks."""

import hashlib
from collections.abc import Iterable
from dataclasses import replace
from functools import partial

from holdfast.common.content_digest import changed_fields, is_same
from holdfast.core.identity.context import identity_prefix
from holdfast.core.identity.directory import Directory
from holdfast.core.identity.mfa.factors import factor_path
from holdfast.core.identity.mfa.settings import settings_of
from holdfast.core.identity.records import Alias, Entity, Group, GroupType
from holdfast.core.identity.sites import Site
from holdfast.server.rollback.area import Area, find_differences, for_each
from holdfast.server.rollback.copiers.kinds import MFA_ENFORCEMENTS, MFA_METHODS
from holdfast.server.rollback.copiers.objects import Data, carry_object, read_optional
from holdfast.server.rollback.copiers.removed_people import find_locked_out, without_logins
from holdfast.server.rollback.report import Severity

_METHODS = "mfa/method/totp"


async def carry_identity(area: Area) -> None:
    """Bring a namespace's identity store up to date. Removals come first, because they release names and aliases."""
    snapshot, prefix = area.run.snapshot, identity_prefix(area.scope)
    entities = {id_: await _directory(area).entity(id_) async for id_ in snapshot.walk(prefix, "entity")}
    groups = {id_: await _directory(area).group(id_) async for id_ in snapshot.walk(prefix, "group")}
    locked_out = await find_locked_out(area)
    entities = {id_: entity and without_logins(entity, locked_out) for id_, entity in entities.items()}
    await _remove(area, "entity", set(entities))
    await _remove(area, "group", set(groups))
    await for_each(filter(None, [*entities.values(), *groups.values()]), partial(_release, area))
    # An imported object is renamed before a new one takes its name.
    for is_imported in (True, False):
        selected = [e for e in entities.values() if e and area.was_imported(f"entity/id/{e.id}") == is_imported]
        await for_each(selected, partial(_carry_entity, area))
    for placeholder in locked_out:
        await _carry_placeholder(area, placeholder)
    members: dict[str, list[str]] = {}
    for entity in filter(None, entities.values()):
        for group_id in entity.groups:
            members.setdefault(group_id, []).append(entity.id)
    ordered = sorted(filter(None, groups.values()), key=lambda group: not area.was_imported(f"group/id/{group.id}"))
    for group in ordered:
        await _carry_group(area, group)
    for group in ordered:
        await _carry_members(area, group, members.get(group.id, []))
    await _carry_mfa(area)


def _directory(area: Area) -> Directory:
    return Directory(area.run.snapshot.transaction().view(identity_prefix(area.scope)))


async def _remove(area: Area, kind: str, present: set[str]) -> None:
    """Delete or merge the imported entities or groups that Holdfast no longer has."""
    for id_ in sorted(set(area.imported(f"{kind}/id/")) - present):
        with area.carrying(kind, id_):
            if (current := await area.read_vault(f"{kind}/id/{id_}")) is None:
                continue
            digests = area.imported_detail(f"{kind}/id/{id_}")
            if not area.may_update(kind, current["name"], digests, dict.fromkeys(("metadata", "policies")), current):
                continue
            area.changed("delete", kind, current["name"])
            successor = await _directory(area).moved(id_) if kind == "entity" else None
            if successor is not None and area.was_imported(f"entity/id/{successor.id}"):  # its tokens keep an entity
                for alias in current.get("aliases") or ():
                    await area.delete(f"entity-alias/id/{alias['id']}")
                await area.write(
                    "entity/merge", {"from_entity_ids": [id_], "to_entity_id": successor.id, "force": True}
                )
            else:
                await area.delete(f"{kind}/id/{id_}")


async def _release(area: Area, owner: Entity | Group) -> None:
    """Delete the imported aliases that an entity or a group no longer has, before another one takes them."""
    kind = "entity" if isinstance(owner, Entity) else "group"
    if not area.was_imported(path := f"{kind}/id/{owner.id}"):
        return
    aliases = owner.aliases if isinstance(owner, Entity) else tuple(filter(None, [owner.alias]))
    wanted = {(area.run.translate(alias.mount_accessor), alias.name) for alias in aliases}
    with area.carrying(kind, owner.name):
        current = await area.read_vault(path) or {}
        for alias in filter(None, current.get("aliases") or [current.get("alias")]):
            alias_path = f"{kind}-alias/id/{alias['id']}"
            if (alias["mount_accessor"], alias["name"]) in wanted or not area.was_imported(alias_path):
                continue
            if not area.run.is_older_copy and any(_is_as_imported(area, alias_path, owner, one) for one in aliases):
                continue  # only Vault has renamed it
            fields = {name: alias.get(name) for name in ("name", "mount_accessor", "custom_metadata", "canonical_id")}
            if area.may_replace(f"{kind} alias", alias["id"], area.imported_detail(alias_path), None, fields):
                area.changed("delete", f"{kind} alias", f"{owner.name} ({alias['name']})")
                await area.delete(alias_path)


def _is_as_imported(area: Area, path: str, owner: Entity | Group, alias: Alias) -> bool:
    """Return whether an alias of Holdfast has the owner and the fields with which one was imported."""
    fields = {
        "name": alias.name,
        "mount_accessor": area.run.translate(alias.mount_accessor),
        "custom_metadata": alias.custom_metadata,
        "canonical_id": owner.id,
    }
    return not changed_fields(area.imported_detail(path) or "{}", fields)


async def _write(area: Area, kind: str, ours: Entity | Group, wanted: Data) -> Data | None:
    """Create or update an entity or a group. Return what Vault had before, or None if it must stay deleted."""
    digests = area.imported_detail(f"{kind}/id/{ours.id}")
    current = await area.read_vault(f"{kind}/id/{ours.id}") if area.was_imported(f"{kind}/id/{ours.id}") else None
    if current is not None and ours.updated < area.run.imported_at:  # the import may have renamed or disabled it
        wanted = {name: value for name, value in wanted.items() if name not in ("name", "disabled")}
    current = current or await area.read_vault(f"{kind}/name/{ours.name}")
    if current is None:
        if ours.updated < area.run.imported_at and area.keeps_unchanged(kind, ours.name, digests, _describe(ours)):
            return None
        if digests and not area.may_recreate(kind, ours.name):
            return None
        area.changed("create", kind, ours.name)
        area.run.identifiers[ours.id] = (await area.write(kind, wanted)).get("id", ours.id)
        return {}
    area.run.identifiers[ours.id] = current["id"]
    # The import may have renamed it, and an earlier pass disables a former member of a group.
    checked = {"metadata", "policies", *(["disabled"] if current.get("disabled") and not area.run.has_begun else [])}
    if current["id"] == ours.id:
        merged = {"metadata", "policies", *(["disabled"] if current.get("disabled") else [])} & wanted.keys()
        wanted = wanted | area.merge(kind, ours.name, digests, {name: wanted[name] for name in merged}, current)
    differing = find_differences(wanted, current)
    if differing and area.may_update(kind, ours.name, digests, {n: wanted[n] for n in checked & {*differing}}, current):
        area.changed("update", kind, ours.name)
        await area.write(f"{kind}/id/{current['id']}", wanted)
    return current


def _describe(member: Entity | Group) -> Data:
    """Return the fields that the manifest has for an entity or a group."""
    groups = member.groups if isinstance(member, Entity) else member.parents
    return {"metadata": member.metadata, "policies": member.policies, **dict.fromkeys(groups, True)}


async def _carry_entity(area: Area, entity: Entity) -> None:
    wanted = {"name": entity.name, "metadata": entity.metadata, "policies": entity.policies}
    with area.carrying("entity", entity.name):
        current = await _write(area, "entity", entity, wanted | {"disabled": entity.disabled or entity.removed})
        if current is not None:
            await _carry_aliases(area, "entity", entity, await _own_aliases(area, entity), current.get("aliases") or [])


async def _carry_placeholder(area: Area, entity: Entity) -> None:
    with area.carrying("entity", entity.name):
        wanted = {"name": entity.name, "metadata": entity.metadata, "policies": (), "disabled": True}
        if (current := await _write(area, "entity", entity, wanted)) is not None:
            await _carry_aliases(area, "entity", entity, entity.aliases, current.get("aliases") or [])


async def _own_aliases(area: Area, entity: Entity) -> tuple[Alias, ...]:
    """Return the aliases by which logins in the snapshot's cluster find an entity. Vault gets only its local mounts."""
    txn = area.run.snapshot.transaction()
    site = Site(txn, area.scope, "")  # only the aliases that the snapshot's local data records
    directory = Directory(txn.view(identity_prefix(area.scope)), site)
    owners = [await directory.entity_of_alias(alias.mount_accessor, alias.name) for alias in entity.aliases]
    return tuple(alias for alias, owner in zip(entity.aliases, owners, strict=True) if owner and owner.id == entity.id)


async def _carry_group(area: Area, group: Group) -> None:
    wanted = {"name": group.name, "metadata": group.metadata, "policies": group.policies, "type": group.type.value}
    with area.carrying("group", group.name):
        if (current := await _write(area, "group", group, wanted)) is None:
            return
        ours, theirs = group.alias, current.get("alias")
        await _carry_aliases(area, "group", group, (ours,) if ours else (), [theirs] if theirs else [])


async def _carry_aliases(
    area: Area, kind: str, owner: Entity | Group, aliases: tuple[Alias, ...], present: list[Data]
) -> None:
    identifiers, label = area.run.identifiers, f"{kind} alias"
    wanted = {(identifiers.get(alias.mount_accessor), alias.name): alias for alias in aliases}
    current = {(alias["mount_accessor"], alias["name"]): alias for alias in present}
    for (accessor, name), ours in wanted.items():
        theirs = current.get((accessor or "", name))
        if accessor is None or (theirs and is_same(ours.custom_metadata, theirs.get("custom_metadata"))):
            continue  # without an accessor, Vault does not have the auth method
        if not await _may_write_alias(area, kind, owner, ours, theirs):
            continue
        area.changed("update" if theirs else "create", label, f"{owner.name} ({name})")
        data: Data = {"name": name, "mount_accessor": accessor, "canonical_id": identifiers[owner.id]}
        data |= {"custom_metadata": ours.custom_metadata} if kind == "entity" else {}
        await area.write(f"{kind}-alias/id/{theirs['id']}" if theirs else f"{kind}-alias", data)


async def _may_write_alias(area: Area, kind: str, owner: Entity | Group, ours: Alias, theirs: Data | None) -> bool:
    """Return whether writing an alias discards nothing that was changed in Vault, or the loss is accepted."""
    alias_id = theirs["id"] if theirs else ours.id
    path = f"{kind}-alias/id/{alias_id}"
    digests = area.imported_detail(path)
    place = {"name": ours.name, "mount_accessor": area.run.translate(ours.mount_accessor), "canonical_id": owner.id}
    has_owner = digests and await area.read_vault(f"{kind}/id/{owner.id}")
    if has_owner and _is_as_imported(area, path, owner, ours) and area.keeps_vault_value(f"{kind} alias", alias_id):
        return False
    if theirs:
        return area.may_update(f"{kind} alias", alias_id, digests, {"custom_metadata": ours.custom_metadata}, theirs)
    if not digests or not has_owner:  # a deleted owner is a case of its own
        return True
    is_moved = changed_fields(digests, place)  # then `_release` deletes it
    if is_moved and (area.run.has_begun or await read_optional(area, path)):
        return True
    return area.may_recreate(f"{kind} alias", alias_id)


async def _carry_members(area: Area, group: Group, entity_ids: list[str]) -> None:
    path = f"group/id/{area.run.translate(group.id)}"
    wanted = area.run.translate({"member_entity_ids": entity_ids, "member_group_ids": group.members})
    with area.carrying("group", group.name):
        if (current := await area.read_vault(path)) is None:
            return
        if group.type is GroupType.EXTERNAL:  # only a login changes its members
            for entity_id in set(current["member_entity_ids"] or ()) - set(wanted["member_entity_ids"]):
                await _withhold_former_member(area, entity_id, current)
        elif find_differences(wanted, current):
            changed = await _find_changed_members(area, group, wanted, current)
            names = [f"the member {id_}" for ids in changed.values() for id_ in ids]
            if names and area.keeps_vault_value("group", group.name, names):
                wanted = {field: sorted(changed[field].symmetric_difference(ids)) for field, ids in wanted.items()}
                names = []
            if find_differences(wanted, current) and area.may_discard("group", group.name, names):
                area.changed("update", "group", group.name)
                await area.write(path, wanted)


async def _find_changed_members(area: Area, group: Group, wanted: Data, current: Data) -> dict[str, set[str]]:
    """Return the members that Vault has added to an imported group or removed from it, and Holdfast has not."""
    changed = {field: set[str]() for field in wanted}
    for kind in ("entity", "group") if current["id"] == group.id else ():
        theirs = set(current[f"member_{kind}_ids"] or ())
        for id_ in theirs.symmetric_difference(wanted[f"member_{kind}_ids"]):
            digests = area.imported_detail(f"{kind}/id/{id_}") or "{}"
            if changed_fields(digests, {group.id: id_ in theirs}):
                # A merge by the rollback passes memberships on.
                entity = await area.read_vault(f"{kind}/id/{id_}") if area.run.has_begun else None
                if not (entity and entity.get("merged_entity_ids")):
                    changed[f"member_{kind}_ids"].add(id_)
    return changed


async def _withhold_former_member(area: Area, entity_id: str, group: Data) -> None:
    """Keep an entity from using an external group that it has left. Only a login with the group's method removes it."""
    area.run.left_groups.add(entity_id)
    entity = await area.read_vault(f"entity/id/{entity_id}") or {}
    accessor = (group.get("alias") or {}).get("mount_accessor")
    if accessor and any(alias["mount_accessor"] != accessor for alias in entity.get("aliases") or ()):
        reason = (
            f"it has left the external group {group['name']}, but would be a member after a login with another auth"
            " method, so it is disabled: enable it when it is about to log in with the group's auth method"
        )
        area.add(Severity.WITHHELD, "entity", entity["name"], reason)
        if not entity["disabled"]:
            area.changed("update", "entity", entity["name"])
            await area.write(f"entity/id/{entity_id}", {"disabled": True})


async def carry_enforcements(namespace: Area) -> None:
    """Write the MFA enforcements. Vault rejects a target that it lacks, and does not follow a merged entity."""
    area, run = namespace.within("identity/"), namespace.run
    accessors = {entry["accessor"] for entry in (await namespace.read_vault("sys/auth") or {}).values()}
    for rule in (await settings_of(run.snapshot.transaction(), area.scope)).enforcements.values():
        path = f"mfa/login-enforcement/{rule.name}"
        successors = {id_: await _directory(area).moved(id_) for id_ in rule.entities}
        entities = {entity.id if entity else id_ for id_, entity in successors.items()}
        targets = {
            "auth_method_types": list(rule.types),
            "auth_method_accessors": [
                run.translate(item) for item in rule.accessors if item in run.identifiers or item in accessors
            ],
            "identity_group_ids": await _existing(area, "group", rule.groups),
            "identity_entity_ids": await _existing(area, "entity", sorted(entities)),
        }
        wanted = {**targets, "mfa_method_ids": run.translate(rule.methods)}
        with area.carrying(MFA_ENFORCEMENTS.name, path):
            current = await area.read_vault(path)
            digests = area.imported_detail(path)
            if current is not None:
                wanted = area.merge(MFA_ENFORCEMENTS.name, path, digests, wanted, current)
            elif area.keeps_unchanged(MFA_ENFORCEMENTS.name, path, digests, wanted):
                continue
            if current is not None and area.was_left_out(path):
                area.report_left_out(MFA_ENFORCEMENTS.name, path)
            elif not (any(targets.values()) or run.report.dry_run):  # a preview has not created the new targets
                area.add(Severity.NOTE, MFA_ENFORCEMENTS.name, path, "it is not written: Vault has none of its targets")
            elif current is not None and not find_differences(wanted, current):
                continue
            elif area.may_replace(MFA_ENFORCEMENTS.name, path, digests, wanted, current):
                area.changed("create" if current is None else "update", MFA_ENFORCEMENTS.name, path)
                await area.write(path, wanted)


async def _existing(area: Area, kind: str, ids: Iterable[str]) -> list[str]:
    """Return Vault's IDs of the entities or groups that it has."""
    run = area.run
    return [run.translate(id_) for id_ in ids if id_ in run.identifiers or await area.read_vault(f"{kind}/id/{id_}")]


async def _carry_mfa(area: Area) -> None:
    snapshot, prefix = area.run.snapshot, identity_prefix(area.scope)
    methods = (await settings_of(snapshot.transaction(), area.scope)).methods
    present = (await area.read_vault(_METHODS, list="true") or {}).get("key_info") or {}
    for method in methods.values():
        name = method.name or f"holdfast-{method.id}"  # by which a repeated run recognizes it
        with area.carrying("MFA method", name):
            if area.was_imported(f"{_METHODS}/{method.id}"):
                if method.id in present:
                    await carry_object(area, replace(MFA_METHODS, path=f"{_METHODS}/"), method.id)
            elif found := [id_ for id_, entry in present.items() if entry.get("name") == name]:
                area.run.identifiers[method.id] = found[0]
            else:
                area.changed("create", "MFA method", name)
                data = {
                    field: getattr(method, field) for field in ("issuer", "algorithm", "digits", "skew", "key_size")
                }
                data |= {"method_name": name, "period": method.period_s, "max_validation_attempts": method.attempts_max}
                area.run.identifiers[method.id] = (await area.write(_METHODS, data)).get("method_id", method.id)
    digests = {}
    async for name in snapshot.walk(prefix, "factor"):
        factor = await snapshot.record(f"{prefix}/{factor_path(*name.split('/'))}")
        digests[name] = hashlib.sha256(factor["key"]["secret"]).hexdigest()
    imported = {
        name: area.run.baseline.objects[f"{area.imported_path}mfa/secret/{name}"]
        for name in area.imported("mfa/secret/")
    }
    for name, digest in imported.items():
        entity_id, method_id = name.split("/")
        with area.carrying("MFA secret", name):
            is_replaced = digests.get(name) != digest and method_id in present
            if is_replaced and await read_optional(area, f"entity/id/{entity_id}"):
                area.changed("revoke", "MFA secret", name)
                await area.write(f"{_METHODS}/admin-destroy", {"entity_id": entity_id, "method_id": method_id})
    for name, digest in digests.items():
        if imported.get(name) != digest:
            reason = "Vault cannot import it: logins that need it fail until you enroll the entity again"
            area.add(Severity.NOT_CARRIED, "MFA secret", name, reason)

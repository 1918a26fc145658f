"""Carries entities, groups, aliases and MFA methods. Vault assigns its own IDs to those that it lacks."""

from __future__ import annotations

import hashlib
from dataclasses import replace
from functools import partial

from holdfast.core.identity.context import identity_prefix
from holdfast.core.identity.directory import Directory
from holdfast.core.identity.mfa.factors import factor_path
from holdfast.core.identity.mfa.settings import settings_of
from holdfast.core.identity.records import Alias, Entity, Group, GroupType
from holdfast.server.rollback.area import Area, for_each
from holdfast.server.rollback.kinds import MFA_METHODS
from holdfast.server.rollback.objects import Data, carry_object, is_same, read_optional
from holdfast.server.rollback.report import Severity

_METHODS = "mfa/method/totp"


async def carry_identity(area: Area) -> None:
    """Bring a namespace's identity store up to date. Removals come first, because they release names and aliases."""
    snapshot, prefix = area.run.snapshot, identity_prefix(area.scope)
    entities = {id_: await _directory(area).entity(id_) async for id_ in snapshot.walk(prefix, "entity")}
    groups = {id_: await _directory(area).group(id_) async for id_ in snapshot.walk(prefix, "group")}
    await _remove(area, "entity", set(entities))
    await _remove(area, "group", set(groups))
    # An imported object is renamed before a new one takes its name.
    for is_imported in (True, False):
        selected = [e for e in entities.values() if e and area.was_imported(f"entity/id/{e.id}") == is_imported]
        await for_each(selected, partial(_carry_entity, area))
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


async def _write(area: Area, kind: str, ours: Entity | Group, wanted: Data) -> Data:
    """Create or update an entity or a group. Return what Vault had before."""
    current = await area.read_vault(f"{kind}/id/{ours.id}") if area.was_imported(f"{kind}/id/{ours.id}") else None
    if current is not None and ours.updated < area.run.imported_at:  # the import may have renamed or disabled it
        wanted = {name: value for name, value in wanted.items() if name not in ("name", "disabled")}
    current = current or await area.read_vault(f"{kind}/name/{ours.name}")
    if current is None:
        area.changed("create", kind, ours.name)
        area.run.identifiers[ours.id] = (await area.write(kind, wanted)).get("id", ours.id)
        return {}
    area.run.identifiers[ours.id] = current["id"]
    if any(not is_same(value, current.get(name)) for name, value in wanted.items()):
        area.changed("update", kind, ours.name)
        await area.write(f"{kind}/id/{current['id']}", wanted)
    return current


async def _carry_entity(area: Area, entity: Entity) -> None:
    wanted = {"name": entity.name, "metadata": entity.metadata, "policies": entity.policies}
    with area.carrying("entity", entity.name):
        current = await _write(area, "entity", entity, wanted | {"disabled": entity.disabled})
        await _carry_aliases(area, "entity", entity, entity.aliases, current.get("aliases") or [])


async def _carry_group(area: Area, group: Group) -> None:
    wanted = {"name": group.name, "metadata": group.metadata, "policies": group.policies, "type": group.type.value}
    with area.carrying("group", group.name):
        current = await _write(area, "group", group, wanted)
        ours, tsuccessors = group.alias, current.get("alias")
        await _carry_aliases(area, "group", group, (ours,) if ours else (), [tsuccessors] if tsuccessors else [])


async def _carry_aliases(
    area: Area, kind: str, owner: Entity | Group, aliases: tuple[Alias, ...], present: list[Data]
) -> None:
    identifiers, label = area.run.identifiers, f"{kind} alias"
    wanted = {(identifiers.get(alias.mount_accessor), alias.name): alias for alias in aliases}
    current = {(alias["mount_accessor"], alias["name"]): alias for alias in present}
    for key, alias in current.items():
        if key not in wanted and area.was_imported(f"{kind}-alias/id/{alias['id']}"):
            area.changed("delete", label, f"{owner.name} ({key[1]})")
            await area.delete(f"{kind}-alias/id/{alias['id']}")
    for (accessor, name), ours in wanted.items():
        tsuccessors = current.get((accessor or "", name))
        if accessor is None or (tsuccessors and is_same(ours.custom_metadata, tsuccessors.get("custom_metadata"))):
            continue  # without an accessor, Vault does not have the auth method
        area.changed("update" if tsuccessors else "create", label, f"{owner.name} ({name})")
        data: Data = {"name": name, "mount_accessor": accessor, "canonical_id": identifiers[owner.id]}
        data |= {"custom_metadata": ours.custom_metadata} if kind == "entity" else {}
        await area.write(f"{kind}-alias/id/{tsuccessors['id']}" if tsuccessors else f"{kind}-alias", data)


async def _carry_members(area: Area, group: Group, entity_ids: list[str]) -> None:
    path = f"group/id/{area.run.translate(group.id)}"
    wanted = area.run.translate({"member_entity_ids": entity_ids, "member_group_ids": group.members})
    with area.carrying("group", group.name):
        if (current := await area.read_vault(path)) is None:
            return
        if group.type is GroupType.EXTERNAL:  # only a login changes its members
            area.run.left_groups.update(set(current["member_entity_ids"] or ()) - set(wanted["member_entity_ids"]))
        elif any(not is_same(value, current[name]) for name, value in wanted.items()):
            area.changed("update", "group", group.name)
            await area.write(path, wanted)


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

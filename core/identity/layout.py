"""Finds the entity, group, membership or OIDC object that a record of the identity store belongs to."""

from holdfast.core.identity.mfa.settings import SETTINGS_NAME, Settings
from holdfast.core.identity.records import Entity, Group
from holdfast.core.plugin.internal.layout import Layout, Load, ObjectKind, Owner
from holdfast.core.plugin.records import decoded


async def _name_entity(id_: str, load: Load) -> str:
    """A login generates the entity's name, so add those of its aliases."""
    entity = decoded(Entity, await load(f"entity/{id_}"))
    if entity is None:
        return id_
    aliases = sorted({alias.name for alias in entity.aliases} - {entity.name})
    return f"{entity.name} ({', '.join(aliases)})" if aliases else entity.name


async def _name_group(id_: str, load: Load) -> str:
    group = decoded(Group, await load(f"group/{id_}"))
    return id_ if group is None else group.name


async def _find(path: str, load: Load) -> Owner | None:
    match path.split("/"):
        case ["entity" | "entity-groups", id_]:
            name = await _name_entity(id_, load)
            return Owner(kind="entity", record=f"entity/{id_}", path=f"entity/id/{id_}", name=name)
        case ["removed", id_]:
            if await load(f"entity/{id_}") is None:
                return Owner(kind="removal", record=path, path=f"entity/id/{id_}")
            return await _find(f"entity/{id_}", load)
        case ["group", id_]:
            return Owner(kind="group", record=path, path=f"group/id/{id_}", name=await _name_group(id_, load))
        case ["member", group, entity]:
            name = f"{await _name_entity(entity, load)} in {await _name_group(group, load)}"
            return Owner(kind="membership", record=path, path=f"group/id/{group}", name=name)
        case ["factor", entity, method]:
            name = await _name_entity(entity, load)
            return Owner(kind="key", record=path, path=f"mfa/method/totp/{method}/{entity}", name=name)
        case ["mfa", "method", _, id_]:  # one entry of the settings' record
            found = Settings.decode(await load(SETTINGS_NAME)).methods.get(id_)
            return Owner(kind="method", record=SETTINGS_NAME, path=path, name="" if found is None else found.name)
    return None


LAYOUT = Layout(
    ObjectKind("configuration", "oidc/config"),
    ObjectKind("role", "oidc/role/"),
    ObjectKind("scope", "oidc/scope/"),
    ObjectKind("assignment", "oidc/assignment/"),
    ObjectKind("client", "oidc/client/", indexes=("oidc/client-id/",)),
    ObjectKind("provider", "oidc/provider/"),
    find=_find,
    derived=("entity-name/", "moved/", "alias", "group-name/", "group-alias", "imported-", "removed-", "deleted/"),
)

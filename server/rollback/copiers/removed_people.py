"""Keeps removed people out of Vault, which rejects a login only if its alias belongs to a disabled entity.

A removed entity is written as disabled. Each of a person's logins that is no longer an alias of that entity gets a
disabled entity of its own, because an entity has only one alias of each mount.
"""

import hashlib
from collections.abc import Sequence
from uuid import UUID

from msgspec.structs import replace

from holdfast.core.identity import identity_prefix, removed_people
from holdfast.core.identity.directory import Directory
from holdfast.core.identity.records import Alias, Entity
from holdfast.core.identity.removed_people import RemovedLogin, RemovedPerson
from holdfast.core.identity.sites import Site
from holdfast.core.mounts.table import find_mount_table
from holdfast.core.tokens.users import load_user_id
from holdfast.server.rollback.area import Area


async def find_locked_out(area: Area) -> list[Entity]:
    """Return the entities that Vault needs in addition, each with one alias."""
    snapshot, prefix = area.run.snapshot, identity_prefix(area.scope)
    placeholders = {}
    async for entity_id in snapshot.walk(prefix, removed_people.FOLDER):
        person = await removed_people.load(snapshot.transaction().view(prefix), entity_id)
        for login in person.logins if person else ():
            if person is not None and await _needs_placeholder(area, login):
                placeholders[login.mount_accessor, login.name] = _build_placeholder(area, person, login)
    return list(placeholders.values())


def without_logins(entity: Entity, placeholders: Sequence[Entity]) -> Entity:
    """Return an entity without the aliases that the placeholders take."""
    taken = {(alias.mount_accessor, alias.name.lower()) for one in placeholders for alias in one.aliases}
    aliases = tuple(alias for alias in entity.aliases if (alias.mount_accessor, alias.name.lower()) not in taken)
    return replace(entity, aliases=aliases)


async def _needs_placeholder(area: Area, login: RemovedLogin) -> bool:
    txn = area.run.snapshot.transaction()
    table = await find_mount_table(txn, area.scope)
    mount = (
        next((one for one in table.mounts.values() if one.accessor == login.mount_accessor), None) if table else None
    )
    site = Site(txn, area.scope, "")
    if mount is None or (login.site and login.site not in await site.list_origins()):
        return False
    if login.account_id is not None and await load_user_id(txn, area.scope, mount, login.name) != login.account_id:
        return False  # the rollback deletes that account, or replaces it with a later one
    directory = Directory(txn.view(identity_prefix(area.scope)), site)
    owner = await directory.entity_of_alias(login.mount_accessor, login.name)
    return owner is None or not (owner.removed or _is_newcomer(owner, login))


def _is_newcomer(owner: Entity, login: RemovedLogin) -> bool:
    """Return whether another account of the provider has logged in under a removed name, which the removal allowed."""
    accounts = (alias.provider_account for alias in owner.aliases if alias.mount_accessor == login.mount_accessor)
    return any(account.is_other_than(login.provider_account) for account in accounts if account)


def _build_placeholder(area: Area, person: RemovedPerson, login: RemovedLogin) -> Entity:
    """Its name is the same in each run, by which a repeated one finds it."""
    digest = hashlib.sha256(f"{person.entity.id}/{login.mount_accessor}/{login.name}".encode(errors="surrogatepass"))
    id_ = str(UUID(bytes=digest.digest()[:16]))
    time = max(person.time, area.run.imported_at)
    alias = Alias(id=id_, name=login.name, mount_accessor=login.mount_accessor, created=time, updated=time)
    metadata = {"removed_entity_id": person.entity.id}
    return Entity(id=id_, name=f"removed-{id_}", created=time, updated=time, metadata=metadata, aliases=(alias,))

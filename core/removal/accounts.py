"""The auth methods' own accounts: those that a removal closes, and those that it can only point out."""

from collections.abc import AsyncIterator

from holdfast.core.identity import identity_prefix, removed_people
from holdfast.core.identity.directory import Directory
from holdfast.core.identity.records import Alias, Entity, is_linked
from holdfast.core.identity.removed_people import RemovedLogin
from holdfast.core.identity.sites import site_of
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import Kind, Mount, find_mount_table
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin.names import scan
from holdfast.core.removal import names
from holdfast.core.removal.scanning import Scanner
from holdfast.core.tokens.users import has_users, load_user_id
from holdfast.storage.transaction import Transaction

_USER_ROUTES = {"userpass": "users", "ldap": "users", "radius": "users", "github": "map/users"}
"""By mount type: the API path of the users that it stores in the folder `users`."""


async def list_logins(txn: Transaction, scope: Scope, entity: Entity) -> tuple[RemovedLogin, ...]:
    """Return the accounts and external identities that an entity's aliases stand for today."""
    table = await find_mount_table(txn, scope)
    mounts = {} if table is None else {mount.accessor: mount for mount in table.mounts.values()}
    directory = Directory(txn.view(identity_prefix(scope)))
    logins = []
    for alias in entity.aliases:
        other_case = alias.name.swapcase()
        (spelling,) = await directory.imported_spellings("entity", alias.mount_accessor, [other_case])
        login = RemovedLogin(
            mount_accessor=alias.mount_accessor,
            name=alias.name,
            account_id=await _find_account_id(txn, scope, mounts.get(alias.mount_accessor), alias, entity),
            provider_account=alias.provider_account or None,
            site=alias.site or "",
            any_case=spelling != other_case,
        )
        logins.append(login)
    return tuple(logins)


async def _find_account_id(
    txn: Transaction, scope: Scope, mount: Mount | None, alias: Alias, owner: Entity
) -> str | None:
    if mount is None or not has_users(mount):
        return None
    if not is_linked(alias, owner):
        return alias.account_id or ""
    if mount.local:  # the alias may stand for another account in each cluster
        return None
    return await load_user_id(txn, scope, mount, alias.name) or ""


async def find_similar(txn: Transaction, top: Scope, stems: set[str]) -> list[str]:
    """Return the paths, from the root namespace, of the users with such a name whom no entity stands for.

    A user with an entity is either rejected with it, or found among the similar entities.
    """
    scanner = Scanner(txn)
    found = []
    for scope in (await stored_namespaces(txn)).subtree(top, first=top):
        await scanner.count(0)
        table = await find_mount_table(txn, scope)
        for path, mount in ({} if table is None else table.mounts).items():
            async for name in _list_users(txn, scope, mount):
                await scanner.count()
                if names.stem(name) in stems and await _is_unaccounted(txn, scope, mount, name):
                    found.append(f"{scope.path}{path}{_USER_ROUTES[mount.type]}/{name}")
    return sorted(found)


async def _list_users(txn: Transaction, scope: Scope, mount: Mount) -> AsyncIterator[str]:
    if mount.kind is Kind.AUTH and mount.type in _USER_ROUTES:
        async for name in scan(txn.view(mount.records(scope)), "users"):
            yield name


async def _is_unaccounted(txn: Transaction, scope: Scope, mount: Mount, name: str) -> bool:
    view = txn.view(identity_prefix(scope))
    site = await site_of(txn, scope, mount)
    account_id = (await load_user_id(txn, scope, mount, name) if has_users(mount) else "") or ""
    directory = Directory(view, site)
    for spelling in await directory.spellings_of_alias(mount.accessor, name):
        if (entity := await directory.entity_of_alias(mount.accessor, spelling)) is None:
            continue
        for alias in entity.aliases:
            is_same_account = not has_users(mount) or is_linked(alias, entity) or (alias.account_id or "") == account_id
            if alias.mount_accessor == mount.accessor and is_same_account:
                return False
    return not await removed_people.is_rejected(view, mount.accessor, name, account_id, any_case=True, site=site)

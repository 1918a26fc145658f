"""The people who were removed, and the logins that stay rejected because of that. In a namespace's identity store:

removed/<entity>                          `RemovedPerson`
removed-login/<accessor>/<hash of name>   the IDs of the people who had this alias name, in any letter case
removed-login/<accessor>/id-<hash>        the same, by the ID that a provider gave their account
removed-mount/<accessor>                  empty; the mount has entries in that index, so other mounts' logins skip it

The record depends on neither the entity nor its aliases, which clients can write and delete. `Entity.removed` repeats
it for tokens, whose requests read the entity anyway. Only this module changes either.
"""

import hashlib
from collections.abc import AsyncIterator
from datetime import datetime

import msgspec
from msgspec.structs import replace

from holdfast.core.identity.directory import Directory, is_id
from holdfast.core.identity.records import Entity
from holdfast.core.identity.sites import Site
from holdfast.core.plugin import Login, StorageView
from holdfast.core.plugin.internal.accounts import recorded_account_id
from holdfast.core.plugin.internal.provider_accounts import ProviderAccount, ReportedAccount, reported_account
from holdfast.proto.errors import PermissionDenied
from holdfast.storage.decoding import FORMAT, decode_record
from holdfast.storage.redacted import Redacted

FOLDER = "removed"
INDEXES = ("removed-login/", "removed-mount/")

REMOVED = "this person has been removed: only an operator's `holdfast person restore` lets them return"


class RemovedLogin(Redacted, frozen=True, kw_only=True):
    """An account or an external identity of a removed person."""

    mount_accessor: str
    name: str
    account_id: str | None = None
    """Tells a stored user from a later one with the same name. None if only the name is known."""
    provider_account: ProviderAccount | None = None
    """As in `Alias`. That account is rejected under any name."""
    site: str = ""
    """As in `Alias`."""
    any_case: bool = False
    """Whether it matches in any letter case whatever the auth method says, like an alias from Vault."""


class RemovedPerson(Redacted, frozen=True, kw_only=True):
    """A removal that is in effect."""

    entity: Entity
    """As it was at the removal. It describes the person if their entity is deleted."""
    logins: tuple[RemovedLogin, ...]
    time: datetime
    format: int = FORMAT


def decode(record: bytes) -> RemovedPerson:
    """Decode a stored record. Raises BadRecord."""
    return decode_record(record, RemovedPerson, "the record of a removed person")


async def load(view: StorageView, entity_id: str) -> RemovedPerson | None:
    """Return the removal of an entity, which may have been deleted since. Raises BadRecord."""
    record = await view.get(f"{FOLDER}/{entity_id}") if is_id(entity_id) else None
    return None if record is None else decode(record)


async def add(view: StorageView, person: RemovedPerson) -> None:
    """Reject a person's tokens and logins. An earlier removal of the person keeps its logins and its time."""
    entity_id = person.entity.id
    if (earlier := await load(view, entity_id)) is not None:
        person = replace(person, logins=tuple(dict.fromkeys((*earlier.logins, *person.logins))), time=earlier.time)
    view.put(f"{FOLDER}/{entity_id}", msgspec.msgpack.encode(person))
    for login in person.logins:
        if await view.get(f"removed-mount/{login.mount_accessor}") is None:
            view.put(f"removed-mount/{login.mount_accessor}", b"")
        for path in _list_index_paths(login):
            _put_ids(view, path, {*await _load_ids(view, path), entity_id})
    await _mark_entity(view, entity_id, person.time, is_removed=True)


async def restore(view: StorageView, entity_id: str, now: datetime) -> None:
    """Undo `add`."""
    if (person := await load(view, entity_id)) is not None:
        view.delete(f"{FOLDER}/{entity_id}")
        for login in person.logins:
            for path in _list_index_paths(login):
                _put_ids(view, path, await _load_ids(view, path) - {entity_id})
    await _mark_entity(view, entity_id, now, is_removed=False)


async def check_login(view: StorageView, accessor: str, login: Login, site: Site | None = None) -> None:
    """Raise PermissionDenied if a login is a removed person's, whichever entity it would get."""
    if not await view.parsed(f"removed-mount/{accessor}", _exists):
        return
    account_id, reported = recorded_account_id(login.known), reported_account(login.known)
    if reported is not None and await _is_removed_account(view, accessor, reported.account, site):
        raise PermissionDenied(REMOVED)
    any_case = login.case_insensitive
    for name in (login.alias, *login.other_aliases):
        if await is_rejected(view, accessor, name, account_id, any_case=any_case, site=site, reported=reported):
            raise PermissionDenied(REMOVED)


async def _is_removed_account(view: StorageView, accessor: str, account: ProviderAccount, site: Site | None) -> bool:
    for entity_id in sorted(await _load_ids(view, _account_path(accessor, account))):
        person = await load(view, entity_id)
        for login in person.logins if person else ():
            is_same = login.provider_account is not None and login.provider_account.id == account.id
            if is_same and login.mount_accessor == accessor and await _is_at_site(login, site):
                return True
    return False


async def _is_at_site(login: RemovedLogin, site: Site | None) -> bool:
    return not login.site or site is None or login.site in await site.list_origins()


async def is_rejected(
    view: StorageView,
    accessor: str,
    name: str,
    account_id: str,
    *,
    any_case: bool,
    site: Site | None,
    reported: ReportedAccount | None = None,
) -> bool:
    """Return whether a removal has recorded an account or an external identity."""
    async for person, login in find_by_name(view, accessor, name, any_case=any_case):
        if reported is not None and reported.is_newcomer(login.provider_account, person.time):
            continue
        if await _is_at_site(login, site) and login.account_id in (None, account_id):
            return True
    return False


async def find_by_name(
    view: StorageView, accessor: str, name: str, *, any_case: bool = False
) -> AsyncIterator[tuple[RemovedPerson, RemovedLogin]]:
    """Yield the removed logins with an alias name, whichever account they were of."""
    for entity_id in sorted(await _load_ids(view, _index_path(accessor, name))):
        if (person := await load(view, entity_id)) is None:
            continue
        for login in person.logins:
            is_same = login.name.lower() == name.lower() if any_case or login.any_case else login.name == name
            if is_same and login.mount_accessor == accessor:
                yield person, login


async def _mark_entity(view: StorageView, entity_id: str, now: datetime, *, is_removed: bool) -> None:
    directory = Directory(view)
    entity = await directory.moved(entity_id)
    if entity is not None and entity.removed != is_removed:
        await directory.put_entity(replace(entity, removed=is_removed, updated=max(now, entity.updated)), entity)


async def _load_ids(view: StorageView, path: str) -> set[str]:
    return set((await view.get(path) or b"").decode(errors="replace").split())


def _put_ids(view: StorageView, path: str, entity_ids: set[str]) -> None:
    if entity_ids:
        view.put(path, " ".join(sorted(entity_ids)).encode())
    else:
        view.delete(path)


def _list_index_paths(login: RemovedLogin) -> list[str]:
    by_id = [_account_path(login.mount_accessor, login.provider_account)] if login.provider_account else []
    return [_index_path(login.mount_accessor, login.name), *by_id]


def _account_path(accessor: str, account: ProviderAccount) -> str:
    return f"removed-login/{accessor}/id-{hashlib.sha256(account.id.encode()).hexdigest()}"


def _index_path(accessor: str, name: str) -> str:
    return f"removed-login/{accessor}/{hashlib.sha256(name.lower().encode(errors='surrogatepass')).hexdigest()}"


def _exists(record: bytes | None) -> bool:
    return record is not None

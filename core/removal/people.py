"""Finds the entities that a name, an email address, an alias or an ID may refer to, including deleted ones."""

from collections.abc import AsyncIterator
from dataclasses import dataclass
from functools import partial
from typing import Any

from msgspec.structs import replace

from holdfast.core.identity import deleted_entities, identity_prefix, removed_people
from holdfast.core.identity.directory import Directory
from holdfast.core.identity.names import readable_name
from holdfast.core.identity.provisional import provisional_prefix
from holdfast.core.identity.records import Entity, decode
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import find_mount_table
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.names import paced
from holdfast.core.removal import names, records
from holdfast.core.removal.scanning import Scanner
from holdfast.proto.errors import InvalidArgument
from holdfast.storage.bad_records import BadRecord
from holdfast.storage.inconsistency import TornRead
from holdfast.storage.transaction import Transaction

_decode_entity = partial(decode, kind=Entity)


@dataclass(frozen=True, repr=False)
class Match:
    """An entity, its namespace, and which of its names was asked for."""

    scope: Scope
    entity: Entity
    matched_by: str = "id"
    is_deleted: bool = False
    """Whether `entity` is the last known state of one that a client has deleted."""


@dataclass(frozen=True, repr=False)
class Found:
    """The result of a search."""

    matches: list[Match]
    """The entities that have the name or, if none has, those that had it when they were removed or deleted."""
    removed: list[Match]
    """The removed people who have or had the name. A newcomer's entity does not hide them."""


async def load_person(txn: Transaction, scope: Scope, entity_id: str) -> Match | None:
    """Return the entity with an ID, the one that it was merged into, or what is known of a deleted one."""
    view = txn.view(identity_prefix(scope))
    if (entity := await Directory(view).moved(entity_id)) is not None:
        return Match(scope, entity)
    removed = await removed_people.load(view, entity_id)
    if (last := await deleted_entities.load(view, entity_id) or removed) is None:
        return None
    return Match(scope, replace(last.entity, removed=removed is not None, disabled=False), is_deleted=True)


async def is_removed(txn: Transaction, person: Match) -> bool:
    """Return whether a removal is in effect. Below feature level 9, that is only a disabled entity."""
    if person.entity.removed or not person.entity.disabled:
        return person.entity.removed
    removal = await records.load_removal(txn, records.key_of(person.scope, person.entity.id))
    return removal is not None and not removal.is_recorded


async def find_people(txn: Transaction, top: Scope, person: str) -> Found:
    """Search a namespace and its descendants. Raises InvalidArgument for a blank name.

    An ID matches alone, because anyone may claim another's ID as their name. Other names match whole, in any case.
    Raises BadRecord if a search by name meets an unreadable entity, and TornRead if that was repaired meanwhile.
    """
    wanted = person.strip()
    if not wanted:
        raise InvalidArgument("person is empty: give a name, an email address, an alias or an ID", field="person")
    scopes = list((await stored_namespaces(txn)).subtree(top, first=top))
    async for scope in paced(scopes):
        owner = await Directory(txn.view(identity_prefix(scope))).entity_of_alias_id(wanted)
        if (match := await load_person(txn, scope, wanted if owner is None else owner.id)) is not None:
            return Found([match], [match] if await is_removed(txn, match) else [])
    present = await _find_present(txn, scopes, wanted)
    former = [match for scope in scopes async for match in _find_former(txn, scope, wanted)]
    everyone = {match.entity.id: match for match in (*former, *present)}.values()
    return Found(present or list(everyone), [match for match in everyone if await is_removed(txn, match)])


async def _find_present(txn: Transaction, scopes: list[Scope], wanted: str) -> list[Match]:
    scanner = Scanner(txn)
    matches = []
    for scope in scopes:
        await scanner.count(0)
        async for _, entity in scanner.scan(f"{identity_prefix(scope)}/entity", _decode_entity):
            if matched_by := names.match(entity, wanted):
                matches.append(Match(scope, entity, matched_by))
    if scanner.unreadable:
        record = await txn.get(scanner.last_unreadable)  # so that the report can name it
        if record is None or _is_readable(record):  # repaired since the scan, whose reads are not checked
            raise TornRead
        raise BadRecord("an entity cannot be read, and may have this name too: give the person's entity ID", record)
    return sorted(matches, key=lambda match: (match.scope.path, match.entity.created))


async def _find_former(txn: Transaction, scope: Scope, wanted: str) -> AsyncIterator[Match]:
    """Yield the people who had a name when they were removed, or when their entity was deleted."""
    scanner = Scanner(txn)
    prefix = identity_prefix(scope)
    found: dict[str, str] = {}
    await scanner.count(0)
    async for entity_id, deleted in scanner.scan(f"{prefix}/{deleted_entities.FOLDER}", deleted_entities.decode):
        if matched_by := "id" if wanted in deleted.entity.merged else names.match(deleted.entity, wanted):
            found[entity_id] = matched_by
    async for entity_id, removed in scanner.scan(f"{prefix}/{removed_people.FOLDER}", removed_people.decode):
        has_login = any(login.name.casefold() == wanted.casefold() for login in removed.logins)
        if matched_by := "alias" if has_login else names.match(removed.entity, wanted):
            found[entity_id] = matched_by
    for entity_id, matched_by in found.items():
        if (match := await load_person(txn, scope, entity_id)) is not None:
            yield Match(scope, match.entity, matched_by, match.is_deleted)


async def confirm(txn: Transaction, match: Match, person: str) -> Match:
    """Read the entity of an unchecked search as a precondition. Raises TornRead if it may have lost that name since."""
    current = await load_person(txn, match.scope, match.entity.id)
    if current is None or not (current.entity == match.entity or names.match(current.entity, person)):
        raise TornRead
    return current


async def find_stems(txn: Transaction, person: Match) -> set[str]:
    """Return `names.stems_of` a person, with the names that their entity has lost since their removal."""
    stems = names.stems_of(person.entity)
    if (removed := await removed_people.load(txn.view(identity_prefix(person.scope)), person.entity.id)) is not None:
        stems |= names.stems_of(removed.entity) | {names.stem(login.name) for login in removed.logins}
    return stems - {""}


async def find_similar(txn: Transaction, top: Scope, stems: set[str], own_id: str = "") -> list[Match]:
    """Return the other entities that have access, and a name with one of these stems.

    Each auth method creates its own entity. These are only hints, because people can choose some of their names.
    """
    scanner = Scanner(txn)
    matches = []
    for scope in (await stored_namespaces(txn)).subtree(top, first=top):
        await scanner.count(0)
        async for _, other in scanner.scan(f"{identity_prefix(scope)}/entity", _decode_entity):
            if other.disabled or other.removed or other.id == own_id:
                continue
            if matched_by := names.resemble(other, stems):
                matches.append(Match(scope, other, matched_by))
    return matches


async def describe(txn: Transaction, person: Match) -> dict[str, Any]:
    """Return what tells a person from others. Alias names are left out, because an AppRole's can be a credential.

    `disabled` says whether the entity is rejected, for whichever reason.
    """
    entity = person.entity
    table = await find_mount_table(txn, person.scope)
    accessors = {alias.mount_accessor for alias in entity.aliases}
    mounts = {} if table is None else table.mounts
    return {
        "id": entity.id,
        "name": entity.name,
        "readable_name": readable_name(entity),
        "namespace": person.scope.path,
        "disabled": entity.disabled or entity.removed,
        "removed": await is_removed(txn, person),
        "deleted": person.is_deleted,
        "auth_methods": sorted(path for path, mount in mounts.items() if mount.accessor in accessors),
        "creation_time": rfc3339(entity.created),
    }


async def find_entity_ids(txn: Transaction, scope: Scope, entity_id: str) -> frozenset[str]:
    """Return every ID under which tokens may belong to an entity: merged ones, and those that will be merged.

    The latter are provisional entities, which a secondary created while its primary was unreachable.
    """
    folder = f"{provisional_prefix(scope)}/entity"
    provisional = [one async for _, one in Scanner(txn).scan(folder, _decode_entity)]  # first: they move from here
    if (person := await load_person(txn, scope, entity_id)) is None:
        return frozenset({entity_id})
    entity = person.entity
    aliases = _alias_keys(entity)
    return frozenset({entity.id, *entity.merged, *(one.id for one in provisional if aliases & _alias_keys(one))})


def _is_readable(record: bytes) -> bool:
    try:
        _decode_entity(record)
    except BadRecord:
        return False
    return True


def _alias_keys(entity: Entity) -> set[tuple[str, str, str]]:
    return {(alias.mount_accessor, alias.name, alias.site or "") for alias in entity.aliases}

"""Finds the entities that a name, an email address, an alias or an ID may refer to."""

from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from typing import Any

from holdfast.core.identity import identity_prefix
from holdfast.core.identity.directory import Directory
from holdfast.core.identity.names import readable_name
from holdfast.core.identity.provisional import provisional_prefix
from holdfast.core.identity.records import Entity, decode
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import find_mount_table
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.names import paced
from holdfast.core.removal.scanning import Scanner
from holdfast.proto.errors import InvalidArgument
from holdfast.storage.bad_records import BadRecord
from holdfast.storage.inconsistency import TornRead
from holdfast.storage.transaction import Transaction

_METADATA_KEYS = ("email", "mail", "upn", "preferred_username", "username", "name")

_decode_entity = partial(decode, kind=Entity)


@dataclass(frozen=True, repr=False)
class Match:
    """An entity, its namespace, and which of its names was asked for."""

    scope: Scope
    entity: Entity
    matched_by: str


async def find_people(txn: Transaction, top: Scope, person: str) -> list[Match]:
    """Return the matching entities of a namespace and its descendants. Raises InvalidArgument for a blank name.

    An ID matches alone, because anyone may claim another's ID as their name. Other names match whole, in any case.
    Raises BadRecord if a search by name meets an unreadable entity, and TornRead if that was repaired meanwhile.
    """
    wanted = person.strip()
    if not wanted:
        raise InvalidArgument("person is empty: give a name, an email address, an alias or an ID", field="person")
    scopes = list((await stored_namespaces(txn)).subtree(top, first=top))
    async for scope in paced(scopes):
        directory = Directory(txn.view(identity_prefix(scope)))
        if (entity := await directory.moved(wanted) or await directory.entity_of_alias_id(wanted)) is not None:
            return [Match(scope, entity, "id")]
    scanner = Scanner(txn)
    matches = []
    for scope in scopes:
        await scanner.count(0)
        async for _, entity in scanner.scan(f"{identity_prefix(scope)}/entity", _decode_entity):
            if matched_by := _match(entity, wanted.casefold()):
                matches.append(Match(scope, entity, matched_by))
    if scanner.unreadable:
        record = await txn.get(scanner.last_unreadable)  # so that the report can name it
        if record is None or _is_readable(record):  # repaired since the scan, whose reads are not checked
            raise TornRead
        raise BadRecord("an entity cannot be read, and may have this name too: give the person's entity ID", record)
    return sorted(matches, key=lambda match: (match.scope.path, match.entity.created))


async def confirm(txn: Transaction, match: Match, person: str) -> Entity:
    """Read the entity of an unchecked search as a precondition. Raises TornRead if it may have lost that name since."""
    entity = await Directory(txn.view(identity_prefix(match.scope))).moved(match.entity.id)
    if entity is None or not (entity == match.entity or _match(entity, person.strip().casefold())):
        raise TornRead
    return entity


async def find_similar(txn: Transaction, top: Scope, entity: Entity) -> list[Match]:
    """Return the other enabled entities that share a name with one, if the domains of email addresses are ignored.

    Each auth method creates its own entity. These are only hints, because people can choose some of their names.
    """
    wanted = {_without_domain(name) for _, name in _names(entity)} - {""}
    scanner = Scanner(txn)
    matches = []
    for scope in (await stored_namespaces(txn)).subtree(top, first=top):
        await scanner.count(0)
        async for _, other in scanner.scan(f"{identity_prefix(scope)}/entity", _decode_entity):
            if other.disabled or other.id == entity.id:
                continue
            if matched_by := next((kind for kind, name in _names(other) if _without_domain(name) in wanted), ""):
                matches.append(Match(scope, other, matched_by))
    return matches


async def describe(txn: Transaction, scope: Scope, entity: Entity) -> dict[str, Any]:
    """Return what tells a person from others. Alias names are left out, because an AppRole's can be a credential."""
    table = await find_mount_table(txn, scope)
    accessors = {alias.mount_accessor for alias in entity.aliases}
    mounts = {} if table is None else table.mounts
    return {
        "id": entity.id,
        "name": entity.name,
        "readable_name": readable_name(entity),
        "namespace": scope.path,
        "disabled": entity.disabled,
        "auth_methods": sorted(path for path, mount in mounts.items() if mount.accessor in accessors),
        "creation_time": rfc3339(entity.created),
    }


async def find_entity_ids(txn: Transaction, scope: Scope, entity_id: str) -> frozenset[str]:
    """Return every ID under which tokens may belong to an entity: merged ones, and those that will be merged.

    The latter are provisional entities, which a secondary created while its primary was unreachable.
    """
    folder = f"{provisional_prefix(scope)}/entity"
    provisional = [one async for _, one in Scanner(txn).scan(folder, _decode_entity)]  # first: they move from here
    entity = await Directory(txn.view(identity_prefix(scope))).moved(entity_id)
    if entity is None:
        return frozenset({entity_id})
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


def _match(entity: Entity, wanted: str) -> str:
    return next((kind for kind, name in _names(entity) if name.casefold() == wanted), "")


def _without_domain(name: str) -> str:
    return name.partition("@")[0].strip().casefold()


def _names(entity: Entity) -> Iterator[tuple[str, str]]:
    yield "name", entity.name
    yield from (("alias", alias.name) for alias in entity.aliases)
    yield from (("claim", alias.claimed_name) for alias in entity.aliases if alias.claimed_name)
    yield from (("name", name) for name in entity.merged_names or ())
    of_aliases = (metadata for alias in entity.aliases for metadata in (alias.metadata, alias.custom_metadata))
    for metadata in filter(None, (entity.metadata, *of_aliases)):
        yield from (("metadata", metadata[key]) for key in _METADATA_KEYS if key in metadata)

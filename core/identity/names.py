"""The readable name of an entity, which reports show beside its ID, and the entity that a typed name means.

A name may come from a claim that its owner chose, and two entities may have the same one. No access may depend on it.
"""

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

from holdfast.core.identity.context import identity_prefix
from holdfast.core.identity.provisional import find_entity
from holdfast.core.identity.records import Alias, Entity, decode
from holdfast.core.mounts.scope import Scope
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin.names import paced
from holdfast.proto.errors import InvalidArgument
from holdfast.storage.transaction import Transaction

NAME_CHARS_MAX = 128

_METADATA_KEYS = ("email", "preferred_username", "username", "name", "role_name", "service_account_name")
"""The keys of an alias's metadata that name its owner, best first."""

_APPROLE_ACCESSOR = "auth_approle_"

_CANDIDATES_IN_ERROR = 10


@dataclass(frozen=True, repr=False)
class Person:
    """An entity and its namespace."""

    scope: Scope
    entity: Entity

    @property
    def ids(self) -> tuple[str, ...]:
        """The IDs that their tokens and audit entries may have: the entity's, and those that were merged into it."""
        return (self.entity.id, *self.entity.merged)


def is_displayable(name: str) -> bool:
    """Return whether a name fits in one cell, and has no character that hides or reorders the text around it."""
    return 0 < len(name) <= NAME_CHARS_MAX and name.isprintable() and name == name.strip()


def readable_name(entity: Entity) -> str:
    """Return the name that an operator gave the entity, or else the best name of its aliases, or "" if it has none."""
    return next(filter(is_displayable, _list_names(entity)), "")


async def find_names(txn: Transaction, reader: Scope, scope: Scope, entity_ids: Iterable[str]) -> dict[str, str]:
    """Return the readable names of those entities that still exist and have one, by ID.

    reader: the namespace of the caller's token. The names of its ancestors' entities are not revealed.
    scope: the namespace in which the entities acted. Each belongs to it or to one of its ancestors.
    """
    entities = await find_entities(txn, reader, scope, entity_ids)
    return {entity_id: name for entity_id, entity in entities.items() if (name := readable_name(entity))}


async def find_entities(txn: Transaction, reader: Scope, scope: Scope, entity_ids: Iterable[str]) -> dict[str, Entity]:
    """Return those entities that still exist, by the given ID. The parameters are those of `find_names`."""
    wanted = sorted(set(entity_ids) - {""})
    return await txn.unchecked(_find_entities(txn, reader, scope, wanted)) if wanted else {}


async def add_names(
    txn: Transaction, reader: Scope, scope: Scope, rows: Iterable[dict[str, Any]], *, id_field: str = "entity_id"
) -> None:
    """Add `readable_name` to each row of a report that has an entity's ID, and `removed` if that person was removed.

    scope: where the entities acted, for the rows that have no `namespace`.
    """
    namespaces = await stored_namespaces(txn)
    by_namespace = defaultdict[str, list[dict[str, Any]]](list)
    for row in rows:
        if id_field in row:
            by_namespace[row.get("namespace", scope.path)].append(row)
    for path, named in by_namespace.items():
        entities = await find_entities(txn, reader, namespaces.scope(path) or scope, (row[id_field] for row in named))
        for row in named:
            entity = entities.get(row[id_field])
            row["readable_name"] = "" if entity is None else readable_name(entity)
            if entity is not None and entity.removed:
                row["removed"] = True


async def find_person(txn: Transaction, reader: Scope, scope: Scope, typed: str) -> Person:
    """Return the one person whom a question in `scope` means. Raises InvalidArgument if there are none, or several.

    typed: an entity's ID, its name, its readable name or an alias's name, in any case, or a displayed label such as
    "carol@example.com (entity_9c2f21948d39)". An ID matches alone, because anyone may claim another's ID as a name.
    reader: the namespace of the caller's token. Its ancestors are not searched.
    """
    people = await txn.unchecked(_find_people(txn, reader, scope, typed.strip()))
    if not people:
        raise InvalidArgument(
            "nobody has this name, email address or entity ID: check the spelling and the namespace. Someone who never"
            " logged in has no entity",
            field="person",
        )
    if len(people) > 1:
        candidates = "; ".join(map(_describe, people[:_CANDIDATES_IN_ERROR]))
        raise InvalidArgument(
            f"{len(people)} people have this name. Which one do you mean? Give their ID: {candidates}", field="person"
        )
    return people[0]


async def _find_entities(txn: Transaction, reader: Scope, scope: Scope, entity_ids: Iterable[str]) -> dict[str, Entity]:
    homes = [home for home in reversed((await stored_namespaces(txn)).from_root(scope)) if reader.contains(home)]
    entities = {}
    async for entity_id in paced(entity_ids):
        for home in homes:
            if (entity := await find_entity(txn, home, entity_id)) is not None:
                entities[entity_id] = entity
                break
    return entities


async def _find_people(txn: Transaction, reader: Scope, scope: Scope, typed: str) -> list[Person]:
    """Search the namespaces whose entities can act in `scope` or below it."""
    namespaces = await stored_namespaces(txn)
    homes = [*filter(reader.contains, namespaces.from_root(scope)[:-1]), *namespaces.subtree(scope, first=scope)]
    async for home in paced(homes):
        if (entity := await find_entity(txn, home, typed)) is not None:
            return [Person(home, entity)]
    people = []
    async for home in paced(homes):
        async for page in txn.scan_records(f"{identity_prefix(home)}/entity"):
            async for _, record in paced(page):
                if _is_called(entity := decode(record, Entity), typed.casefold()):
                    people.append(Person(home, entity))
    return sorted(people, key=lambda person: (person.scope.path, person.entity.created))


def _is_called(entity: Entity, folded: str) -> bool:
    """Return whether a name in lower case is one of an entity's, or a label of the UI or the command for it."""
    name = readable_name(entity)
    labels = (f"{name} ({entity.name})", f"{entity.name} ({name})")
    spellings = (name, entity.name, *labels, *_alias_names(entity), *(alias.claimed_name for alias in entity.aliases))
    return any(spelling and spelling.casefold() == folded for spelling in spellings)


def _describe(person: Person) -> str:
    """Return an entity's ID, with what tells it from others of the same name."""
    entity = person.entity
    methods = sorted({alias.mount_accessor.removeprefix("auth_").rpartition("_")[0] for alias in entity.aliases})
    facts = (readable_name(entity), *methods, person.scope.path, "removed" if entity.removed else "")
    return f"{entity.id} ({', '.join(filter(None, facts))})"


def _list_names(entity: Entity) -> list[str]:
    """Return the candidates for the readable name, best first."""
    aliases = sorted(entity.aliases, key=lambda alias: alias.created)
    reported = (name for alias in aliases for name in _reported_names(alias))
    return ["" if _has_generated_name(entity) else entity.name, *reported, *_alias_names(entity)]


def _alias_names(entity: Entity) -> list[str]:
    """Return the aliases' names, oldest first. An AppRole's is left out: its role ID can be a whole credential."""
    aliases = sorted(entity.aliases, key=lambda alias: alias.created)
    return [alias.name for alias in aliases if not alias.mount_accessor.startswith(_APPROLE_ACCESSOR)]


def _has_generated_name(entity: Entity) -> bool:
    """Return whether Holdfast or Vault named the entity: "entity_" and its ID, or 8 or 12 hexadecimal digits."""
    prefix, _, rest = entity.name.partition("_")
    digits = rest.partition(".")[0].replace("-", "")
    is_hexadecimal = set(digits) <= set("0123456789abcdef")
    return prefix == "entity" and len(digits) in (8, 12, 32) and is_hexadecimal


def _reported_names(alias: Alias) -> list[str]:
    return [alias.claimed_name or "", *(alias.metadata.get(key, "") for key in _METADATA_KEYS)]

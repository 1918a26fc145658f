"""The readable name of an entity, which reports show beside its ID, and the entity that a typed name means.

A name may come from a claim that its owner chose, and two entities may have the same one. No access may depend on it.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from holdfast.core.identity.context import identity_prefix
from holdfast.core.identity.provisional import find_entity
from holdfast.core.identity.records import Alias, Entity, decode
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import find_mount_table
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

    @property
    def label(self) -> str:
        """How a message names them. It has the ID too, because a readable name is not proof."""
        return f"{readable_name(self.entity) or 'the entity'} ({self.entity.id})"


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


async def find_people(txn: Transaction, reader: Scope, scope: Scope, typed: str) -> list[Person]:
    """Return everyone whom a name may mean in a question in `scope`.

    typed: an entity's ID or name, its readable name, an alias's name or a login's display name, in any case, or a label
    such as "carol@example.com (entity_9c2f21948d39)". An ID matches alone, because anyone may claim it as their name.
    reader: the namespace of the caller's token. Its ancestors are not searched.
    """
    return await txn.unchecked(_find_people(txn, reader, scope, typed.strip()))


async def find_person(txn: Transaction, reader: Scope, scope: Scope, typed: str) -> Person:
    """Return the only result of `find_people`. Raises InvalidArgument if there are none, or several."""
    return only_person(await find_people(txn, reader, scope, typed))


def only_person(people: Sequence[Person]) -> Person:
    """Return the only one. Raises InvalidArgument if there are none, or asks which of several is meant."""
    if not people:
        raise InvalidArgument(
            "no entity has this name, email address or ID: check the spelling and the namespace. A person gets an"
            " entity at their first login, and some tokens have none",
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
    by_score = defaultdict[int, list[Person]](list)
    async for home in paced(homes):
        prefixes = await _display_prefixes(txn, home)
        async for page in txn.scan_records(f"{identity_prefix(home)}/entity"):
            async for _, record in paced(page):
                if score := _score(entity := decode(record, Entity), typed.casefold(), prefixes):
                    by_score[score].append(Person(home, entity))
    return sorted(by_score[max(by_score, default=0)], key=lambda person: (person.scope.path, person.entity.created))


async def _display_prefixes(txn: Transaction, scope: Scope) -> dict[str, str]:
    """Return how the display names of each auth method's tokens begin, such as "userpass-", by its accessor."""
    table = await find_mount_table(txn, scope)
    mounts = {} if table is None else table.mounts
    return {mount.accessor: path.removeprefix("auth/").replace("/", "-") for path, mount in mounts.items()}


def _score(entity: Entity, folded: str, prefixes: Mapping[str, str]) -> int:
    """Return 2 if a text is an entity's name, and otherwise how many parts of the label "NAME (NAME)" are its names."""
    names = [readable_name(entity), entity.name]
    for alias in _named_aliases(entity):
        names += (alias.name, alias.claimed_name or "", prefixes.get(alias.mount_accessor, "") + alias.name)
    spellings = {name.casefold() for name in names if name}
    if folded in spellings:
        return 2
    first, bracket, second = folded.removesuffix(")").rpartition(" (")
    return (first in spellings) + (second in spellings) if bracket else 0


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
    own = "" if _has_generated_name(entity) else entity.name
    return [own, *reported, *(alias.name for alias in _named_aliases(entity))]


def _named_aliases(entity: Entity) -> list[Alias]:
    """Return the aliases, oldest first, except an AppRole's: its name is the role ID, which can be a credential."""
    aliases = sorted(entity.aliases, key=lambda alias: alias.created)
    return [alias for alias in aliases if not alias.mount_accessor.startswith(_APPROLE_ACCESSOR)]


def _has_generated_name(entity: Entity) -> bool:
    """Return whether Holdfast or Vault named the entity: "entity_" and its ID, or 8 or 12 hexadecimal digits."""
    prefix, _, rest = entity.name.partition("_")
    digits = rest.partition(".")[0].replace("-", "")
    is_hexadecimal = set(digits) <= set("0123456789abcdef")
    return prefix == "entity" and len(digits) in (8, 12, 32) and is_hexadecimal


def _reported_names(alias: Alias) -> list[str]:
    return [alias.claimed_name or "", *(alias.metadata.get(key, "") for key in _METADATA_KEYS)]

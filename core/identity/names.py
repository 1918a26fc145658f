"""The readable name of an entity, which reports show beside its ID.

A name may come from a claim that its owner chose, and two entities may have the same one. Nothing may decide by it.
"""

from collections import defaultdict
from collections.abc import Iterable
from typing import Any

from holdfast.core.identity.provisional import find_entity
from holdfast.core.identity.records import Alias, Entity
from holdfast.core.mounts.scope import Scope
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin.names import paced
from holdfast.storage.transaction import Transaction

NAME_CHARS_MAX = 128

_METADATA_KEYS = ("email", "preferred_username", "username", "name", "role_name", "service_account_name")
"""The keys of an alias's metadata that name its owner, best first."""

_APPROLE_ACCESSOR = "auth_approle_"


def is_displayable(name: str) -> bool:
    """Return whether a name fits in one cell, and has no character that hides or reorders the text around it."""
    return 0 < len(name) <= NAME_CHARS_MAX and name.isprintable() and name == name.strip()


def readable_name(entity: Entity) -> str:
    """Return the name that an operator gave the entity, or else the best name of its aliases, or "" if it has none."""
    aliases = sorted(entity.aliases, key=lambda alias: alias.created)
    candidates = (
        "" if _has_generated_name(entity) else entity.name,
        *(name for alias in aliases for name in _reported_names(alias)),
        # An AppRole's alias is its role ID, which can be a whole credential.
        *(alias.name for alias in aliases if not alias.mount_accessor.startswith(_APPROLE_ACCESSOR)),
    )
    return next(filter(is_displayable, candidates), "")


async def find_names(txn: Transaction, reader: Scope, scope: Scope, entity_ids: Iterable[str]) -> dict[str, str]:
    """Return the readable names of those entities that still exist and have one, by ID.

    reader: the namespace of the caller's token. The names of its ancestors' entities are not revealed.
    scope: the namespace in which the entities acted. Each belongs to it or to one of its ancestors.
    """
    wanted = sorted(set(entity_ids) - {""})
    if not wanted:
        return {}
    return await txn.unchecked(_find_names(txn, reader, scope, wanted))


async def add_names(
    txn: Transaction, reader: Scope, scope: Scope, rows: Iterable[dict[str, Any]], *, id_field: str = "entity_id"
) -> None:
    """Add `readable_name` to each row of a report that has an entity's ID.

    scope: where the entities acted, for the rows that have no `namespace`.
    """
    namespaces = await stored_namespaces(txn)
    by_namespace = defaultdict[str, list[dict[str, Any]]](list)
    for row in rows:
        if id_field in row:
            by_namespace[row.get("namespace", scope.path)].append(row)
    for path, named in by_namespace.items():
        names = await find_names(txn, reader, namespaces.scope(path) or scope, (row[id_field] for row in named))
        for row in named:
            row["readable_name"] = names.get(row[id_field], "")


async def _find_names(txn: Transaction, reader: Scope, scope: Scope, entity_ids: Iterable[str]) -> dict[str, str]:
    homes = [home for home in reversed((await stored_namespaces(txn)).from_root(scope)) if reader.contains(home)]
    names = {}
    async for entity_id in paced(entity_ids):
        for home in homes:
            if (entity := await find_entity(txn, home, entity_id)) is not None:
                names[entity_id] = readable_name(entity)
                break
    return {entity_id: name for entity_id, name in names.items() if name}


def _has_generated_name(entity: Entity) -> bool:
    """Return whether Holdfast or Vault named the entity: "entity_" and its ID, or 8 or 12 hexadecimal digits."""
    prefix, _, rest = entity.name.partition("_")
    digits = rest.partition(".")[0].replace("-", "")
    is_hexadecimal = set(digits) <= set("0123456789abcdef")
    return prefix == "entity" and len(digits) in (8, 12, 32) and is_hexadecimal


def _reported_names(alias: Alias) -> list[str]:
    return [alias.claimed_name or "", *(alias.metadata.get(key, "") for key in _METADATA_KEYS)]

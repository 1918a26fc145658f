"""Finds in the audit log who read a range of secrets. `review.py` joins that with who can."""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from holdfast.core.audit_search.messages import Readings, SecretReads
from holdfast.core.identity.names import find_entities, readable_name
from holdfast.core.identity.records import Entity
from holdfast.core.mounts.scope import Scope
from holdfast.core.plugin.names import paced
from holdfast.storage.transaction import Transaction


@dataclass(frozen=True, repr=False)
class Reader:
    """A caller, as far as the audit log tells callers apart. Tokens with equal fields are one reader."""

    id: str
    """That of the caller's own grant: `entity_grant_id` or `token_grant_id`."""
    entity_id: str
    display_name: str
    policies: frozenset[str]
    name: str
    is_removed: bool
    accounts: frozenset[str] | None
    """The users and AppRoles as which the entity logs in, in lower case. None if it is deleted or hidden."""

    def may_be_account(self, name: str) -> bool:
        """Return whether the caller may have logged in as a user or an AppRole."""
        folded = name.casefold()
        return self.accounts is None or folded in self.accounts or self.display_name.casefold().endswith(f"-{folded}")


@dataclass(frozen=True, repr=False)
class Reading:
    """One reader's reads of one secret."""

    reader: Reader
    count: int
    last: str


def entity_grant_id(entity_id: str) -> str:
    """Return the ID under which a review has an entity and all of its tokens."""
    return f"entity:{entity_id}"


def token_grant_id(display_name: str, policies: Sequence[str]) -> str:
    """Return the ID under which a review has the tokens without an entity that share a name and policies."""
    return f"token:{display_name}:{','.join(sorted(policies))}"


async def list_readings(
    txn: Transaction, caller: Scope, scope: Scope, wanted: SecretReads, nodes: Sequence[Readings]
) -> dict[str, list[Reading]]:
    """Return the readings of the wanted secrets, by name. caller, scope: as for `find_names`."""
    found = [(name, node) for node in nodes async for name in paced(node.secrets) if wanted.selects(name)]
    keys = {node.readers[position] async for name, node in paced(found) for position, _, _ in node.secrets[name]}
    entities = await find_entities(txn, caller, scope, (key[0] for key in keys))
    readers = {key: _to_reader(key[0], entities.get(key[0]), key[1], key[2]) async for key in paced(keys)}
    readings = defaultdict[str, list[Reading]](list)
    async for name, node in paced(found):
        readings[name] += (Reading(readers[node.readers[at]], count, last) for at, count, last in node.secrets[name])
    return dict(readings)


def describe_readings(readings: Sequence[Reading]) -> list[dict[str, Any]]:
    """Return who read a secret, the latest first."""
    rows: dict[str, dict[str, Any]] = {}
    for reading in sorted(readings, key=lambda reading: reading.last, reverse=True):
        reader = reading.reader
        row = {"name": reader.name, "entity_id": reader.entity_id, "count": 0, "last": reading.last}
        rows.setdefault(reader.id, row | ({"removed": True} if reader.is_removed else {}))["count"] += reading.count
    return list(rows.values())


def _to_reader(entity_id: str, entity: Entity | None, display_name: str, policies: Sequence[str]) -> Reader:
    accounts: frozenset[str] | None = None if entity_id else frozenset()
    if entity is not None:
        entity_id = entity.id  # it may have been merged since
        names = (name for alias in entity.aliases for name in (alias.name, alias.metadata.get("role_name", "")))
        accounts = frozenset(map(str.casefold, names))
    return Reader(
        id=entity_grant_id(entity_id) if entity_id else token_grant_id(display_name, policies),
        entity_id=entity_id,
        display_name=display_name,
        policies=frozenset(policies),
        name=(entity and readable_name(entity)) or display_name,
        is_removed=entity is not None and bool(entity.removed),
        accounts=accounts,
    )

"""What a removal leaves until an operator decides: similar entities and accounts, and what the person created."""

from collections.abc import Collection, Iterable
from datetime import datetime
from typing import Any

from holdfast.core.identity.names import readable_name
from holdfast.core.mounts.scope import Scope
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.removal import accounts, people
from holdfast.core.removal.holdings import Holdings, kind_of
from holdfast.core.removal.records import BATCH_TOKENS, Remainder
from holdfast.storage.transaction import Transaction

LISTED_MAX = 100
"""The maximum number of a cluster's creations, and of similar entities and accounts. Repeating shows the next ones."""


async def find_similar(
    txn: Transaction, top: Scope, stems: set[str], own_id: str = "", kept: Collection[str] = ()
) -> list[Remainder]:
    """Return the entities and accounts with a similar name in a namespace and its descendants, unless they are kept."""
    found = [
        Remainder(
            kind="entity",
            id=match.entity.id,
            path=f"{match.scope.path}identity/entity/id/{match.entity.id}",
            name=readable_name(match.entity),
        )
        for match in await people.find_similar(txn, top, stems, own_id)
    ]
    found += [Remainder(kind="account", id=path, path=path) for path in await accounts.find_similar(txn, top, stems)]
    return [one for one in found if one.id not in kept and one.path not in kept][:LISTED_MAX]


def list_created(found: Holdings) -> list[Remainder]:
    """Return the creations that a scan found in effect."""
    created = []
    for token in found.created_tokens:
        if token.is_valid:
            entry = token.entry
            path = token.scope.path + entry.path
            created.append(Remainder(kind=kind_of(entry).value, id=entry.accessor, path=path, expires=entry.expires))
    for one in found.created_in_mounts:
        creation = one.creation
        path = one.mount_path + creation.path
        created.append(
            Remainder(kind=creation.kind.value, id=creation.accessor or path, path=path, expires=creation.expires)
        )
    if found.batch_tokens_expire is not None:
        created.insert(0, Remainder(kind="orphan_batch_tokens", id=BATCH_TOKENS, expires=found.batch_tokens_expire))
    return created[:LISTED_MAX]


def describe(remainders: Iterable[Remainder], now: datetime, cluster: str = "") -> list[dict[str, Any]]:
    """Return the rows of those that have not expired. cluster: empty for this one."""
    return [
        {
            "kind": one.kind,
            "id": one.id,
            "path": one.path,
            "name": one.name,
            "expire_time": None if one.expires is None else rfc3339(one.expires),
            "cluster": cluster,
        }
        for one in remainders
        if one.expires is None or one.expires > now
    ]

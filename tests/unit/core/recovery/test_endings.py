"""The write that ends a credential says whether it expired or was revoked, and stores nothing for that."""

import pytest
from support.node.core_node import CoreNode
from support.node.leases import issue_lease, lease_node

from holdfast.core.plugin.internal.endings import FOLDER, Ending, find_ending
from holdfast.core.recovery.unsent.retained import Entry, _path


def list_endings(node: CoreNode) -> list[Ending | None]:
    """Return the kinds in the node's deletions, which a primary journals."""
    journal = {
        _path(node.barrier, key): Entry(key, revision, None, node.barrier)
        for revision, batch in enumerate(node.consensus.proposed, 1)
        for key in batch.deletes
    }
    notes = [path.partition(f"/{FOLDER}/") for path in journal if FOLDER in path]
    assert not any(journal["".join(note)].key in node.consensus.records for note in notes)
    return [find_ending(journal, prefix, rest.partition("/")[2]) for prefix, _, rest in notes]


async def create_family(node: CoreNode) -> str:
    """Return a token that expires before its child, its grandchild and the grandchild's lease."""
    parent = await node.token_by("auth/token/create", {"ttl": "30s"})
    child = await node.token_by("auth/token/create", {"ttl": "1h"}, token=parent)
    await issue_lease(node, await node.token_by("auth/token/create", {"ttl": "1h"}, token=child))
    return parent


async def test_descendants_of_an_expired_token_expire() -> None:
    node = await lease_node()
    await create_family(node)
    node.jobs.advance(31)
    await node.ask("update", "auth/token/tidy")
    await node.jobs.expire_leases()
    assert list_endings(node) == [Ending.EXPIRY] * 4


@pytest.mark.parametrize(
    ("route", "endings"), [("revoke", [Ending.REVOCATION] * 4), ("revoke-orphan", [Ending.ORPHANING])]
)
async def test_revoked_token(route: str, endings: list[Ending]) -> None:
    node = await lease_node()
    await node.ask("update", f"auth/token/{route}", {"token": await create_family(node)})
    await node.ask("update", "auth/token/tidy")
    await node.jobs.expire_leases()
    assert list_endings(node) == endings


@pytest.mark.parametrize("sync", [True, False])
async def test_leases(*, sync: bool) -> None:
    node = await lease_node()
    await issue_lease(node)
    await node.ask("update", "sys/leases/revoke", {"lease_id": (await issue_lease(node)).lease_id, "sync": sync})
    await node.jobs.expire_leases()
    node.jobs.advance(120)
    await node.jobs.expire_leases()
    assert list_endings(node) == [Ending.REVOCATION, Ending.EXPIRY]


async def test_secret_ids() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/auth/approle", {"type": "approle"})
    await node.ask("update", "auth/approle/role/web", {"secret_id_ttl": "1m"})
    await node.ask("update", "auth/approle/role/web/secret-id")
    secret_id = (await node.ask("update", "auth/approle/role/web/secret-id"))["secret_id"]
    await node.ask("update", "auth/approle/role/web/secret-id/destroy", {"secret_id": secret_id})
    node.time += 61
    await node.ask("update", "auth/approle/tidy/secret-id")
    assert list_endings(node) == [Ending.REVOCATION, Ending.EXPIRY]


async def test_access_keys_for_all_regions() -> None:
    node = await CoreNode().bootstrap()
    key = {"policies": ["default"], "ttl": "1m", "all_regions": True, "no_parent": True}
    await node.ask("update", "auth/token/access-key", key)
    node.time += 61
    accessor = (await node.ask("update", "auth/token/access-key", key))["accessor"]
    await node.ask("update", "auth/token/revoke-accessor", {"accessor": accessor})
    assert list_endings(node) == [Ending.EXPIRY, Ending.REVOCATION]

"""A deactivated cluster revokes the leases that it issued, on request, and no others."""

import json
from types import SimpleNamespace
from typing import Any

import pytest
from support.node.core_node import CoreNode
from support.node.engines import engine_node
from support.node.leases import issue_lease, live_credentials
from unit.core.imports.test_core_imports import DIGEST, EVERYTHING, ExternalLeaseEngine, empty

from holdfast.core.leases import after_rollback
from holdfast.core.mounts.table import BINARY_TYPE
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, PermissionDenied

PATH = "sys/leases/after-rollback"


async def deactivated_node() -> tuple[CoreNode, list[str], list[str]]:
    """Return a node, its imported leases, and its own. One imported lease has a time from a clock that is ahead."""
    node = await empty(engine_node(ExternalLeaseEngine()))
    await node.ask("update", "sys/import/begin", DIGEST)
    await node.ask("update", "sys/mounts/lease", {"type": "leasing"})
    await node.ask("update", "lease/config/r", {"ttl": "60s", "max_ttl": "1h"})
    early = (await issue_lease(node)).lease_id
    node.jobs.advance(2)
    await node.ask("update", "sys/import/finish", DIGEST)
    ahead = (await issue_lease(node)).lease_id
    await node.ask("update", "sys/import/manifest", {"objects": {f"sys/leases/lookup/{ahead}": ""}})
    await node.ask("update", "sys/import/activate")
    issued = [(await issue_lease(node)).lease_id for _ in range(3)]
    await node.ask("update", "sys/import/deactivate")
    return node, [early, ahead], issued


async def test_pages_list_only_the_leases_that_the_cluster_issued(monkeypatch: pytest.MonkeyPatch) -> None:
    node, _, issued = await deactivated_node()
    monkeypatch.setattr(after_rollback, "_PAGE", 2)
    pages = [await node.ask("read", PATH)]
    while pages[-1]["after"]:
        pages.append(await node.ask("read", PATH, {"after": pages[-1]["after"]}))
    assert sorted(lease["lease_id"] for page in pages for lease in page["leases"]) == sorted(issued)


async def test_imported_leases_are_not_revoked() -> None:
    node, imported, issued = await deactivated_node()
    for lease_id in imported:
        with pytest.raises(InvalidArgument, match="was imported"):
            await node.ask("update", PATH, {"lease_ids": [*issued, lease_id]})
    assert len(await live_credentials(node)) == 5


async def test_revocation_is_repeatable_and_resumes_nothing_else() -> None:
    node, _, issued = await deactivated_node()
    for _ in range(2):
        await node.ask("update", PATH, {"lease_ids": issued[:2]})
    with pytest.raises(FailedPrecondition, match="deactivated"):
        await node.ask("update", "sys/leases/revoke", {"lease_id": issued[2], "sync": True})
    node.jobs.advance(3600)
    await node.jobs.expire_leases()
    assert len(await live_credentials(node)) == 3
    await node.ask("update", PATH, {"lease_ids": issued[2:]})  # it has expired by now
    assert len(await live_credentials(node)) == 2


async def test_revocation_needs_a_root_token_and_a_deactivated_cluster() -> None:
    node, _, issued = await deactivated_node()
    await node.ask("update", "sys/policies/acl/all", {"policy": EVERYTHING})
    token = await node.token_by("auth/token/create", {"policies": ["all"]})
    with pytest.raises(PermissionDenied, match="root token"):
        await node.ask("update", PATH, {"lease_ids": issued}, token=token)
    await node.ask("update", "sys/import/activate")
    with pytest.raises(FailedPrecondition, match="not deactivated"):
        await node.ask("update", PATH, {"lease_ids": issued})


@pytest.mark.parametrize(("data", "name"), [({"token": "secret", "accessor": "a1"}, "a1"), ({"id": "secret"}, "")])
def test_a_plugin_credential_is_named_without_its_secret(data: dict[str, str], name: str) -> None:
    private = json.dumps({"data_json": json.dumps(data), "internal_json": ""}).encode()
    entry: Any = SimpleNamespace(private=private, mount_type=BINARY_TYPE)
    assert after_rollback.name_credential(entry) == name

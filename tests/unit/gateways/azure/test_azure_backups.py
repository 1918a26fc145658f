"""A backup belongs to its mount, in every snapshot that has the mount."""

import secrets
from typing import Any

import pytest
from support.azure_in_process import Azure, new_vault
from support.core_node import CoreNode

from holdfast.proto.errors import InvalidArgument

CERTIFICATE = {"issuer": {"name": "Self"}, "x509_props": {"subject": "CN=web", "validity_months": 1}}


@pytest.mark.parametrize(
    ("kind", "method", "path", "body"),
    [
        ("secrets", "PUT", "late", {"value": "text"}),
        ("keys", "POST", "late/create", {"kty": "EC"}),
        ("certificates", "POST", "late/create", {"policy": CERTIFICATE}),
    ],
)
async def test_backup_is_restored_into_a_state_from_before_the_first_backup(
    kind: str, method: str, path: str, body: Any
) -> None:
    earlier = await new_vault()
    later = Azure(
        CoreNode(keyring=earlier.node.barrier.keyring.rotated(secrets.token_bytes), engines=earlier.node.engines)
    )
    later.node.consensus.records.update(earlier.node.consensus.records)
    later.node.consensus.applied_index = earlier.node.consensus.applied_index
    later.node.token = earlier.node.token
    await later.ok(method, f"/{kind}/{path}", body)
    backup = await later.ok("POST", f"/{kind}/late/backup")

    await earlier.ok("POST", f"/{kind}/restore", backup)
    assert await earlier.ok("GET", f"/{kind}/late") == await later.ok("GET", f"/{kind}/late")


async def test_new_mount_at_the_same_path_rejects_a_backup() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "secret/data/db", {"data": {}})
    backup = (await node.ask("read", "secret/backup/db"))["backup"]
    await node.ask("delete", "sys/mounts/secret")
    await node.ask("update", "sys/mounts/secret", {"type": "kv", "options": {"version": "2"}})
    with pytest.raises(InvalidArgument, match="created by this mount"):
        await node.ask("update", "secret/restore", {"backup": backup})

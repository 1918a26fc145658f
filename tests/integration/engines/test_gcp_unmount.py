"""What the GCP engine has reported as deleted is gone at Google, or is still being removed after its mount."""

import asyncio
from collections.abc import Iterator
from contextlib import nullcontext
from typing import Any

import pytest
from support.fakes.google_cloud import GoogleCloud, google_cloud
from support.node.attention import attention_items
from support.node.core_node import CoreNode
from support.node.engines import mounted_node, restart_node
from support.node.legacy_obligations import legacy_obligations
from support.node.obligations import OBLIGATIONS, listed_objects, work_for
from support.samples.gcp import BINDINGS, ENGINE

from holdfast.cluster.drill import DRILL_KEY
from holdfast.core.leases import obligations
from holdfast.core.plugin.walking import walk
from holdfast.engines.gcp import GcpEngine
from holdfast.engines.gcp.client import GoogleClient
from holdfast.proto.errors import FailedPrecondition, NotFound
from holdfast.storage.batch import Batch, Put
from holdfast.storage.transaction import Transaction

pytestmark = pytest.mark.loopback_only

APP = "app@shop.iam.gserviceaccount.com"
MOUNT = "team/sys/mounts/gcp"
REMOVALS = (MOUNT, "sys/namespaces/team")
ROLESET = {"project": "shop", "bindings": BINDINGS, "secret_type": "service_account_key"}


@pytest.fixture
def cloud() -> Iterator[GoogleCloud]:
    with google_cloud() as cloud:
        cloud.accounts[APP] = {}
        yield cloud


async def node_with_accounts(cloud: GoogleCloud) -> CoreNode:
    node = await mounted_node(GcpEngine(), {})
    await node.ask("update", "sys/namespaces/team")
    await node.ask("update", MOUNT, {"type": "gcp"})
    await node.ask("update", "team/gcp/config", cloud.config())
    await node.ask("update", "team/gcp/roleset/ci", ROLESET)
    await node.ask("update", "team/gcp/static-account/app", {"service_account_email": APP, "bindings": BINDINGS})
    return node


async def delete_accounts(node: CoreNode) -> None:
    await node.ask("delete", "team/gcp/roleset/ci")
    await node.ask("delete", "team/gcp/static-account/app")


def assert_nothing_is_left(cloud: GoogleCloud) -> None:
    assert cloud.accounts.keys() == {ENGINE, APP}
    assert cloud.accounts[APP] == {}
    assert cloud.policies["shop"]["bindings"] == []


@pytest.mark.both_modes
@pytest.mark.usefixtures("vault_mode")
@pytest.mark.parametrize("path", REMOVALS)
async def test_removal_finishes_the_queued_deletions(cloud: GoogleCloud, path: str) -> None:
    node = await node_with_accounts(cloud)
    await delete_accounts(node)
    node = restart_node(node)
    await node.ask("delete", path)
    assert_nothing_is_left(cloud)
    with pytest.raises(NotFound):
        await node.ask("read", "team/gcp/config")


async def test_abandoned_deletions_are_named(cloud: GoogleCloud) -> None:
    node = await node_with_accounts(cloud)
    await delete_accounts(node)
    cloud.outage = "/"
    response = await node.respond("delete", MOUNT, {"abandon_deletions": True})
    assert all(email in str(response.warnings) for email in cloud.accounts.keys() - {ENGINE})
    assert "gcp/" not in await node.ask("read", "team/sys/mounts")
    await work_for(node, 1)
    assert APP in str(await listed_objects(node, "left_in_place"))
    assert not await has_credentials(node)


async def has_credentials(node: CoreNode) -> bool:
    return any(path.endswith("config/root") for path in await walk(Transaction(node.consensus, node.barrier), "shared"))


@pytest.mark.parametrize("is_legacy", [True, False])
@pytest.mark.parametrize("path", REMOVALS)
async def test_obligations_and_credentials_outlive_the_mount(cloud: GoogleCloud, path: str, is_legacy: bool) -> None:
    node = await node_with_accounts(cloud)
    cloud.outage = "/"
    with legacy_obligations() if is_legacy else nullcontext():
        await delete_accounts(node)
    assert APP in str((await node.respond("delete", path)).warnings)
    assert [item["reason"] for item in await attention_items(node)] == ["not_revoked"] * 2
    await node.ask("delete", "sys/namespaces/team")
    node = restart_node(node)
    await work_for(node, 1)
    assert len(await listed_objects(node, "pending")) == 2
    assert all("503" in item["last_error"] for item in await attention_items(node))
    cloud.outage = ""
    await work_for(node, 2)
    assert_nothing_is_left(cloud)
    assert await attention_items(node) == []
    assert not await has_credentials(node)


async def test_garbage_collection_queues_what_the_request_had_no_room_for(
    cloud: GoogleCloud, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(obligations, "_WRITTEN_BYTES_MAX", 0)
    node = await node_with_accounts(cloud)
    cloud.outage = "/"
    await delete_accounts(node)
    await node.ask("delete", MOUNT)
    cloud.outage = ""
    await work_for(node, 4)
    assert_nothing_is_left(cloud)


@pytest.mark.parametrize("path", REMOVALS)
async def test_forced_revocation_lists_the_objects_and_deletes_the_credentials(cloud: GoogleCloud, path: str) -> None:
    node = await node_with_accounts(cloud)
    cloud.outage = "/"
    await delete_accounts(node)
    await node.ask("delete", path)
    await node.ask(
        "update",
        ("team/sys/leases/revoke-force/" if path == MOUNT else "sys/leases/revoke-force/team/") + "gcp/obligations",
    )
    await work_for(node, 2)
    assert APP in str(await listed_objects(node, "left_in_place"))
    assert not await has_credentials(node)


async def test_objects_left_in_place_are_listed_in_their_namespace_until_dismissed(cloud: GoogleCloud) -> None:
    node = await node_with_accounts(cloud)
    await node.ask("update", "sys/namespaces/other")
    in_use = await listed_objects(node, "in_use")
    assert all(email in str(in_use) for email in cloud.accounts)
    await node.ask("delete", MOUNT)
    await work_for(node, 1)
    item = (await node.ask("read", f"team/{OBLIGATIONS}"))["items"][0]
    assert item["mount"] == "gcp/"
    assert await listed_objects(node, "left_in_place", namespace="other") == []
    await node.ask("delete", f"other/{OBLIGATIONS}/{item['id']}")
    assert await listed_objects(node, "left_in_place") == in_use
    await node.ask("delete", f"team/{OBLIGATIONS}/{item['id']}")
    assert await listed_objects(node, "left_in_place") == []


async def test_accounts_that_were_not_deleted_stay(cloud: GoogleCloud) -> None:
    node = await node_with_accounts(cloud)
    before = cloud.everything()
    await node.ask("update", "team/gcp/static-account/twin", {"service_account_email": APP, "bindings": BINDINGS})
    await node.ask("delete", "team/gcp/static-account/twin")
    await node.ask("delete", MOUNT)
    assert cloud.everything() == before


async def test_previous_root_key_is_deleted(cloud: GoogleCloud) -> None:
    node = await node_with_accounts(cloud)
    await node.ask("update", "team/gcp/config/rotate-root")
    new_keys = cloud.accounts[ENGINE].keys() - {"first"}
    await delete_accounts(node)
    await node.ask("delete", MOUNT)
    assert cloud.accounts[ENGINE].keys() == new_keys
    assert_nothing_is_left(cloud)


async def test_removal_waits_for_a_new_root_key_to_propagate(cloud: GoogleCloud) -> None:
    node = await node_with_accounts(cloud)
    await node.ask("update", "team/gcp/config/rotate-root")
    cloud.slow_keys = 1
    await node.ask("delete", MOUNT)
    assert "first" not in cloud.accounts[ENGINE]


async def test_static_account_that_is_then_deleted_at_google_causes_no_wait(cloud: GoogleCloud) -> None:
    node = await node_with_accounts(cloud)
    await delete_accounts(node)
    del cloud.accounts[APP]
    await restart_node(node).ask("delete", MOUNT)
    assert cloud.policies["shop"]["bindings"] == []


async def test_accounts_can_be_deleted_during_an_outage(cloud: GoogleCloud) -> None:
    node = await node_with_accounts(cloud)
    cloud.outage = "/"
    await delete_accounts(node)
    cloud.outage = ""
    await node.ask("delete", MOUNT)
    assert_nothing_is_left(cloud)


@pytest.mark.parametrize("path", REMOVALS)
async def test_drill_changes_nothing_at_google(cloud: GoogleCloud, path: str) -> None:
    node = await node_with_accounts(cloud)
    before = cloud.everything()
    await node.consensus.propose(Batch(puts=(Put(DRILL_KEY, b"1"),)), timeout_s=10)
    node = restart_node(node)
    await delete_accounts(node)
    assert APP in str((await node.respond("delete", path)).warnings)
    assert cloud.everything() == before


async def test_replaced_key_of_a_deleted_roleset_causes_no_wait(cloud: GoogleCloud) -> None:
    node = await node_with_accounts(cloud)
    await node.ask("update", "team/gcp/roleset/tokens", ROLESET | {"secret_type": "access_token"})
    await node.ask("update", "team/gcp/roleset/tokens/rotate-key")
    await node.ask("delete", "team/gcp/roleset/tokens")
    cloud.stale_keys = 100  # so that the order of the two deletions does not matter
    await node.ask("delete", MOUNT)
    assert not any("tokens" in email for email in cloud.accounts)


async def test_missing_key_counts_as_deleted_only_after_the_propagation_delay(cloud: GoogleCloud) -> None:
    node = await node_with_accounts(cloud)
    await node.ask("read", "team/gcp/roleset/ci/key")
    cloud.stale_keys = 100
    assert "may still appear" in str((await node.respond("delete", MOUNT)).warnings)
    await work_for(node, 7)
    assert [item["last_error"] for item in await attention_items(node)] == [""]
    await work_for(node, 3)
    assert await attention_items(node) == []


async def test_leased_key_of_a_deleted_roleset_causes_no_wait(cloud: GoogleCloud) -> None:
    node = await node_with_accounts(cloud)
    await node.ask("read", "team/gcp/roleset/ci/key")
    await delete_accounts(node)
    await node.jobs.run_periodic(20)
    await node.ask("delete", MOUNT)
    assert_nothing_is_left(cloud)


async def test_account_of_a_failed_write_is_deleted_once_the_write_has_ended(cloud: GoogleCloud) -> None:
    node = await node_with_accounts(cloud)
    with pytest.raises(FailedPrecondition, match="check the roles"):
        await node.ask("update", "team/gcp/roleset/ci", {"bindings": BINDINGS.replace("viewer", "mistyped")})
    await delete_accounts(node)
    assert "a write" in str((await node.respond("delete", MOUNT)).warnings)
    await work_for(node, 2)
    assert_nothing_is_left(cloud)


async def test_deletion_during_the_removal_is_not_lost(cloud: GoogleCloud, monkeypatch: pytest.MonkeyPatch) -> None:
    node = await node_with_accounts(cloud)
    await node.ask("delete", "team/gcp/roleset/ci")
    loop = asyncio.get_running_loop()
    remove_account = GoogleClient.remove_account

    def delete_meanwhile(*arguments: Any) -> bool:
        monkeypatch.setattr(GoogleClient, "remove_account", remove_account)
        asyncio.run_coroutine_threadsafe(node.ask("delete", "team/gcp/static-account/app"), loop).result(60)
        return remove_account(*arguments)

    monkeypatch.setattr(GoogleClient, "remove_account", delete_meanwhile)
    await node.ask("delete", MOUNT)
    await work_for(node, 1)
    assert_nothing_is_left(cloud)

"""The setting `azure_vault`, its limits, and what Azure's API reports without it."""

from typing import Any

import pytest
from msgspec.structs import replace
from support.clients.azure_in_process import Azure, new_vault
from support.node.attention import attention_items, edit_mount
from support.node.core_node import CoreNode
from support.node.jobs import LeaderJobs
from support.vault_guarantees.objects import CREATE, DAYS, MOUNTS, SETTINGS, configure, unreadable

from holdfast.engines.kv import KvEngine, records
from holdfast.engines.kv.versions import Attributes
from holdfast.engines.transit import store
from holdfast.proto.errors import FailedPrecondition, PermissionDenied


async def protected_vault() -> Azure:
    azure = await new_vault()
    await configure(azure.node, azure_vault=True, purge_protection=True)
    return azure


async def reasons(node: CoreNode) -> list[str]:
    return [item["reason"] for item in await attention_items(node)]


async def grow(node: CoreNode, count: int, **attributes: Any) -> None:
    """Store the metadata of this many versions of secret/x."""
    async with edit_mount(node, "secret/") as view:
        secret = records.decode_secret(await view.get("meta/x"))
        assert secret is not None
        version = replace(secret.versions[1], attributes=Attributes(**attributes))
        view.put("meta/x", replace(secret, newest=count, versions=dict.fromkeys(range(1, count + 1), version)).encode())


@pytest.mark.parametrize("kind", MOUNTS)
async def test_setting_needs_sudo(kind: str) -> None:
    azure = await new_vault()
    await configure(azure.node)
    request = "update", SETTINGS[kind], {"azure_vault": True}
    with pytest.raises(PermissionDenied, match="sudo"):
        await azure.node.ask(*request, token=await azure.token({SETTINGS[kind]: ["update"]}))
    await azure.node.ask(*request, token=await azure.token({SETTINGS[kind]: ["update", "sudo"]}))


async def test_local_mount_is_rejected() -> None:
    node = (await new_vault()).node
    await node.ask("update", "sys/mounts/own", {"type": "transit", "local": True})
    with pytest.raises(FailedPrecondition, match="local mount"):
        await node.ask("update", "own/config/recovery", {"azure_vault": True})


@pytest.mark.parametrize("kind", MOUNTS)
async def test_protection_covers_an_earlier_deletion_until_its_retention_ends(kind: str) -> None:
    azure = await new_vault()
    node = azure.node
    await configure(node)
    await azure.ok(*CREATE[kind])
    await azure.ok("DELETE", f"/{kind}/x")
    await configure(node, azure_vault=True, purge_protection=True)
    assert (await azure("DELETE", f"/deleted{kind}/x"))[0] >= 400
    assert (await azure.ok("GET", f"/deleted{kind}/x"))["attributes"]["recoveryLevel"] == "Recoverable"
    with pytest.raises(FailedPrecondition, match="purge protection"):
        await node.ask("delete", f"sys/mounts/{MOUNTS[kind]}")
    await LeaderJobs(node, [KvEngine(), *node.engines]).run_periodic(DAYS * 86_400)
    await node.ask("delete", f"sys/mounts/{MOUNTS[kind]}")


@pytest.mark.parametrize("removal", ["sys/namespaces/shop", "shop/sys/mounts/transit"])
async def test_removal_conflicts_with_the_first_object(removal: str) -> None:
    node = (await new_vault()).node
    await node.ask("update", "sys/namespaces/shop")
    await node.ask("update", "shop/sys/mounts/transit", {"type": "transit"})
    await node.ask("update", "shop/transit/config/recovery", {"azure_vault": True, "purge_protection": True})
    with pytest.raises(FailedPrecondition, match="purge protection"):
        await node.overlap(node.ask("update", "shop/transit/keys/x"), node.ask("delete", removal))
    await node.ask("read", "shop/transit/keys/x")


async def test_delete_cannot_choose_a_shorter_retention() -> None:
    azure = await new_vault()
    await configure(azure.node, azure_vault=True)
    await azure.store("x")
    await azure.node.ask("delete", "secret/metadata/x", {"recovery_window": "7d"})
    assert (await azure.ok("GET", "/deletedsecrets/x"))["attributes"]["recoverableDays"] == DAYS


async def test_version_limit_is_announced_and_then_rejects_writes() -> None:
    azure = await new_vault()
    node = azure.node
    await azure.store("x")
    await grow(node, 8000)
    assert await reasons(node) == []
    await configure(node, azure_vault=True)
    assert await reasons(node) == ["near_limit"]
    await grow(node, 9999)
    await azure.store("x")
    with pytest.raises(FailedPrecondition, match="10,000 versions"):
        await azure.store("x")
    await node.ask("update", "secret/destroy/x", {"versions": [2]})
    await azure.store("x")
    assert (await node.ask("read", "secret/data/x", {"version": 1}))["data"] == {"value": "x"}


async def test_secret_with_full_metadata_is_announced_and_can_be_deleted() -> None:
    azure = await protected_vault()
    await azure.store("x")
    await grow(azure.node, 100, tags={"a": "b" * 8000})
    assert await reasons(azure.node) == ["near_limit"]
    await azure.store("x")
    await grow(azure.node, 200, tags={"a": "b" * 8000})
    with pytest.raises(FailedPrecondition, match="metadata is full"):
        await azure.store("x")
    await azure.ok("DELETE", "/secrets/x")


async def test_nearly_full_key_is_announced() -> None:
    azure = await protected_vault()
    await azure.ok(*CREATE["keys"])
    assert await reasons(azure.node) == []
    async with edit_mount(azure.node, "transit/") as view:
        key = await store.load(view, "x")
        await store.save(
            view, "x", key, replace(key, versions={1: replace(key.versions[1], chain=(bytes(900_000),))}), {}
        )
    assert await reasons(azure.node) == ["near_limit"]


async def test_protected_version_survives_the_removal_of_a_later_encryption_key() -> None:
    azure = await protected_vault()
    await azure.store("x")
    await azure.node.ask("update", "sys/mounts/other", {"type": "transit"})
    await azure.node.ask("update", "other/keys/k")
    await azure.node.ask("update", "secret/metadata/x", {"key": "other/k"})
    await azure.node.ask("delete", "sys/mounts/other")
    assert (await azure.ok("GET", "/secrets/x"))["value"] == "x"


async def test_key_that_was_exportable_at_adoption_keeps_working_and_says_so() -> None:
    azure = await new_vault()
    await azure.node.ask("update", "transit/keys/x", {"exportable": True})
    await configure(azure.node, azure_vault=True)
    await azure.ok("POST", "/keys/x/rotate")
    await azure.ok("DELETE", "/keys/x")
    assert (await azure.ok("POST", "/deletedkeys/x/recover"))["attributes"]["exportable"] is True
    with pytest.raises(FailedPrecondition, match="cannot be made exportable"):
        await azure.node.ask("update", "transit/keys/y", {"exportable": True})


@pytest.mark.parametrize("kind", ["secrets", "keys"])
async def test_object_that_a_delete_can_remove_is_not_reported_as_recoverable(kind: str) -> None:
    azure = await new_vault()

    async def recovery(method: str) -> tuple[str, int]:
        attributes = (await azure.ok(method, f"/{kind}/x"))["attributes"]
        return attributes["recoveryLevel"], attributes["recoverableDays"]

    await azure.ok(*CREATE[kind])
    if kind == "keys":
        await azure.node.ask("update", "transit/keys/x/config", {"deletion_allowed": True})
    assert await recovery("GET") == ("Purgeable", 0)
    assert await recovery("DELETE") == ("Recoverable+Purgeable", 90)
    await azure.ok("POST", f"/deleted{kind}/x/recover")
    await configure(azure.node, azure_vault=True)
    assert await recovery("GET") == ("Recoverable+Purgeable", DAYS)


@pytest.mark.parametrize("listing", ["/secrets", "/secrets/x/versions"])
async def test_version_is_listed_until_its_scheduled_deletion(listing: str) -> None:
    azure = await new_vault()
    await azure.node.ask("update", "secret/config", {"delete_version_after": 60})
    await azure.store("x")
    assert len((await azure.ok("GET", listing))["value"]) == 1
    azure.node.time += 60
    assert (await azure.ok("GET", listing))["value"] == []


async def test_secret_of_a_certificate_is_listed_unless_a_stored_secret_hides_it() -> None:
    azure = await protected_vault()
    await azure.ok(*CREATE["certificates"])
    await azure.store("x")
    for method, is_managed in (("PATCH", False), ("DELETE", True)):
        await azure.ok(method, "/secrets/x", {"attributes": {"enabled": False}})
        assert ["managed" in item for item in (await azure.ok("GET", "/secrets"))["value"]] == [is_managed]
        assert await unreadable(azure) == []


@pytest.mark.parametrize("kind", ["ed25519", "chacha20-poly1305", "hmac", "ml-dsa-44"])
async def test_listed_key_of_a_type_that_azure_lacks_is_readable(kind: str) -> None:
    azure = await new_vault()
    await azure.node.ask("update", "transit/versions/x", {"type": kind})
    assert await unreadable(azure) == []

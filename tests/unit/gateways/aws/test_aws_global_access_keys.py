"""Access keys for all regions. `test_aws_regional_failover.py` uses one in two real clusters."""

import asyncio
from typing import Any

import pytest
from support.node.core_node import CoreNode
from support.virtual.clusters import primary_and_secondary
from support.virtual.virtual_time import virtual

from holdfast.core.pipeline.role import has_shared_key
from holdfast.core.tokens import global_store
from holdfast.proto.errors import (
    FailedPrecondition,
    InvalidArgument,
    NotFound,
    PermissionDenied,
    Unauthenticated,
    Unavailable,
)

PATH = "auth/token/access-key"
GLOBAL = {"policies": ["default"], "ttl": "1h", "all_regions": True, "no_parent": True}


async def renews(node: CoreNode, key: dict[str, Any]) -> bool:
    """Return whether the gateway could renew the key."""
    if (signer := await node.core.signer(key["access_key_id"], "")) is None:
        return False
    try:
        await node.auth("auth/token/renew-self", token=signer.token, namespace=signer.namespace)
    except Unauthenticated:
        return False
    return True


async def test_ordinary_key_writes_nothing_replicated() -> None:
    node = await CoreNode().bootstrap()
    for all_regions in (False, True):
        await node.ask("update", PATH, GLOBAL | {"all_regions": all_regions})
        assert has_shared_key([put.key for put in node.consensus.proposed[-1].puts]) is all_regions


@pytest.mark.parametrize("namespace", ["", "team"])
@pytest.mark.parametrize("path", ["auth/token/revoke-accessor", "sys/leases/revoke-prefix/auth/token/access-key"])
async def test_key_is_looked_up_and_revoked(namespace: str, path: str) -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/namespaces/team")
    key = await node.ask("update", PATH, GLOBAL, namespace=namespace)
    accessor = {"accessor": key["accessor"]}
    await node.ask("update", "sys/leases/revoke-prefix/auth/token/create", namespace=namespace)
    assert await renews(node, key)
    assert (await node.ask("update", "auth/token/lookup-accessor", accessor, namespace=namespace))["ttl"] == 3600
    await node.ask("update", path, accessor if "accessor" in path else {}, namespace=namespace)
    assert not await renews(node, key)


async def test_expired_key_is_rejected_and_frees_its_place(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(global_store, "KEYS_MAX", 1)
    node = await CoreNode().bootstrap()
    key = await node.ask("update", PATH, GLOBAL)
    for _ in range(2):
        node.time += 3000
        assert await renews(node, key)
    with pytest.raises(FailedPrecondition, match="revoke unused"):
        await node.ask("update", PATH, GLOBAL)
    node.time += 3601
    assert not await renews(node, key)
    await node.ask("update", PATH, GLOBAL)
    assert await node.core.signer(key["access_key_id"], "") is None


async def test_one_prefix_revocation_covers_a_full_store(monkeypatch: pytest.MonkeyPatch) -> None:
    async def load_none(_view: object) -> list[Any]:
        return []

    node = await CoreNode().bootstrap()
    with monkeypatch.context() as patch:
        patch.setattr(global_store, "_load_all", load_none)  # skip the search for expired keys
        for _ in range(global_store.KEYS_MAX):
            await node.ask("update", PATH, GLOBAL)
    await node.ask("update", "sys/leases/revoke-prefix/auth/token")
    assert len((await node.ask("list", "auth/token/accessors"))["keys"]) == 1


async def test_accessor_pages_cover_both_stores() -> None:
    node = await CoreNode().bootstrap()
    keys = [await node.ask("update", PATH, GLOBAL | {"all_regions": number < 2}) for number in range(4)]
    listed = [""]
    for _ in range(6):
        listed += (await node.ask("list", "auth/token/accessors", {"after": listed[-1], "limit": 1}))["keys"]
    assert len(listed) == 6
    assert {key["accessor"] for key in keys} < set(listed)


async def test_names_are_unknown_before_the_first_key() -> None:
    node = await CoreNode().bootstrap()
    with pytest.raises(Unauthenticated):
        await node.ask("read", "secret/config", token="hfg.unknown")
    with pytest.raises(NotFound):
        await node.ask("update", "auth/token/lookup-accessor", {"accessor": "global-unknown"})


@pytest.mark.parametrize("change", [{"no_parent": False}, {"num_uses": 3}, {"policies": ["root"]}, {"type": "batch"}])
async def test_cluster_local_properties_are_rejected(change: dict[str, Any]) -> None:
    node = await CoreNode().bootstrap()
    with pytest.raises(InvalidArgument) as rejected:
        await node.ask("update", PATH, GLOBAL | change)
    assert rejected.value.field in change


async def test_key_needs_sudo() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/policies/acl/keys", {"policy": 'path "auth/token/*" { capabilities = ["update"] }'})
    token = await node.token_by("auth/token/create", {"policies": ["keys"]})
    with pytest.raises(PermissionDenied, match="sudo"):
        await node.ask("update", PATH, {"policies": ["default"], "all_regions": True}, token=token)


@virtual
async def test_lagging_secondary_revokes_a_key_of_a_child_namespace() -> None:
    async with primary_and_secondary() as (primary, secondary):
        await primary.ask("update", "sys/namespaces/team")
        secondary.disconnect(primary)
        key = await primary.ask("update", PATH, GLOBAL, namespace="team")
        with pytest.raises(Unavailable):
            await secondary.ask("update", "auth/token/revoke-accessor", {"accessor": f" {key['accessor']}"})
        secondary.reconnect(primary)
        await secondary.catch_up(primary)
        await secondary.ask("update", "auth/token/revoke-accessor", {"accessor": key["accessor"]})
        assert not await renews(primary, key)


@virtual
async def test_cut_off_secondary_revokes_its_own_keys_by_prefix() -> None:
    async with primary_and_secondary() as (primary, secondary):
        key = await primary.ask("update", PATH, GLOBAL)
        await secondary.catch_up(primary)
        local = await secondary.ask("update", PATH, {"policies": ["default"]})
        secondary.disconnect(primary)
        await asyncio.sleep(2)
        with pytest.raises(FailedPrecondition, match="all_regions may still be valid"):
            await secondary.ask("update", f"sys/leases/revoke-prefix/{PATH}")
        assert not await renews(secondary, local)
        secondary.reconnect(primary)
        await secondary.ask("update", f"sys/leases/revoke-prefix/{PATH}")
        assert not await renews(primary, key)


@pytest.mark.parametrize("path", ["auth/token/revoke-accessor", f"sys/leases/revoke-prefix/{PATH}"])
@virtual
async def test_secondary_does_not_report_an_unreplicated_key_as_gone(path: str) -> None:
    async with primary_and_secondary() as (primary, secondary):
        await primary.ask("update", PATH, GLOBAL)
        await primary.ask("update", f"sys/leases/revoke-prefix/{PATH}")
        await secondary.catch_up(primary)
        secondary.disconnect(primary)
        await asyncio.sleep(2)
        key = await primary.ask("update", PATH, GLOBAL)
        data = {"accessor": key["accessor"]} if "accessor" in path else {}
        with pytest.raises((FailedPrecondition, Unavailable), match="primary"):
            await secondary.ask("update", path, data)
        secondary.reconnect(primary)
        await secondary.ask("update", path, data)
        assert not await renews(primary, key)

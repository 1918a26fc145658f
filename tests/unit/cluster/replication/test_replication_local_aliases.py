"""Users of a local auth mount who have the same name in two clusters are different entities."""

import asyncio
from typing import Any

import pytest
from support.clusters import clusters, primary_and_secondary
from support.clusters.served import ServedCluster
from support.core_node import CoreNode
from support.feature_levels import set_level
from support.virtual_time import virtual

from holdfast.cluster.replication.records import Mode
from holdfast.core.background.deferred_writes import DeferredWrites
from holdfast.proto.errors import AlreadyExists, FailedPrecondition, PermissionDenied
from holdfast.storage.feature_level import FeatureLevel


async def enable(cluster: CoreNode, *, local: bool = True) -> str:
    await cluster.ask("update", "sys/auth/site", {"type": "approle", "local": local})
    return (await cluster.ask("read", "sys/auth"))["site/"]["accessor"]


async def log_in(cluster: CoreNode, name: str = "app") -> Any:
    await cluster.ask("update", f"auth/site/role/{name}", {"role_id": name})
    secret_id = (await cluster.ask("update", f"auth/site/role/{name}/secret-id"))["secret_id"]
    return await cluster.auth("auth/site/login", {"role_id": name, "secret_id": secret_id}, token="")


@pytest.mark.parametrize("local", [False, True])
@virtual
async def test_namesake_gets_an_entitys_policies_only_in_a_replicated_mount(local: bool) -> None:
    async with primary_and_secondary() as (primary, secondary):
        accessor = await enable(secondary, local=local)
        first = await log_in(primary)
        await primary.ask("update", f"identity/entity/id/{first['entity_id']}", {"policies": "admin"})
        await secondary.catch_up(primary)
        second = await log_in(secondary)
        assert ("admin" in second["policies"]) != local
        query = {"alias_name": "app", "alias_mount_accessor": accessor}
        for cluster, auth in ((primary, first), (secondary, second)):
            assert (await log_in(cluster))["entity_id"] == auth["entity_id"]
            assert (await cluster.ask("update", "identity/lookup/entity", query))["id"] == auth["entity_id"]


@virtual
async def test_entity_from_an_outage_is_not_merged_into_its_namesake() -> None:
    async with primary_and_secondary() as (primary, secondary):
        await enable(secondary)
        secondary.disconnect(primary)
        await asyncio.sleep(2)
        first = await log_in(primary)
        second = await log_in(secondary)
        secondary.reconnect(primary)
        await secondary.catch_up(primary)
        await DeferredWrites(secondary.consensus, barrier=secondary.open_barrier, can_write=lambda: True).turn()
        assert (await log_in(secondary))["entity_id"] == second["entity_id"] != first["entity_id"]
        await secondary.ask("update", f"identity/entity/id/{second['entity_id']}", {"disabled": True})
        secondary.disconnect(primary)
        await asyncio.sleep(2)
        with pytest.raises(PermissionDenied, match="disabled"):
            await log_in(secondary)


@virtual
async def test_alias_that_an_operator_creates_applies_in_every_cluster() -> None:
    async with primary_and_secondary() as (primary, secondary):
        alias = {"name": "app", "mount_accessor": await enable(secondary)}
        response = await secondary.respond("update", "identity/entity-alias", alias)
        assert "every cluster" in response.warnings[0]
        for cluster in (primary, secondary):
            assert (await log_in(cluster))["entity_id"] == response.data["canonical_id"]


@virtual
async def test_write_by_name_moves_only_the_clusters_own_alias() -> None:
    async with primary_and_secondary() as (primary, secondary):
        alias = {"name": "app", "mount_accessor": await enable(secondary)}
        await log_in(primary)
        target = (await primary.ask("update", "identity/entity"))["id"]
        await primary.ask("update", "identity/entity-alias", alias | {"canonical_id": target})
        other = await secondary.ask("update", "identity/entity-alias", alias | {"name": "other"})
        assert (await log_in(primary))["entity_id"] == target
        assert (await log_in(secondary))["entity_id"] != target
        with pytest.raises(AlreadyExists):
            await primary.ask("update", f"identity/entity-alias/id/{other['id']}", {"name": "app"})


@virtual
async def test_promoted_dr_secondary_keeps_the_entities_of_a_local_mount() -> None:
    async with clusters("A", "B", keys=True) as (a, b):
        primary = await ServedCluster(a).bootstrap()
        await enable(primary)
        before = await log_in(primary)
        await b.follow(a)
        await b.promote(force=True)
        promoted = ServedCluster(b)
        promoted.token = primary.token
        assert (await log_in(promoted))["entity_id"] == before["entity_id"]


@virtual
async def test_first_logins_of_a_secondary_can_be_concurrent() -> None:
    async with primary_and_secondary() as (_, secondary):
        await enable(secondary)
        logins = await asyncio.gather(*(log_in(secondary, name) for name in "abc"))
        for name, auth in zip("abc", logins, strict=True):
            assert (await log_in(secondary, name))["entity_id"] == auth["entity_id"]


async def test_alias_has_no_site_while_a_member_may_run_an_earlier_release() -> None:
    node = await CoreNode().bootstrap()
    await set_level(node, FeatureLevel.V0_6)
    await enable(node)
    entity = await node.ask("read", f"identity/entity/id/{(await log_in(node))['entity_id']}")
    assert not entity["aliases"][0]["local"]


@virtual
async def test_merge_cannot_detach_a_user_from_the_entity_in_one_cluster() -> None:
    async with primary_and_secondary() as (primary, secondary):
        alias = {"name": "app", "mount_accessor": await enable(secondary)}
        target, source = [(await log_in(cluster))["entity_id"] for cluster in (primary, secondary)]
        merge = {"to_entity_id": target, "from_entity_ids": [source], "force": True}
        with pytest.raises(FailedPrecondition, match="different clusters") as raised:
            await secondary.ask("update", "identity/entity/merge", merge)
        for alias_id in raised.value.details["conflicting_alias_ids"].split(","):
            await secondary.ask("delete", f"identity/entity-alias/id/{alias_id}")
        await secondary.ask("update", "identity/entity-alias", alias | {"canonical_id": target})
        await secondary.ask("update", "identity/entity/merge", merge)
        for cluster in (primary, secondary):
            assert (await log_in(cluster))["entity_id"] == target


@virtual
async def test_renaming_another_clusters_alias_cannot_hide_a_shared_one() -> None:
    async with primary_and_secondary() as (primary, secondary):
        await primary.ask("update", "identity/entity-alias", {"name": "ann", "mount_accessor": await enable(secondary)})
        entity = await primary.ask("read", f"identity/entity/id/{(await log_in(secondary))['entity_id']}")
        with pytest.raises(AlreadyExists):
            await primary.ask("update", f"identity/entity-alias/id/{entity['aliases'][0]['id']}", {"name": "ann"})


@pytest.mark.parametrize("mode", list(Mode))
@virtual
async def test_imported_alias_matches_only_where_the_imported_users_are(mode: Mode) -> None:
    async with clusters("A", "B", keys=True) as (a, b):
        primary = await ServedCluster(a).bootstrap()
        other = await ServedCluster(b).bootstrap()
        await primary.ask("delete", "sys/mounts/secret")
        for step in ("begin", "finish"):
            await primary.ask("update", f"sys/import/{step}", {"digest": "0" * 64})
        common = {"id": "dcdf333e-af87-2e7c-4db0-660eaa465c61", "name": "app", "created": 1, "updated": 1}
        entity = common | {"policies": ["admin"], "aliases": [common | {"mount_accessor": await enable(primary)}]}
        await primary.ask("update", "identity/import/entities", {"entities": [entity]})
        await b.follow(a, mode)
        await b.catch_up(a)
        await b.promote(mode, force=True)
        promoted = ServedCluster(b)
        promoted.token = primary.token if mode is Mode.DR else other.token
        assert ("admin" in (await log_in(promoted))["policies"]) == (mode is Mode.DR)

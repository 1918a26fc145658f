"""With `local_aliases`, users who have the same name in two clusters are different entities."""

import asyncio
from typing import Any

import pytest
from support.node.core_node import CoreNode
from support.virtual.clusters import clusters, primary_and_secondary
from support.virtual.clusters.served import ServedCluster
from support.virtual.virtual_time import virtual

from holdfast.cluster.replication.records import Mode
from holdfast.core.background.deferred_writes import DeferredWrites
from holdfast.core.background.garbage_collection import remove_below
from holdfast.core.mounts.scope import ROOT
from holdfast.core.plugin.walking import walk
from holdfast.proto.errors import AlreadyExists, FailedPrecondition, InvalidArgument, PermissionDenied, Unavailable
from holdfast.storage.transaction import Transaction


async def enable(cluster: CoreNode, *, local_aliases: bool = True) -> str:
    option = {} if local_aliases else {"local_aliases": False}
    await cluster.ask("update", "sys/auth/site", {"type": "approle", "local": True, **option})
    return (await cluster.ask("read", "sys/auth"))["site/"]["accessor"]


async def log_in(cluster: CoreNode, name: str = "app") -> Any:
    await cluster.ask("update", f"auth/site/role/{name}", {"role_id": name})
    secret_id = (await cluster.ask("update", f"auth/site/role/{name}/secret-id"))["secret_id"]
    return await cluster.auth("auth/site/login", {"role_id": name, "secret_id": secret_id}, token="")


@pytest.mark.parametrize("local_aliases", [False, True])
@virtual
async def test_namesake_gets_an_entitys_policies_only_without_the_option(local_aliases: bool) -> None:
    async with primary_and_secondary() as (primary, secondary):
        accessor = await enable(secondary, local_aliases=local_aliases)
        first = await log_in(primary)
        await primary.ask("update", f"identity/entity/id/{first['entity_id']}", {"policies": "admin"})
        await secondary.catch_up(primary)
        second = await log_in(secondary)
        assert ("admin" in second["policies"]) != local_aliases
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
async def test_alias_that_an_operator_creates_belongs_to_its_cluster() -> None:
    async with primary_and_secondary() as (primary, secondary):
        accessor = await enable(secondary)
        for name, own, other in (("ann", primary, secondary), ("bob", secondary, primary)):
            alias = await own.ask("update", "identity/entity-alias", {"name": name, "mount_accessor": accessor})
            await secondary.catch_up(primary)
            assert (await log_in(other, name))["entity_id"] != alias["canonical_id"]
            assert (await log_in(own, name))["entity_id"] == alias["canonical_id"]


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


@virtual
async def test_requests_that_contradict_the_option_are_rejected() -> None:
    async with clusters("A", keys=True) as (a,):
        node = await ServedCluster(a).bootstrap()
        for path, data in {
            "identity/group-alias": {"name": "admins", "mount_accessor": await enable(node)},
            "sys/auth/site/tune": {"local_aliases": False},
            "sys/auth/other": {"type": "approle", "local_aliases": True},
            "sys/mounts/other": {"type": "kv", "local": True, "local_aliases": True},
        }.items():
            with pytest.raises(InvalidArgument, match="local_aliases"):
                await node.ask("update", path, data)
        await node.ask("update", "sys/auth/site/tune", {"description": "tuned"})
        assert (await node.ask("read", "sys/auth"))["site/"]["local_aliases"]


@virtual
async def test_merge_cannot_detach_a_user_from_the_entity_in_one_cluster() -> None:
    async with primary_and_secondary() as (primary, secondary):
        await enable(secondary)
        target, source = [(await log_in(cluster))["entity_id"] for cluster in (primary, secondary)]
        merge = {"to_entity_id": target, "from_entity_ids": [source], "force": True}
        with pytest.raises(FailedPrecondition, match="different clusters"):
            await secondary.ask("update", "identity/entity/merge", merge)


@virtual
async def test_former_dr_secondary_shares_only_the_entities_of_copied_users() -> None:
    async with clusters("A", "B", keys=True) as (a, b):
        primary = await ServedCluster(a).bootstrap()
        await enable(primary)
        copied = await log_in(primary)
        await b.follow(a)
        await b.catch_up(a)
        await (await a.leading()).transitions.revoke("B")
        await b.follow(a, Mode.PERFORMANCE)
        await b.catch_up(a)
        secondary = ServedCluster(b)
        secondary.token = primary.token
        for name, first, second in (("ann", primary, secondary), ("bob", secondary, primary)):
            new = await log_in(first, name)
            await secondary.catch_up(primary)
            assert (await log_in(second, name))["entity_id"] != new["entity_id"]
            assert (await log_in(second))["entity_id"] == copied["entity_id"]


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


@virtual
async def test_promoted_dr_secondary_inherits_an_alias_that_no_login_has_used() -> None:
    async with clusters("A", "B", keys=True) as (a, b):
        primary = await ServedCluster(a).bootstrap()
        fields = {"name": "app", "mount_accessor": await enable(primary)}
        inherited = await primary.ask("update", "identity/entity-alias", fields)
        await b.follow(a)
        await b.promote(force=True)
        promoted = ServedCluster(b)
        promoted.token = primary.token
        assert (await log_in(promoted))["entity_id"] == inherited["canonical_id"]
        own = await promoted.ask("update", "identity/entity-alias", fields | {"name": "other"})
        for alias, name in ((own, "app"), (inherited, "other")):
            with pytest.raises(AlreadyExists):
                await promoted.ask("update", f"identity/entity-alias/id/{alias['id']}", {"name": name})


@virtual
async def test_cluster_that_removes_an_alias_deletes_its_local_record() -> None:
    async with primary_and_secondary() as (primary, secondary):
        accessor = await enable(secondary)
        token_accessor = (await primary.ask("read", "sys/auth"))["token/"]["accessor"]
        aliases = {}
        entities = {}
        for name in ("alias", "entity", "batch", "moved", "dropped", "kept"):
            created = await secondary.ask("update", "identity/entity-alias", {"name": name, "mount_accessor": accessor})
            aliases[name] = created["id"]
            entities[name] = created["canonical_id"]
        await secondary.ask("delete", f"identity/entity-alias/id/{aliases['alias']}")
        await secondary.ask("delete", f"identity/entity/id/{entities['entity']}")
        await secondary.ask("update", "identity/entity/batch-delete", {"entity_ids": [entities["batch"]]})
        await secondary.ask(
            "update", "identity/entity-alias", {"id": aliases["moved"], "mount_accessor": token_accessor}
        )
        merge = {
            "to_entity_id": entities["dropped"],
            "from_entity_ids": [entities["kept"]],
            "conflicting_alias_ids_to_keep": [aliases["kept"]],
        }
        await secondary.ask("update", "identity/entity/merge", merge)
        await secondary.ask("update", "identity/entity-alias", {"id": aliases["kept"], "name": "renamed"})
        secondary.disconnect(primary)
        await asyncio.sleep(2)
        with pytest.raises(Unavailable):
            await secondary.ask("delete", f"identity/entity-alias/id/{aliases['kept']}")
        view = Transaction(secondary.consensus, secondary.open_barrier()).view(ROOT.local("identity-site"))
        assert [path.rpartition("/")[2] for path in await walk(view, "alias")] == [aliases["kept"]]


@virtual
async def test_own_alias_matches_without_its_local_record() -> None:
    async with primary_and_secondary() as (_, secondary):
        await enable(secondary)
        before = await log_in(secondary)
        txn = Transaction(secondary.consensus, secondary.open_barrier())
        assert await remove_below(txn, ROOT.local("identity-site"), 10)
        await secondary.consensus.propose(txn.batch(), timeout_s=10)
        assert (await log_in(secondary))["entity_id"] == before["entity_id"]

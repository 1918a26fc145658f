"""Credentials that a performance secondary created are revoked when their mount or namespace is removed."""

import asyncio
from functools import partial
from typing import Any

import pytest
from msgspec.structs import replace
from support.node.core_node import run_due_work
from support.node.jobs import Counts
from support.samples.database import FakeDriver
from support.virtual.clusters import primary_and_secondary
from support.virtual.clusters.served import ServedCluster
from support.virtual.virtual_time import virtual

from holdfast.cluster.replication.records import Superseded
from holdfast.cluster.replication.removed_mounts import RemovedMounts
from holdfast.core.background.housekeeping import Housekeeper
from holdfast.core.leases.expiration_manager import ExpirationManager
from holdfast.core.leases.other_clusters import may_have_leases
from holdfast.core.mounts.scope import ROOT
from holdfast.core.mounts.table import mount_table
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import Engine, NewLease, Operation, OperationSpec, PathSpec, Response, StorageView
from holdfast.core.plugin.obligations import Obligation, ObligationStore
from holdfast.core.plugin.removals import Removal, Removals
from holdfast.engines.database import DatabaseEngine
from holdfast.engines.database.drivers import Connections
from holdfast.proto.errors import FailedPrecondition
from holdfast.storage.batch import Batch
from holdfast.storage.transaction import Transaction


class UsersEngine:
    """Creates users in an outside system, and needs its stored configuration to drop them."""

    type = "users"
    help = "Creates users."

    def __init__(self) -> None:
        self.users = 0

    def paths(self) -> tuple[PathSpec, ...]:
        async def configure(_ctx: Any, view: StorageView) -> Response:
            view.put("config", b"address")
            return Response()

        async def create(_ctx: Any, _view: StorageView) -> Response:
            self.users += 1
            return Response(data={}, lease=NewLease(ttl_s=3600))

        return (
            PathSpec("config", {Operation.UPDATE: OperationSpec(configure, "Configure it.")}, "The configuration."),
            PathSpec("creds", {Operation.READ: OperationSpec(create, "Create one.", writes=True)}, "Users."),
        )

    async def revoke(self, _context: Any, view: StorageView) -> None:
        assert await view.get("config") is not None
        self.users -= 1


def housekeeper(cluster: ServedCluster) -> Housekeeper:
    replication = cluster.replication
    return cluster.housekeeper(
        secondary=lambda: replication.state_tracker.secondary, removed_mounts=RemovedMounts(replication)
    )


async def revoke_due_leases(cluster: ServedCluster, engine: Engine) -> None:
    manager = ExpirationManager(
        cluster.consensus,
        barrier=cluster.open_barrier,
        engines={engine.type: engine},
        runtime=cluster.runtime,
        observer=Counts(),
        rate_per_s=1e9,
    )
    for _ in range(20):
        await manager.turn()
        await asyncio.sleep(0.5)
        cluster.time += 0.5


@pytest.mark.parametrize("removed", ["sys/mounts/db", "sys/namespaces/team"])
@virtual
async def test_a_removed_mount_stays_until_the_secondary_has_revoked_its_credentials(removed: str) -> None:
    engine, namespace = UsersEngine(), "team" if "team" in removed else ""
    async with primary_and_secondary(engine) as (primary, secondary):
        await primary.ask("update", "sys/namespaces/team")
        await primary.ask("update", "sys/mounts/db", {"type": "users"}, namespace=namespace)
        await primary.ask("update", "db/config", namespace=namespace)
        await secondary.catch_up(primary)
        await secondary.ask("read", "db/creds", namespace=namespace)
        await primary.ask("delete", removed)
        keepers = housekeeper(primary), housekeeper(secondary)

        async def collect_garbage() -> None:
            for _ in range(3):
                for keeper in keepers:
                    await run_due_work(keeper)
                    await asyncio.sleep(2)

        await collect_garbage()
        await revoke_due_leases(secondary, engine)
        assert engine.users == 0
        await collect_garbage()
        txn = Transaction(primary.consensus, primary.open_barrier())
        assert not (await mount_table(txn, ROOT)).dropping
        assert not (await stored_namespaces(txn)).dropping


@virtual
async def test_a_secondary_lists_its_own_leases_of_a_repointed_connection() -> None:
    async with primary_and_secondary(DatabaseEngine(Connections({"fake": FakeDriver()}))) as (primary, secondary):
        await primary.ask("update", "sys/mounts/db", {"type": "database"})
        await primary.ask("update", "db/config/c", {"plugin_name": "fake", "connection_url": "x", "allowed_roles": "*"})
        await primary.ask("update", "db/roles/r", {"db_name": "c", "creation_statements": "make {{name}} {{password}}"})
        await secondary.catch_up(primary)
        user = (await secondary.ask("read", "db/creds/r"))["username"]
        assert (await primary.respond("update", "db/config/c", {"connection_url": "y"})).warnings
        await secondary.catch_up(primary)
        await secondary.ask("read", "db/creds/r")
        for cluster in (primary, secondary):
            await run_due_work(housekeeper(cluster))
        (item,) = (await secondary.ask("read", "sys/leases/obligations"))["items"]
        assert user in item["object"]
        assert (await primary.ask("read", "sys/leases/obligations"))["items"] == []


@virtual
async def test_a_deleted_connection_stays_until_the_secondary_has_revoked_its_credentials() -> None:
    driver = FakeDriver()
    async with primary_and_secondary(DatabaseEngine(Connections({"fake": driver}))) as (primary, secondary):
        await primary.ask("update", "sys/mounts/db", {"type": "database"})
        await primary.ask("update", "db/config/c", {"plugin_name": "fake", "connection_url": "x", "allowed_roles": "*"})
        await primary.ask("update", "db/roles/r", {"db_name": "c", "creation_statements": "make {{name}} {{password}}"})
        await secondary.catch_up(primary)
        user = (await secondary.ask("read", "db/creds/r"))["username"]
        await secondary.ask("delete", "db/config/c")
        keepers = housekeeper(primary), housekeeper(secondary)

        async def is_retained() -> bool:
            for keeper in keepers * 3:
                await run_due_work(keeper)
                await asyncio.sleep(2)
            return bool((await primary.ask("read", "sys/diagnostics", {"prefix": "db/"}))["findings"])

        assert await is_retained()
        await secondary.ask("update", "sys/leases/revoke-prefix/db", {"sync": True})
        assert user not in driver.users
        assert not await is_retained()


@pytest.mark.parametrize("removed", ["team/sys/mounts/db", "sys/namespaces/team"])
@virtual
async def test_removal_at_a_secondary_waits_for_the_credentials_of_all_clusters(removed: str) -> None:
    engine = UsersEngine()
    async with primary_and_secondary(engine) as (primary, secondary):
        await primary.ask("update", "sys/namespaces/team")
        await primary.ask("update", "team/sys/mounts/db", {"type": "users"})
        await primary.ask("update", "team/db/config")
        await secondary.catch_up(primary)
        for cluster in (primary, secondary):
            await cluster.ask("read", "team/db/creds")
        for _attempt in range(2):
            with pytest.raises(FailedPrecondition, match="the primary or another secondary has not confirmed"):
                await secondary.ask("delete", removed, timeout_s=30)
        assert engine.users == 1
        removal = asyncio.create_task(secondary.ask("delete", removed, timeout_s=30))
        keepers = housekeeper(primary), housekeeper(secondary)
        for keeper in keepers:
            await run_due_work(keeper)
        await revoke_due_leases(primary, engine)
        for keeper in keepers * 2:
            await run_due_work(keeper)
            await asyncio.sleep(2)
        await removal
        assert engine.users == 0


@virtual
async def test_unmount_at_the_primary_waits_for_the_secondarys_credentials() -> None:
    engine = UsersEngine()
    async with primary_and_secondary(engine) as (primary, secondary):
        primary.removed_mounts = RemovedMounts(primary.replication)
        for mount in ("first", "second"):
            await secondary.ask("update", f"sys/mounts/{mount}", {"type": "users"})
            await secondary.ask("update", f"{mount}/config")
            await secondary.ask("read", f"{mount}/creds")
        for _attempt in range(2):
            with pytest.raises(FailedPrecondition, match="has not confirmed"):
                await primary.ask("delete", "sys/mounts/first", timeout_s=30)
        unmount = asyncio.create_task(primary.ask("delete", "sys/mounts/second", timeout_s=30))
        keeper = housekeeper(secondary)
        await asyncio.sleep(2)
        await run_due_work(keeper)
        await asyncio.sleep(2)
        assert not unmount.done()
        await revoke_due_leases(secondary, engine)
        await run_due_work(keeper)
        await unmount
        assert engine.users == 0


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ("team/sys/mounts/db", "team/sys/mounts/db"),
        ("team/sys/mounts/db", "sys/namespaces/team"),
        ("sys/namespaces/team", "sys/namespaces/team"),
    ],
)
@virtual
async def test_removal_waits_for_an_earlier_one_that_another_node_served(first: str, second: str) -> None:
    engine = UsersEngine()
    async with primary_and_secondary(engine) as (primary, secondary):
        await primary.ask("update", "sys/namespaces/team")
        await primary.ask("update", "team/sys/mounts/db", {"type": "users"})
        await primary.ask("update", "team/db/config")
        await primary.ask("read", "team/db/creds")
        await secondary.catch_up(primary)
        with pytest.raises(FailedPrecondition, match="has not confirmed"):
            await secondary.ask("delete", first, timeout_s=30)
        with pytest.raises(FailedPrecondition, match="has not confirmed"):
            await primary.ask("delete", second, timeout_s=30)
        await run_due_work(housekeeper(primary))
        await revoke_due_leases(primary, engine)
        await primary.ask("delete", second)
        assert engine.users == 0


@virtual
async def test_prefix_covers_the_leases_of_a_mount_that_was_moved_and_disabled() -> None:
    engine = UsersEngine()
    async with primary_and_secondary(engine) as (primary, secondary):
        await secondary.ask("update", "sys/mounts/old", {"type": "users"})
        await secondary.ask("update", "old/config")
        await secondary.ask("read", "old/creds")
        await primary.ask("update", "sys/remount", {"from": "old", "to": "new"})
        await primary.ask("delete", "sys/mounts/new")
        await secondary.catch_up(primary)
        await secondary.ask("update", "sys/leases/revoke-prefix/new", {"sync": True})
        assert engine.users == 0


async def revoke_prefix(cluster: ServedCluster, prefix: str, *answering: ServedCluster) -> Response:
    cluster.other_clusters = cluster.replication.source.lease_queries
    path = f"sys/leases/revoke-prefix/{prefix}"
    request = asyncio.create_task(cluster.respond("update", path, vault_api=True, timeout_s=30))
    while not request.done():
        for other in answering:
            await other.replication.source.lease_queries.answer(
                partial(may_have_leases, other.consensus, other.open_barrier)
            )
        await asyncio.sleep(1)
    return await request


@pytest.mark.parametrize("holder", ["the primary", "the secondary"])
@virtual
async def test_revocation_by_prefix_succeeds_only_if_no_cluster_has_such_leases(holder: str) -> None:
    engine = UsersEngine()
    async with primary_and_secondary(engine) as (primary, secondary):
        await secondary.ask("update", "sys/mounts/old", {"type": "users"})
        await secondary.ask("update", "old/config")
        for cluster in (primary, secondary):
            await cluster.ask("read", "old/creds")
        await secondary.ask("update", "sys/remount", {"from": "old", "to": "db"})
        first, last = (secondary, primary) if holder == "the primary" else (primary, secondary)
        await revoke_prefix(first, "db/other", last)
        with pytest.raises(FailedPrecondition, match=f"{holder}.* did not answer"):
            await revoke_prefix(first, "db")
        assert engine.users == 1
        with pytest.raises(FailedPrecondition, match=f"{holder}.* may still have some"):
            await revoke_prefix(first, "db", last)
        assert not (await revoke_prefix(last, "db", first)).warnings
        assert engine.users == 0
        await asyncio.sleep(20)
        assert not any(cluster.replication.source.lease_queries.outgoing() for cluster in (first, last))


@pytest.mark.parametrize("is_superseded", [True, False], ids=["superseded", "detached"])
@virtual
async def test_revocation_by_prefix_fails_at_a_secondary_between_two_primaries(is_superseded: bool) -> None:
    async with primary_and_secondary(UsersEngine()) as (primary, secondary):
        await secondary.ask("update", "sys/mounts/db", {"type": "users"})
        await primary.ask("read", "db/creds")
        state = secondary.replication.state_tracker.current
        successor = Superseded(site=state.primary, secondary_id=state.secondary_id, epochs=state.epochs, after=0)
        between = replace(state, primary=None, superseded=successor if is_superseded else None)
        await secondary.replication.transitions._store(between)
        with pytest.raises(FailedPrecondition, match=r"the primary did not answer.* use `update-primary -performance`"):
            await revoke_prefix(secondary, "db")


@virtual
async def test_revocation_by_prefix_asks_no_cluster_about_local_mounts_or_tokens() -> None:
    async with primary_and_secondary(UsersEngine()) as (_, secondary):
        await secondary.ask("update", "sys/mounts/db", {"type": "users", "local": True})
        await secondary.ask("update", "db/config")
        await secondary.ask("read", "db/creds")
        assert not (await revoke_prefix(secondary, "db")).warnings
        response = await revoke_prefix(secondary, "auth/userpass")
        assert response.status == 202
        assert "repeat it on the primary" in response.warnings[-1]


@virtual
async def test_unmount_at_a_secondary_revokes_a_lease_that_is_issued_before_the_primary_commits() -> None:
    engine = UsersEngine()
    async with primary_and_secondary(engine) as (primary, secondary):
        await secondary.ask("update", "sys/mounts/db", {"type": "users"})
        await secondary.ask("update", "db/config")
        raft = primary.cluster.raft
        propose = raft.propose

        async def issue_first(batch: Batch, **options: Any) -> Any:
            if batch.puts:
                raft.propose = propose
                await secondary.ask("read", "db/creds")
            return await propose(batch, **options)

        raft.propose = issue_first
        with pytest.raises(FailedPrecondition, match="the primary or another secondary"):
            await secondary.ask("delete", "sys/mounts/db", timeout_s=30)
        assert raft.propose is propose
        assert engine.users == 0


@virtual
async def test_local_revocation_by_prefix_judges_only_its_own_cluster() -> None:
    engine = UsersEngine()
    async with primary_and_secondary(engine) as (primary, secondary):
        await secondary.ask("update", "sys/mounts/db", {"type": "users"})
        await secondary.ask("update", "db/config")
        await secondary.ask("read", "db/creds")
        with pytest.raises(FailedPrecondition, match="HOLDFAST_REVOKE_LOCAL"):
            await revoke_prefix(primary, "db", secondary)
        await primary.ask("read", "db/creds")
        for cluster, users_left in ((primary, 1), (secondary, 0)):
            cluster.other_clusters = cluster.replication.source.lease_queries
            data = {"sync": True, "local": True}
            response = await cluster.respond("update", "sys/leases/revoke-prefix/db", data, vault_api=True)
            assert engine.users == users_left
            assert not response.status


@virtual
async def test_attention_names_the_clusters_that_it_does_not_cover() -> None:
    async with primary_and_secondary(UsersEngine()) as (primary, secondary):
        for cluster, other in ((primary, "the secondary"), (secondary, "the primary")):
            cluster.other_clusters = cluster.replication.source.lease_queries
            (warning,) = (await cluster.respond("read", "sys/attention")).warnings
            assert f"repeat it on {other}" in warning


class QueueEngine(UsersEngine):
    """Has one user, which an obligation deletes."""

    revokes_in_view = True

    def __init__(self) -> None:
        self.users = 1
        self.is_down = False
        self.removals = Removals(store=ObligationStore("users"), config_path="config", remove=self._remove)

    def paths(self) -> list[PathSpec]:
        return [PathSpec("config", {Operation.UPDATE: OperationSpec(self._queue, "Queue.")}, "Queues a deletion.")]

    async def _queue(self, _ctx: Any, view: StorageView) -> Response:
        await self.removals.store.save(view, "amy", Obligation(description="amy", target={}, account="amy", due=0))
        return Response()

    async def _remove(self, _removal: Removal, _view: StorageView) -> None:
        if self.is_down:
            raise FailedPrecondition("the server is down")
        self.users = 0


@pytest.mark.parametrize("is_caught_up", [True, False])
@virtual
async def test_unmount_at_a_secondary_finishes_the_primarys_queued_deletion(is_caught_up: bool) -> None:
    engine = QueueEngine()
    async with primary_and_secondary(engine) as (primary, secondary):
        await primary.ask("update", "sys/mounts/db", {"type": "users"})
        await secondary.catch_up(primary)
        await primary.ask("update", "db/config")
        if is_caught_up:
            await secondary.catch_up(primary)
        await secondary.ask("delete", "sys/mounts/db")
        assert engine.users == 0
        assert "db/" not in await primary.ask("read", "sys/mounts")


@pytest.mark.parametrize("is_local", [True, False])
@virtual
async def test_secondary_fulfills_an_obligation_after_the_unmount(is_local: bool) -> None:
    engine = QueueEngine()
    engine.is_down = True
    async with primary_and_secondary(engine) as (primary, secondary):
        await primary.ask("update", "sys/mounts/db", {"type": "users", "local": is_local})
        await secondary.catch_up(primary)
        await secondary.ask("update", "db/config")
        await (primary if is_local else secondary).ask("delete", "sys/mounts/db")
        await secondary.catch_up(primary)
        await run_due_work(housekeeper(secondary))
        engine.is_down = False
        await revoke_due_leases(secondary, engine)
        assert engine.users == 0

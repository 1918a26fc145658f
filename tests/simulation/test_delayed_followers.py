"""What a follower forwards when it is far from the leader or has a slow disk. Whole nodes run on virtual time."""

import asyncio
import random
from collections.abc import Awaitable, Callable
from typing import Any

import pytest
from support.virtual.delayed_cluster import ROUND_TRIP_S, SYNC_S, DelayedCluster, set_sync_time
from support.virtual.replication_sim.environment import SimulationLoop, Trace, simulated_environment
from support.virtual.simulated_worker import SimulatedWorker

from holdfast.core.pipeline.call import Limits
from holdfast.core.request import Consistency, Operation, Request, RequestId
from holdfast.proto.errors import NotFound, Overloaded, Sealed, Unauthenticated
from holdfast.server.members.forwarding import CORE_BATCH, CORE_READ

SECRET = "secret/data/slow"
PUT = {"data": {"n": 1}}

in_each_process = pytest.mark.parametrize("process", ["main", "worker"])


def simulate(scenario: Callable[[DelayedCluster, Any], Awaitable[None]], process: str = "main") -> None:
    """Run a scenario with a cluster and a process of its follower."""

    async def run() -> None:
        cluster = DelayedCluster(0, folder, trace)
        async with cluster.started():
            target = cluster.follower
            if process == "worker":
                target = await SimulatedWorker.start(cluster.follower, random.Random(0))
                cluster.follower.before_crash = target.kill
            await scenario(cluster, target)

    with asyncio.Runner(loop_factory=SimulationLoop) as runner:
        trace = Trace(runner.get_loop())
        with simulated_environment(runner.get_loop(), trace) as folder:
            runner.run(run())
    assert not trace.violations


@in_each_process
def test_far_follower_forwards_writes_but_evaluates_the_excess_of_a_burst(process: str) -> None:
    async def scenario(cluster: DelayedCluster, target: Any) -> None:
        await cluster.add_distance()
        await cluster.send(target, "update", SECRET, PUT)
        before = cluster.count_calls(CORE_BATCH)
        async with asyncio.timeout(2.4 * ROUND_TRIP_S):
            await cluster.send(target, "update", SECRET, PUT)
        paths = [f"{SECRET}{number}" for number in range(Limits.far_writes_max + 3)]
        await asyncio.gather(*(cluster.send(target, "update", path, PUT) for path in paths))
        assert cluster.count_calls(CORE_BATCH) - before == 3

    simulate(scenario, process)


def test_wrapped_reads_of_one_secret_overlap_and_are_not_starved_by_its_writers() -> None:
    async def scenario(cluster: DelayedCluster, _follower: Any) -> None:
        leader = cluster.leader

        async def read_wrapped() -> set[str]:
            responses = await asyncio.gather(*(cluster.send(leader, "read", SECRET, wrap_ttl_s=60) for _ in range(20)))
            return {response.wrap_info["token"] for response in responses}

        async def write_until(reading: asyncio.Task[set[str]]) -> None:
            while not reading.done():
                await cluster.send(leader, "update", SECRET, PUT)

        await cluster.add_distance()
        await cluster.send(leader, "update", SECRET, PUT)
        async with asyncio.timeout(3 * ROUND_TRIP_S):
            tokens = await read_wrapped()
        reading = asyncio.create_task(read_wrapped())
        await asyncio.gather(write_until(reading), write_until(reading))
        tokens |= await reading
        assert len(tokens) == 40
        for token in tokens:
            assert (await cluster.send(leader, "update", "sys/wrapping/unwrap", token=token)).data["data"] == {"n": 1}

    simulate(scenario)


@in_each_process
def test_overlapping_wrapped_reads_are_current_and_a_retry_gets_the_same_token(process: str) -> None:
    async def scenario(cluster: DelayedCluster, follower: Any) -> None:
        acknowledged = 0

        async def write() -> None:
            nonlocal acknowledged
            for number in range(1, 6):
                await cluster.send(cluster.leader, "update", SECRET, {"data": {"n": number}})
                acknowledged = number

        async def read_twice(sequence: int) -> str:
            await asyncio.sleep(sequence * ROUND_TRIP_S / 2)
            oldest = acknowledged
            options = {"wrap_ttl_s": 60, "request_id": RequestId(bytes(16), sequence)}
            targets = (cluster.leader, follower)
            responses = await asyncio.gather(*(cluster.send(target, "read", SECRET, **options) for target in targets))
            (token,) = {response.wrap_info["token"] for response in responses}
            unwrapped = await cluster.send(cluster.leader, "update", "sys/wrapping/unwrap", token=token)
            assert unwrapped.data["data"]["n"] >= oldest
            return token

        async def list_accessors() -> set[str]:
            return set((await cluster.send(cluster.leader, "list", "auth/token/accessors")).data["keys"])

        await cluster.add_distance()
        await cluster.send(cluster.leader, "update", SECRET, {"data": {"n": 0}})
        before = await list_accessors()
        _, *tokens = await asyncio.gather(write(), *map(read_twice, range(1, 21)))
        assert len(set(tokens)) == 20
        assert await list_accessors() == before

    simulate(scenario, process)


@in_each_process
def test_far_write_that_begins_like_a_read_only_route_needs_no_barrier(process: str) -> None:
    async def scenario(cluster: DelayedCluster, target: Any) -> None:
        await cluster.send(target, "update", "sys/auth/machines", {"type": "approle"})
        await cluster.send(target, "update", "auth/machines/role/app", {})
        await cluster.add_distance()
        await cluster.send(target, "update", SECRET, PUT)
        for path, data in (("auth/machines/role/app/secret-id", {}), (f"{SECRET}/role/app", PUT)):
            async with asyncio.timeout(2.4 * ROUND_TRIP_S):
                assert (await cluster.send(target, "update", path, data)).data

    simulate(scenario, process)


@in_each_process
def test_requests_do_not_wait_for_a_followers_slow_disk(process: str) -> None:
    async def scenario(cluster: DelayedCluster, target: Any) -> None:
        await cluster.slow_down(cluster.follower)
        await cluster.send(target, "read", SECRET)
        async with asyncio.timeout(SYNC_S / 2):
            await cluster.send(target, "update", SECRET, PUT)
            assert (await cluster.send(target, "read", SECRET)).data["data"] == PUT["data"]
            token = (await cluster.send(target, "update", "auth/token/create", {"num_uses": 2})).auth["client_token"]
            for _ in range(2):
                await cluster.send(target, "read", SECRET, token=token)
            with pytest.raises(Unauthenticated):
                await cluster.send(target, "read", SECRET, token=token)

    simulate(scenario, process)


def test_batches_do_not_wait_for_a_followers_slow_disk() -> None:
    async def scenario(cluster: DelayedCluster, target: Any) -> None:
        core = target.node.requests.core
        paths = (SECRET, "secret/data/missing")
        requests = [Request(operation=Operation.READ, path=p, token=cluster._root, as_stored=True) for p in paths]
        await cluster.send(target, "update", SECRET, PUT)
        await core.read_all(requests)
        assert await core.read_batch({0: requests[0]})
        await cluster.slow_down(target)
        async with asyncio.timeout(SYNC_S / 2):
            await cluster.send(target, "update", SECRET, PUT)
            assert not await core.read_batch({0: requests[0]})
            found, missing = await core.read_all(requests)
        assert found.data["data"] == PUT["data"]
        assert isinstance(missing, NotFound)

    simulate(scenario)


def test_stale_system_unauthenticated_and_sealed_reads_are_not_forwarded() -> None:
    async def scenario(cluster: DelayedCluster, target: Any) -> None:
        await cluster.slow_down(target)
        await cluster.send(target, "read", SECRET, consistency=Consistency.STALE)
        await cluster.send(target, "read", "sys/mounts")
        with pytest.raises(Unauthenticated):
            await cluster.send(target, "read", SECRET, token="")
        await cluster.send(target, "update", "sys/seal")
        with pytest.raises(Sealed):
            await cluster.send(target, "read", SECRET)
        assert cluster.count_calls(CORE_READ) == 0

    simulate(scenario)


@pytest.mark.parametrize("leader", ["serves", "hangs"])
def test_forwarded_read_is_current_and_counted_once(leader: str) -> None:
    async def scenario(cluster: DelayedCluster, target: Any) -> None:
        quota = {"path": "secret/data/limited", "rate": 1, "interval": "1h"}
        await cluster.send(target, "update", "sys/quotas/rate-limit/one", quota)
        await cluster.slow_down(target)
        handlers = cluster.leader.node.endpoint.member_handlers
        if leader == "hangs":
            handlers[CORE_READ] = lambda *_: asyncio.Event().wait()
        await cluster.send(cluster.leader, "update", quota["path"], PUT)
        assert (await cluster.send(target, "read", quota["path"])).data["data"] == PUT["data"]
        with pytest.raises(Overloaded):
            await cluster.send(target, "read", quota["path"])

    simulate(scenario)


def test_slow_disk_is_reported_until_it_recovers_and_the_node_stays_ready() -> None:
    async def scenario(cluster: DelayedCluster, target: Any) -> None:
        await cluster.slow_down(target)
        status = (await cluster.send(target, "read", "sys/seal-status")).data
        assert (status["slow_disk"], status["ready"]) == (True, True)
        assert "500 ms" in status["next_step"]
        metrics = {family.name: family.samples for family in target.node.base.metrics.families()}
        assert metrics["holdfast_slow_disk"][0].value == 1
        assert metrics["holdfast_log_sync_seconds"][0].value == pytest.approx(SYNC_S, rel=0.01)
        set_sync_time(target, 0.001)
        await asyncio.sleep(6)
        assert "slow_disk" not in (await cluster.send(target, "read", "sys/seal-status")).data

    simulate(scenario)

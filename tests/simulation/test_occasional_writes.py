"""Occasional writes share log entries, and sequential writers lose nothing by it. Whole nodes run on virtual time."""

import asyncio
import itertools
import random
from collections.abc import Awaitable, Callable
from typing import Any

import pytest
from support.virtual.delayed_cluster import DelayedCluster
from support.virtual.replication_sim.environment import SimulationLoop, Trace, simulated_environment

from holdfast.cluster.raft.timing import Timing
from holdfast.core.pipeline.call import Limits
from holdfast.proto.errors import Overloaded, PermissionDenied, Unauthenticated
from holdfast.server.members.forwarding import CORE_BATCH, CORE_REQUEST

PUT = {"data": {"n": 1}}
CONNECTIONS = 48


class Writers(DelayedCluster):
    """Sends writes, by default each to a new secret."""

    numbers = itertools.count()

    @property
    def last_index(self) -> int:
        return self.leader.running_node().consensus.raft.applied_index()

    async def put(self, target: Any, address: str, path: str = "", **more: Any) -> float:
        """Return the write's latency."""
        began_s = self._clock()
        path = path or f"secret/data/{next(self.numbers)}"
        await self.send(target, "update", path, PUT, remote_address=address, **more)
        return self._clock() - began_s

    async def put_at_rate(self, per_second: float, count: int) -> list[float]:
        """Write at random times, on connections to all nodes that take turns. Return the latencies."""
        writes = []
        for number in range(count):
            await asyncio.sleep(self._rng.expovariate(per_second))
            target = self._nodes[number % len(self._nodes)]
            writes.append(asyncio.create_task(self.put(target, f"10.0.0.1:{1000 + number % CONNECTIONS}")))
        return await asyncio.gather(*writes)

    async def create_token(self, **fields: Any) -> str:
        return (await self.send(self.leader, "update", "auth/token/create", fields)).auth["client_token"]


def simulate(scenario: Callable[[Writers], Awaitable[None]]) -> None:
    async def run() -> None:
        cluster = Writers(0, folder, trace)
        async with cluster.started():
            await scenario(cluster)

    with asyncio.Runner(loop_factory=SimulationLoop) as runner:
        trace = Trace(runner.get_loop())
        with simulated_environment(runner.get_loop(), trace) as folder:
            runner.run(run())
    assert not trace.violations


def test_writes_at_a_moderate_rate_are_forwarded_and_share_entries() -> None:
    async def scenario(cluster: Writers) -> None:
        alone_s = await cluster.put(cluster.follower, "10.0.0.2:1")
        await cluster.put_at_rate(200, CONNECTIONS)
        index = cluster.last_index
        batches = cluster.count_calls(CORE_BATCH)
        latencies_s = await cluster.put_at_rate(200, 150)
        assert cluster.last_index - index < 150 * 0.55
        assert cluster.count_calls(CORE_BATCH) - batches < 150 * 0.05
        assert max(latencies_s) < alone_s + 2 * Timing.gather_s

    simulate(scenario)


def test_sequential_writers_do_not_wait() -> None:
    """The control has no client addresses, like the node's own writes, which never wait."""
    ports = itertools.count(1000)
    addresses: dict[str, Callable[[int], str]] = {
        "control": lambda _writer: "",
        "open connections": lambda writer: f"10.0.0.1:{writer}",
        "one multiplexed connection": lambda _writer: "10.0.0.2:1",
        "a new connection each time": lambda _writer: f"10.0.0.3:{next(ports)}",
    }

    async def scenario(cluster: Writers) -> None:
        async def write(writer: int, address_of: Callable[[int], str], pause_s_max: float) -> float:
            """Return the duration of a sequence after its first write, which is occasional."""
            rng = random.Random(writer)
            await cluster.put(cluster.leader, address_of(writer))
            duration_s = 0.0
            for _ in range(5):
                pause_s = rng.uniform(0, pause_s_max)
                await asyncio.sleep(pause_s)
                duration_s += pause_s + await cluster.put(cluster.leader, address_of(writer))
            return duration_s

        for writers, pause_s_max in [(1, 0.0), (4, 0.0), (4, 0.02), (10, 0.04)]:
            durations_s = {}
            for name, address_of in addresses.items():
                await asyncio.sleep(0.2)
                durations_s[name] = sum(
                    await asyncio.gather(*(write(n, address_of, pause_s_max) for n in range(writers)))
                )
            assert max(durations_s.values()) < durations_s["control"] * 1.05, (writers, pause_s_max, durations_s)

    simulate(scenario)


def test_waiting_stops_when_it_gathers_nothing() -> None:
    async def scenario(cluster: Writers) -> None:
        tokens = [await cluster.create_token() for _ in range(20)]
        await cluster.put_at_rate(200, 2 * CONNECTIONS)
        latencies_s = [
            await cluster.put(cluster.leader, f"10.0.1.{number}:1", token=token) for number, token in enumerate(tokens)
        ]
        assert max(latencies_s[:5]) > Timing.gather_s * 0.9
        assert max(latencies_s[-5:]) < Timing.gather_s / 2

    simulate(scenario)


def test_the_queue_of_one_secret_does_not_wait_beside_other_writes() -> None:
    async def scenario(cluster: Writers) -> None:
        tokens = [await cluster.create_token() for _ in range(20)]
        await cluster.put_at_rate(200, CONNECTIONS)
        others = asyncio.create_task(cluster.put_at_rate(200, CONNECTIONS))
        writes = [
            cluster.put(cluster.leader, f"10.0.1.{number}:1", "secret/data/shared", token=token)
            for number, token in enumerate(tokens)
        ]
        assert max(await asyncio.gather(*writes)) < len(tokens) * Timing.gather_s * 0.6
        await others

    simulate(scenario)


def test_a_follower_evaluates_sequences_and_the_excess_of_a_burst() -> None:
    async def scenario(cluster: Writers) -> None:
        tokens = [await cluster.create_token() for _ in range(Limits.near_writes_max + 3)]
        before = cluster.count_calls(CORE_BATCH)
        for _ in range(3):
            await cluster.put(cluster.follower, "10.0.0.1:1")
        assert cluster.count_calls(CORE_BATCH) - before == 2
        await asyncio.gather(
            *(cluster.put(cluster.follower, f"10.0.1.{number}:1", token=token) for number, token in enumerate(tokens))
        )
        assert cluster.count_calls(CORE_BATCH) - before == 2 + 3

    simulate(scenario)


def test_restrictions_of_a_forwarded_write_use_the_address_of_its_client() -> None:
    async def scenario(cluster: Writers) -> None:
        async def put(address: str, path: str, **more: Any) -> None:
            await asyncio.sleep(0.2)
            await cluster.put(cluster.follower, address, f"secret/data/{path}", **more)

        inside, outside = "192.0.2.1:1", "198.51.100.1:1"
        settings = {
            "sys/network-rules/rule/r": {"path": "secret/guarded", "cidrs": "192.0.2.0/24", "mode": "enforced"},
            "sys/quotas/rate-limit/q": {"path": "secret/data/limited", "rate": 2, "interval": "1h"},
            "auth/token/roles/bound": {"token_bound_cidrs": "192.0.2.0/24"},
        }
        for path, fields in settings.items():
            await cluster.send(cluster.leader, "update", path, fields, remote_address=inside)
        bound = (await cluster.send(cluster.leader, "update", "auth/token/create/bound")).auth["client_token"]
        batches = cluster.count_calls(CORE_BATCH)
        forwarded = cluster.count_calls(CORE_REQUEST)

        await put(inside, "guarded")
        with pytest.raises(PermissionDenied):
            await put(outside, "guarded")
        await put(inside, "other", token=bound)
        with pytest.raises(Unauthenticated):
            await put(outside, "other", token=bound)
        await put(inside, "limited")
        await put(inside, "limited")
        with pytest.raises(Overloaded):
            await put(inside, "limited")
        await put(outside, "limited")

        assert cluster.count_calls(CORE_BATCH) == batches
        assert cluster.count_calls(CORE_REQUEST) - forwarded == 7
        assert (await cluster.send(cluster.leader, "read", "secret/data/limited")).data["metadata"]["version"] == 3

    simulate(scenario)

"""The provider manager: health checks while unsealed, and auto-unseal while sealed."""

import asyncio
import gc
import weakref
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
from structlog.testing import capture_logs
from support.node.local_consensus import LocalConsensus
from support.node.providers import Vaults, entries, eventually, spec
from support.node.seal_managers import Clock, initialized, manager_of, stream, unsealed

from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal.providers.contract import Health, ProviderError
from holdfast.cluster.seal.providers.health import HealthTable
from holdfast.cluster.seal.providers.manager import ProviderManager
from holdfast.cluster.seal.providers.records import PROVIDERS_KEY, ProviderList
from holdfast.cluster.seal.providers.wraps import ProviderWraps
from holdfast.cluster.seal.seal import SealManager
from holdfast.cluster.seal.shares import Shares
from holdfast.proto.errors import Fatal, NotFound
from holdfast.storage.batch import Batch, Put

NEVER_S = 3600.0


class Rig:
    seal: SealManager
    shares: Shares

    def __init__(self, vaults: Vaults) -> None:
        self.consensus = LocalConsensus()
        self.vaults = vaults
        self.fatal: list[Fatal] = []
        self.unsealed: list[tuple[str, str]] = []
        self.wall = Clock(1000.0)

    async def load(self, interval_s: float = NEVER_S) -> None:
        self.seal = await manager_of(self.consensus)
        self.shares = await initialized(self.seal)
        await unsealed(self.seal, self.shares)
        self.runtime = Runtime(
            asyncio.get_running_loop().time, self.wall, random_bytes=stream("keeper"), on_fatal=self.fatal.append
        )
        self.wraps = ProviderWraps(
            self.seal,
            self.consensus,
            node_id="node-1",
            credentials=entries("a", "b").get,
            runtime=self.runtime,
            calls=self.vaults,
        )
        await self.wraps.add(spec("a", 1), timeout_s=5)
        await self.wraps.add(spec("b", 2), timeout_s=5)
        self.keeper = ProviderManager(
            self.wraps,
            self.seal,
            self.consensus,
            interval_s=interval_s,
            runtime=self.runtime,
            confirm_unseal=lambda: asyncio.sleep(0, True),
            on_unsealed=lambda name, kind: self.unsealed.append((name, kind)),
        )
        self.keeper.start()

    async def until(self, name: str, health: Health) -> None:
        await eventually(lambda: (name, health) in [(status.name, status.health) for status in self.keeper.statuses])


@asynccontextmanager
async def loaded(*, interval_s: float = NEVER_S, timeout_s: float = 30.0) -> AsyncIterator[Rig]:
    rig = Rig(Vaults(timeout_s))
    await rig.load(interval_s)
    try:
        async with asyncio.timeout(60):
            yield rig
    finally:
        await rig.keeper.stop()
        await rig.keeper.stop()
        await rig.seal.close()


async def test_health_checks_repeat_and_report_only_changes() -> None:
    async with loaded(interval_s=0.02) as rig:
        await rig.until("a", Health.HEALTHY)
        with capture_logs() as logs:
            rig.wall.now_s = 2000.0
            rig.vaults["a"].failing = ProviderError(Health.REJECTED, "the token was revoked")
            await rig.until("a", Health.REJECTED)
            asked = len(rig.vaults["a"].calls)
            await eventually(lambda: len(rig.vaults["a"].calls) >= asked + 5)
            rig.vaults["a"].failing = None
            await rig.until("a", Health.HEALTHY)
        a, b = rig.keeper.statuses
        assert (a.succeeded_s, b.health) == (2000.0, Health.HEALTHY)
        told = [(log["provider"], log["health"]) for log in logs if log["event"] == "seal_provider_health"]
        assert told == [("a", "refused"), ("a", "healthy")]


async def test_health_checks_continue_after_unexpected_error() -> None:
    async with loaded(interval_s=0.02) as rig:
        stored, failures = rig.wraps.stored, [RuntimeError("unforeseen")]

        async def failing() -> ProviderList:
            if failures:
                raise failures.pop()
            return await stored()

        rig.wraps.stored = failing  # type: ignore[method-assign]
        await eventually(lambda: not failures)
        asked = len(rig.vaults["a"].calls)
        await eventually(lambda: len(rig.vaults["a"].calls) >= asked + 5)


async def test_failed_provider_retains_last_success_time() -> None:
    async with loaded() as rig:
        await rig.until("a", Health.HEALTHY)
        rig.wall.now_s = 5000.0
        rig.vaults["a"].failing = ProviderError(Health.UNREACHABLE, "down")
        status = await rig.keeper.test("a")
        assert (status.health, status.message) == (Health.UNREACHABLE, "down")
        assert (status.checked_s, status.succeeded_s) == (5000.0, 1000.0)
        with pytest.raises(NotFound):
            await rig.keeper.test("c")


async def test_auto_unseal_tries_providers_in_order() -> None:
    async with loaded() as rig:
        await rig.until("b", Health.HEALTHY)
        rig.seal.seal("test")
        rig.vaults["a"].calls.clear()
        rig.vaults["b"].calls.clear()
        await rig.keeper.unseal(lambda: rig.seal.sealed)
        assert not rig.seal.sealed
        assert (rig.vaults["a"].calls[0], rig.vaults["b"].calls[:1]) in (("unwrap", []), ("unwrap", ["unwrap"]))
        rig.seal.seal("test")
        rig.vaults["a"].failing = ProviderError(Health.UNREACHABLE, "down")
        with capture_logs() as logs:
            await rig.keeper.unseal(lambda: rig.seal.sealed)
        assert not rig.seal.sealed
        assert [log["provider"] for log in logs if log["event"] == "unsealed_by_provider"] == ["b"]
        assert rig.unsealed == [("a", "age"), ("b", "age")]
        assert rig.keeper.statuses[0].health is Health.UNREACHABLE


async def test_all_providers_failing_leaves_node_sealed_and_shares_work() -> None:
    async with loaded() as rig:
        await rig.until("b", Health.HEALTHY)
        rig.seal.seal("test")
        rig.vaults["a"].key ^= 1
        rig.vaults["b"].failing = ProviderError(Health.TIMEOUT, "silence")
        await rig.keeper.unseal(lambda: rig.seal.sealed)
        assert rig.seal.sealed
        assert [status.health for status in rig.keeper.statuses] == [Health.WRONG_KEY, Health.TIMEOUT]
        await unsealed(rig.seal, rig.shares)
        assert not rig.fatal


async def test_wrap_of_another_root_key_neither_unseals_nor_stops_node() -> None:
    async with loaded() as rig:
        renewal = await rig.wraps.renewed(b"another root key of 32 bytes....")
        await rig.consensus.propose(Batch(puts=renewal.puts, preconditions=renewal.preconditions), timeout_s=5)
        rig.seal.seal("test")
        await rig.keeper.unseal(lambda: rig.seal.sealed)
        assert rig.seal.sealed
        assert {status.health for status in rig.keeper.statuses} == {Health.WRONG_KEY}
        assert not rig.fatal


async def test_late_provider_response_does_not_unseal() -> None:
    async with loaded() as rig:
        await rig.until("b", Health.HEALTHY)
        rig.seal.seal("test")
        gate = rig.vaults["a"].gate = asyncio.Event()
        wanted = True
        attempt = asyncio.create_task(rig.keeper.unseal(lambda: wanted))
        rig.vaults["a"].calls.clear()
        await eventually(lambda: bool(rig.vaults["a"].calls))
        wanted = False
        gate.set()
        await attempt
        assert rig.seal.sealed


async def test_hanging_provider_blocks_neither_fallback_nor_shutdown() -> None:
    async with loaded(timeout_s=0.5) as rig:
        await rig.until("b", Health.HEALTHY)
        rig.seal.seal("test")
        rig.vaults["a"].gate = asyncio.Event()
        await rig.keeper.unseal(lambda: rig.seal.sealed)
        assert not rig.seal.sealed
        assert rig.keeper.statuses[0].health is Health.TIMEOUT


async def test_added_provider_is_checked_and_removed_provider_is_dropped() -> None:
    async with loaded() as rig:
        await rig.until("b", Health.HEALTHY)
        await rig.wraps.remove("a", timeout_s=5)
        await eventually(lambda: [status.name for status in rig.keeper.statuses] == ["b"])
        await rig.wraps.add(spec("a", 3), timeout_s=5)
        await rig.until("a", Health.HEALTHY)
        assert [status.name for status in rig.keeper.statuses] == ["b", "a"]


async def test_provider_changes_are_seen_while_check_hangs() -> None:
    async with loaded(timeout_s=NEVER_S) as rig:
        await rig.until("b", Health.HEALTHY)
        vault = rig.vaults["a"]
        vault.gate = asyncio.Event()
        asked = len(vault.calls)
        rig.keeper._wake.set()
        await eventually(lambda: len(vault.calls) > asked)
        await rig.wraps.remove("b", timeout_s=5)
        await eventually(lambda: [status.name for status in rig.keeper.statuses] == ["a"])


async def test_corrupt_provider_record_stops_node() -> None:
    async with loaded() as rig:
        await rig.until("b", Health.HEALTHY)
        await rig.consensus.propose(Batch(puts=(Put(PROVIDERS_KEY, b"\x01\xc1"),)), timeout_s=5)
        await eventually(lambda: bool(rig.fatal))


async def test_status_of_replaced_provider_is_dropped() -> None:
    async with loaded() as rig:
        providers = await rig.wraps.stored()
        table = HealthTable()
        table.keep(providers)
        record = providers.providers[0]
        assert table.report(record, Health.HEALTHY, "", began_s=0.9, now_s=1.0, duration_s=0.1)
        assert not table.report(record, Health.HEALTHY, "", began_s=1.9, now_s=2.0, duration_s=0.1)
        await rig.wraps.remove("a", timeout_s=5)
        await rig.wraps.add(spec("a", 7), timeout_s=5)
        table.keep(await rig.wraps.stored())
        assert not table.report(record, Health.REJECTED, "late", began_s=2.9, now_s=3.0, duration_s=0.1)
        status = table.find("a")
        assert status is not None
        assert (status.health, status.priority) == (Health.UNCHECKED, 7)


async def test_superseded_health_check_is_not_reported() -> None:
    async with loaded() as rig:
        await rig.until("b", Health.HEALTHY)
        vault = rig.vaults["a"]
        gate = vault.gate = asyncio.Event()
        asked = len(vault.calls)
        overtaken = asyncio.create_task(rig.keeper.test("a"))
        await eventually(lambda: len(vault.calls) > asked)
        vault.gate, vault.failing = None, ProviderError(Health.REJECTED, "the token was revoked")
        assert (await rig.keeper.test("a")).health is Health.REJECTED
        vault.failing = None
        gate.set()
        assert (await overtaken).health is Health.REJECTED


async def test_seal_cancels_running_checks() -> None:
    async with loaded() as rig:
        await rig.until("b", Health.HEALTHY)
        vault = rig.vaults["a"]
        vault.gate = asyncio.Event()
        asked = len(vault.calls)
        rig.keeper._wake.set()
        await eventually(lambda: len(vault.calls) > asked)
        (check,) = [check for check in rig.keeper._checks if not check.done()]
        rig.seal.seal("test")
        await asyncio.wait({check})
        assert check.cancelled()
        vault.gate.set()
        await unsealed(rig.seal, rig.shares)
        asked = len(vault.calls)
        await eventually(lambda: len(vault.calls) > asked)


async def test_seal_discards_key_received_by_health_check() -> None:
    responses: weakref.WeakSet[asyncio.Event] = weakref.WeakSet()

    async def wait_for_the_process_to_exit(_request) -> bytes:
        response = asyncio.Event()  # represents the wrapping key, a local variable of the real call
        responses.add(response)
        await response.wait()
        return b""

    async with loaded() as rig:
        rig.vaults["a"].answer = wait_for_the_process_to_exit
        await eventually(lambda: bool(responses))
        rig.seal.seal("by the test")
        for _ in range(20):
            await asyncio.sleep(0)
        gc.collect()
        assert not responses

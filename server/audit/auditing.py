"""Node-level auditing: events without a request, device tests and search."""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress

import msgspec
import structlog

from holdfast.cluster.fail_stop import is_local_damage
from holdfast.cluster.peer.calls import PeerCalls, serve_member
from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.common.tasks import BackgroundTasks
from holdfast.core.audit.devices import TEST_S, AuditDevices, enabled_devices
from holdfast.core.audit.table import TABLE_PATH, Device, select_recording
from holdfast.core.audit_search.cluster import ClusterSearch
from holdfast.core.audit_search.failures import DeviceFailures
from holdfast.core.audit_search.lost_logs import Serving
from holdfast.core.audit_search.node import NodeSearch
from holdfast.proto.errors import HoldfastError
from holdfast.server.audit.fitness import AuditFitness
from holdfast.server.audit.lost_logs import LostLogsRecorder
from holdfast.server.audit.search import SearchPeers
from holdfast.server.audit.settings import DeviceSettings
from holdfast.server.audit.successor_check import SuccessorCheck
from holdfast.server.members.forwarding import call_member
from holdfast.server.telemetry.metrics import Metrics
from holdfast.storage.barrier import Barrier
from holdfast.storage.decoding import decode_message
from holdfast.storage.transaction import Transaction

TEST_CALL = "audit-device-test"

CLOSE_TIMEOUT_S = 10.0
"""How long a shutdown waits for the devices. Each acknowledged entry has been stored by then."""

log = structlog.stdlib.get_logger(__name__)


class _Test(msgspec.Struct, frozen=True, array_like=True):
    path: str
    device: Device


class Auditing:
    """The audit devices of one node. barrier: returns the unsealed barrier, or raises Sealed.

    other_clusters: returns the other clusters that serve requests, as `Serving.clusters`.
    """

    def __init__(
        self,
        *,
        node_id: str,
        consensus: Consensus,
        barrier: Callable[[], Barrier],
        metrics: Metrics,
        runtime: Runtime,
        calls: PeerCalls,
        settings: DeviceSettings,
        failures: DeviceFailures,
        other_clusters: Callable[[], Mapping[str, str]] = dict,
    ) -> None:
        self._other_clusters = other_clusters
        self._node_id = node_id
        self._calls = calls
        serve_member(calls, TEST_CALL, self._serve_test, runtime.on_fatal)
        self.devices = AuditDevices(
            **settings,
            node_id=node_id,
            runtime=runtime,
            on_failure=self._device_failed,
            on_outage=lambda: self.fitness.record_outage(),
            test_on_peers=self._test_on_peers,
            measurements=metrics.process.core,
        )
        self._local_search = NodeSearch(
            node_id,
            self.devices.types,
            lambda: Transaction(consensus, barrier()),
            declared=self.devices.declared,
            drill_device=self.devices.drill_device,
            drain=self.devices.drain,
            failures=failures,
        )
        peers = SearchPeers(self._local_search, calls, self._other_members, runtime.on_fatal)
        self.search = ClusterSearch(self._local_search, peers, self._describe_serving)
        self.lost_logs = LostLogsRecorder(self._describe_serving, consensus, barrier, runtime)
        self._metrics = metrics
        self._consensus = consensus
        self._barrier = barrier
        self._runtime = runtime
        self.fitness = AuditFitness(
            devices=self.devices,
            consensus=consensus,
            barrier=barrier,
            runtime=runtime,
            calls=calls,
        )
        self.successors = SuccessorCheck(
            devices=self.devices,
            consensus=consensus,
            barrier=barrier,
            runtime=runtime,
            calls=calls,
        )
        self._first_entry: asyncio.Task[None] | None = None
        self._tasks = BackgroundTasks()

    def event(self, name: str, **data: str) -> None:
        """Record a node-initiated event in the background."""
        self._tasks.spawn(self._event(name, data))

    async def can_audit(self) -> bool:
        """Return whether an audit device accepts a test entry on this node, or none is enabled. Raises Sealed."""
        return await self.devices.can_record(Transaction(self._consensus, self._barrier()))

    async def is_audited(self) -> bool | None:
        """Return whether this node has an audit device, or None if it cannot read the device table."""
        try:
            record = await Transaction(self._consensus, self._barrier()).get(TABLE_PATH)
            return bool(select_recording(enabled_devices(record, self.devices.declared)))
        except HoldfastError as error:
            if is_local_damage(error):
                raise
            return None

    def on_unsealed(self) -> None:
        """Record in the background that the node was unsealed. This is also the first test of its devices."""
        self._first_entry = self._tasks.spawn(self._event("unsealed", {}))

    async def confirm_outage(self) -> bool:
        """Return whether no audit device accepts entries on this node."""
        if self._first_entry is not None and not self._first_entry.done():
            await asyncio.wait([self._first_entry])
        return await self.devices.confirm_outage()

    def on_sealed(self, reason: str) -> None:
        """Notify the audit devices that the node was sealed."""
        self.devices.sealed(reason)

    async def stop(self) -> None:
        """Wait for pending audit events, then close the audit devices. A device that hangs is left open."""
        await self.fitness.stop()
        await self.successors.stop()
        try:
            async with asyncio.timeout(CLOSE_TIMEOUT_S):
                while self._tasks:
                    await self._tasks.wait()
                await self.devices.close()
        except TimeoutError:
            log.warning("audit_devices_not_closed", advice="check the devices' destinations: one does not respond")

    def _other_members(self) -> list[str]:
        return sorted({peer.member.node_id for peer in self._consensus.status().peers} - {self._node_id})

    def _describe_serving(self) -> Serving:
        status = self._consensus.status()
        return Serving(
            history=f"{status.history_id}/{status.restored_index}",
            nodes=frozenset(peer.member.node_id for peer in status.peers),
            clusters=dict(self._other_clusters()),
            declared=frozenset(declared.device.uuid for declared in self.devices.declared.values()),
        )

    def _device_failed(self, device: str, error: str) -> None:
        self._metrics.audit_failure(device, error)
        self._local_search.failures.note(device, self._runtime.now())

    async def _test_on_peers(self, path: str, device: Device) -> tuple[Mapping[str, str], Sequence[str]]:
        """Test a device on the other members. Return the failures by node id, and the ids of unreachable members."""
        payload = msgspec.msgpack.encode(_Test(path, device))
        others = self._other_members()

        async def ask(node_id: str) -> str | None:
            try:
                return (await call_member(self._calls, node_id, TEST_CALL, payload, timeout_s=TEST_S)).decode()
            except HoldfastError:
                return None

        results = dict(zip(others, await asyncio.gather(*map(ask, others)), strict=True))
        return {node: failure for node, failure in results.items() if failure}, [
            n for n, failure in results.items() if failure is None
        ]

    async def _serve_test(self, caller: str, payload: bytes) -> bytes:
        test = decode_message(payload, _Test, "a test of an audit device")
        await self._consensus.read_barrier(timeout_s=TEST_S)
        txn = Transaction(self._consensus, self._barrier())
        return (await self.devices.test_here(txn, test.path, test.device)).encode()

    async def _event(self, name: str, data: dict[str, str]) -> None:
        with suppress(HoldfastError):  # if the node was sealed meanwhile, use the devices that are still open
            await self.devices.current(Transaction(self._consensus, self._barrier()))
        await self.devices.event(name, data)

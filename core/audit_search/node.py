"""Searches this node's audit log in a scanner process, for this node or for a peer."""

import asyncio
import sys
import threading
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path
from subprocess import DEVNULL, PIPE, Popen
from time import monotonic

import msgspec

from holdfast.common.path_threads import run_for_path
from holdfast.common.tasks import shield
from holdfast.core.audit import table
from holdfast.core.audit.devices import DRILL_DEVICE_PATH, DeclaredDevice, enabled_devices
from holdfast.core.audit.table import Device
from holdfast.core.audit_search.failures import DeviceFailures
from holdfast.core.audit_search.messages import Gap, GapReason, Query, Result, ScanJob
from holdfast.core.drill import is_drill
from holdfast.core.plugin.internal.audit_device import AuditDeviceType, WritesLogFile
from holdfast.proto.errors import NotFound, Overloaded, Unavailable
from holdfast.storage.transaction import Transaction

SCANS_MAX, WAITING_MAX = 2, 8
"""The number of scanner processes that a node runs at once, and the number of searches that may wait for one."""

KILL_AFTER_S = 2.0
"""How long after its deadline a scanner is killed, for example because the disk hangs."""

_SCANNER = "holdfast.core.audit_search.scanner"

Scan = Callable[[ScanJob], Awaitable[Result]]


async def scan_in_process(job: ScanJob) -> Result:
    """Run a job in a new scanner process, which is killed if the call is cancelled. Raises Unavailable."""
    try:
        # uvloop would fork, which blocks the node in proportion to its memory and then makes it copy every page that it
        # writes. Popen uses vfork.
        process = Popen([sys.executable, "-P", "-m", _SCANNER], stdin=PIPE, stdout=PIPE, stderr=DEVNULL)  # noqa: ASYNC220, S603
    except OSError as error:
        raise Unavailable(f"cannot start the scanner process: {error.strerror}") from None
    owner = threading.Lock()  # whoever takes it closes the pipes and reaps the process

    def exchange() -> bytes:
        return process.communicate(msgspec.msgpack.encode(job))[0] if owner.acquire(blocking=False) else b""

    try:  # shielded, so that the thread reaps a killed process
        output = await shield(run_for_path(("audit search", job.file), exchange, threads_max=SCANS_MAX))
    except asyncio.CancelledError, Unavailable:
        process.kill()
        if owner.acquire(blocking=False):
            process.communicate()  # it has no job, so no disk delays its exit
        raise
    if process.returncode:
        raise Unavailable(f"the scanner process exited with status {process.returncode}")
    return await asyncio.to_thread(msgspec.msgpack.decode, output, type=Result)


class NodeSearch:
    """Searches the log files of this node's audit devices.

    types, declared, drill_device: as for AuditDevices.
    transaction: begins a transaction on the local state, or raises Sealed.
    drain: `AuditDevices.drain`. A request waits only for the fastest device, which may not be the searched one.
    """

    def __init__(
        self,
        node_id: str,
        types: Mapping[str, AuditDeviceType],
        transaction: Callable[[], Transaction],
        scan: Scan = scan_in_process,
        declared: Mapping[str, DeclaredDevice] | None = None,
        drill_device: DeclaredDevice | None = None,
        drain: Callable[[str], Awaitable[None]] | None = None,
        failures: DeviceFailures | None = None,
    ) -> None:
        self._drain = drain
        self._drill_device = drill_device
        self.node_id = node_id
        self._types = types
        self._declared = declared or {}
        self._transaction = transaction
        self._scan = scan
        self._scanners = asyncio.Semaphore(SCANS_MAX)
        self._searches = 0
        self.failures = failures or DeviceFailures()

    async def devices(self, txn: Transaction) -> Mapping[str, Device]:
        """Return this node's audit devices by path."""
        if self._drill_device is not None and await is_drill(txn):
            return {DRILL_DEVICE_PATH: self._drill_device.device}
        return enabled_devices(await txn.get(table.TABLE_PATH), self._declared)

    def log_file(self, device: Device) -> Path | None:
        """Return the file that a device writes on this node, or None if the device cannot be searched."""
        kind: object = self._types.get(device.type)
        return kind.log_file(device.settings, node_id=self.node_id) if isinstance(kind, WritesLogFile) else None

    async def search(self, device_uuid: str, query: Query, timeout_s: float) -> Result:
        """Search a device's log, for at most `timeout_s` plus KILL_AFTER_S.

        Raises Sealed, Overloaded, Unavailable, and NotFound if this node does not know the device.
        """
        devices = await self.devices(self._transaction())
        path = next((path for path, device in devices.items() if device.uuid == device_uuid), None)
        if path is None or (file := self.log_file(devices[path])) is None:
            raise NotFound(
                "the audit device is not enabled on this node: declare it, or retry when the node has caught up"
            )
        if self._searches >= SCANS_MAX + WAITING_MAX:
            raise Overloaded("too many audit searches are in progress on this node: retry shortly", retry_after_ms=1000)
        self._searches += 1
        try:
            job = ScanJob(file=str(file), query=query, deadline=monotonic() + timeout_s)
            async with asyncio.timeout(timeout_s + KILL_AFTER_S), self._scanners:
                if self._drain is not None:
                    await self._drain(path)
                result = await self._scan(job)
        except TimeoutError:
            result = Result(stopped_at=query.end)
        finally:
            self._searches -= 1
        self._transaction()  # withhold the result if the node was sealed meanwhile
        result.nodes, result.has_unanswered = [self.node_id], True
        gaps = [*result.gaps, *self.failures.list_gaps(path)]
        if result.stopped_at:
            message = "the search ran out of time: shorten the period, add a filter or increase the timeout"
            gaps.append(Gap(start=query.start, end=result.stopped_at, reason=GapReason.TIME_LIMIT, message=message))
        result.gaps = [msgspec.structs.replace(gap, node=self.node_id) for gap in gaps]
        return result

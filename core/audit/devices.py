"""The enabled audit devices of one node: opened on first use, and closed when disabled or when the node is sealed.

Every request reads the device table in its own transaction, so it is recorded by the devices that it saw, and a write
conflicts with enabling a device concurrently. A device that cannot be opened on this node stays in the table and
rejects entries, so requests fail instead of going unrecorded, unless another device records them.

Devices that node.yaml declares are not in the table. Each node adds its own, so that neither the API nor a restore can
remove them, and they record the first request after an unseal.

A new device is first tested on all nodes at once, which also detects a shared file; sealed and unresponsive nodes cause
a warning. A node that later cannot open a device rejects requests, unless another device works, and retries every
second. A leader whose devices have all failed transfers leadership, at most every 10 s, to a member whose devices
accept a test entry. If there is none it stays, because each leader change discards the key shares submitted for a
recovery. It also stays if its devices have been replaced by the time the members respond. A later entry that is stored
does not cancel the transfer, because a device may accept small test entries and still reject requests.
"""

import asyncio
import hmac
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, suppress
from functools import cached_property, partial
from pathlib import Path
from typing import Any, NamedTuple, Protocol

import structlog

from holdfast.cluster.drill import rejected_in_drill
from holdfast.cluster.runtime import Runtime
from holdfast.common.path_threads import run_for_path
from holdfast.common.tasks import BackgroundTasks, shield
from holdfast.core.audit.broker import DEVICE_DEADLINE_S, AuditBroker, FailureListener, describe_error
from holdfast.core.audit.entries import AuditEntry
from holdfast.core.audit.hashing import AUDIT_PREFIX, KEY_PATH, split_key
from holdfast.core.audit.table import TABLE_PATH, Device, decode, select_recording
from holdfast.core.audit.worker_chains import END_WAIT_S, ENDED, OPENED, STARTED, MainAudit, MainSink
from holdfast.core.drill import is_drill
from holdfast.core.measurements import Measurements
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.internal.audit_device import (
    AuditDeviceType,
    AuditSink,
    Chain,
    FileLocked,
    LocksFile,
    SingleWriter,
    WritesFiles,
    chain_mac,
)
from holdfast.proto.errors import AuditFailed, FailedPrecondition, HoldfastError
from holdfast.storage.transaction import Transaction

REOPEN_S = 1.0
"""The delay before retrying a device that failed to open, in seconds."""

TEST_S = 8.0
"""The timeout for a device's test entry, in seconds. Its lookup may spend five on a dead name server."""

_CHAIN_PURPOSE = b"holdfast/audit/chain/1"

_NO_API_CREATION = (
    "the node's configuration forbids enabling audit devices through the API (audit.allow_api_creation): declare the"
    " device in the configuration of every node"
)

log = structlog.stdlib.get_logger(__name__)


class _Enabled:
    """An enabled device. It opens at the first entry, and retries after a delay if that fails.

    closing: the pending closes and their destinations. It waits for those with its own destination, and for the others
        only while its file is locked: a device on a stalled disk never closes.
    main: the main process's audit devices; None unless this is a worker process.
    """

    def __init__(
        self,
        path: str,
        device: Device,
        kind: AuditDeviceType | None,
        mac: Callable[[bytes], str],
        node_id: str,
        runtime: Runtime,
        closing: Mapping[asyncio.Task[None], object],
        main: MainAudit | None = None,
    ) -> None:
        self._main = main
        self._worker_chain: Chain | None = None
        self._pending_ends = BackgroundTasks()
        self._path = path
        self.device = device
        self.line_options = device.line_options
        self._kind = kind
        self._mac = mac
        self._node_id = node_id
        self._runtime = runtime
        self._closing = set(closing)
        self._after = {task for task, destination in closing.items() if destination == device.destination}
        self._opening = asyncio.Lock()
        self._sink: AuditSink | None = None
        self._retry_at = 0.0
        self._closed = False

    @property
    def name(self) -> str:
        return self._path

    async def record(self, entry: bytes) -> None:
        sink = self._sink or await self._open()
        await sink.write(entry)

    @cached_property
    def folder(self) -> Path | None:
        """The directory that the device writes to, or None if it writes no files."""
        kind: object = self._kind
        return kind.folder(self.device.settings, node_id=self._node_id) if isinstance(kind, WritesFiles) else None

    @property
    def record_all(self) -> Callable[[Sequence[bytes]], Awaitable[None]] | None:
        """The device's batch method; None until the device is open."""
        return getattr(self._sink, "write_all", None)

    async def _open(self) -> AuditSink:
        async with self._opening:
            if self._sink is not None:
                return self._sink
            if self._after:
                await asyncio.wait(self._after)
                self._after.clear()
            now = asyncio.get_running_loop().time()
            if self._closed or self._kind is None or now < self._retry_at:
                raise AuditFailed("the audit device is not open")
            try:
                self._sink = await self._open_sink(self._kind)
            except (OSError, HoldfastError) as error:
                self._retry_at = now + REOPEN_S
                log.error("audit_device_not_open", device=self._path, error=describe_error(error))
                raise
            return self._sink

    async def _open_sink(self, kind: AuditDeviceType) -> AuditSink:
        """Open the device. A worker process may use it only after the node's chain has recorded the worker's chain."""
        main = self._main
        opening = f"{self._node_id}/{self.device.uuid[:8]}/{self._runtime.now().isoformat()}"
        if main is None:
            return await self._open_when_released(kind, Chain(self._mac, opening))
        chain = Chain(self._mac, f"{opening}/worker-{main.worker}", worker=main.worker)
        chain.name_lines()
        try:
            sink = await self._open_when_released(kind, chain)
        except SingleWriter as signal:
            if isinstance(cause := signal.__cause__, Exception):
                log.warning("worker_audit_file_not_open", device=self._path, error=describe_error(cause))
            return MainSink(main, self.device.uuid)
        try:
            await sink.write(self._event(OPENED, {}))  # so that a recorded chain is never empty
            await main.start_chain(self.device.uuid, chain.id)
        except BaseException:
            await sink.close()
            main.end_chain(chain.id, chain.seq)
            raise
        self._worker_chain = chain
        return sink

    async def _open_when_released(self, kind: AuditDeviceType, chain: Chain) -> AuditSink:
        """Open the destination. A closing device may still hold it under another name, such as a symbolic link."""
        while True:
            pending = {task for task in self._closing if not task.done()}
            try:
                return await kind.open(self.device.settings, chain, node_id=self._node_id)
            except (FileLocked, SingleWriter) as error:
                if not pending or not isinstance(error.__cause__ or error, FileLocked):
                    raise
            await asyncio.wait(pending, return_when=asyncio.FIRST_COMPLETED)

    async def record_worker_chain(self, chain: str, lines: asyncio.Future[int | None]) -> None:
        """Record the start of a worker's chain now, and its end once `lines` is known."""
        await self.record(self._event(STARTED, {"chain": chain}))
        self._pending_ends.spawn(self._record_end(chain, lines))

    async def _record_end(self, chain: str, lines: asyncio.Future[int | None]) -> None:
        entry = self._event(ENDED, {"chain": chain, "lines": await shield(lines)})
        try:
            await self.record(entry)
        except OSError, HoldfastError:
            log.error("event_not_audited", event_name=ENDED)

    async def wait_for_worker_chains(self) -> None:
        """Wait until the ends of the workers' chains are recorded, but not for a worker that is stuck."""
        if self._pending_ends:
            for late in (await asyncio.wait(self._pending_ends, timeout=END_WAIT_S))[1]:
                late.cancel()

    def _event(self, name: str, data: Mapping[str, Any]) -> bytes:
        return _event(name, data, self._node_id, self._runtime).encode()

    async def close(self) -> None:
        self._closed = True
        async with self._opening:
            if self._sink is not None:
                await self._sink.close()
            if self._main is not None and self._worker_chain is not None:
                self._main.end_chain(self._worker_chain.id, self._worker_chain.seq)


DRILL_DEVICE_PATH = "drill/"


class DeclaredDevice(NamedTuple):
    """A device from node.yaml, and the device type that opens it."""

    device: Device
    kind: AuditDeviceType


def enabled_devices(record: bytes | None, declared: Mapping[str, DeclaredDevice]) -> dict[str, Device]:
    """Return a node's devices by path, given the table's record. Raises BadRecord."""
    return decode(record) | {path: entry.device for path, entry in declared.items()}


class PeerTester(Protocol):
    """Tests a device on the other nodes of the cluster."""

    async def __call__(self, path: str, device: Device) -> tuple[Mapping[str, str], Sequence[str]]:
        """Return the error of each node that cannot use the device, and the IDs of the nodes that did not respond."""
        ...


class AuditDevices:
    """Keeps this node's open devices in sync with the device table.

    types: the device types for the table's devices.
    declared: this node's devices by path. Each replaces a device of the table that has the same path.
    drill_device: the device that replaces all others while the cluster is in a drill.
    allow_api_creation: whether this node agrees to new devices in the table.
    on_failure, on_outage, measurements: passed to AuditBroker.
    test_on_peers: tests a device on the other nodes before it is enabled; None for a single node.
    main: the main process's audit devices; None unless this is a worker process.
    """

    def __init__(
        self,
        types: Mapping[str, AuditDeviceType],
        *,
        node_id: str,
        runtime: Runtime,
        on_failure: FailureListener | None = None,
        on_outage: Callable[[], None] | None = None,
        test_on_peers: PeerTester | None = None,
        main: MainAudit | None = None,
        declared: Mapping[str, DeclaredDevice] | None = None,
        allow_api_creation: bool = True,
        drill_device: DeclaredDevice | None = None,
        measurements: Measurements | None = None,
    ) -> None:
        self._measurements = measurements
        self.drill_device = drill_device
        self._in_drill = False
        self.declared = declared or {}
        self._allow_api_creation = allow_api_creation
        self._main = main
        self.types = types
        self._test_on_peers = test_on_peers
        self._node_id = node_id
        self._runtime = runtime
        self._on_failure = on_failure
        self._on_outage = on_outage
        self._record: bytes | None = None
        self._key: bytes | None = None
        self._enabled: dict[str, _Enabled] = {}
        self._broker = AuditBroker(())
        self._closing: dict[asyncio.Task[None], object] = {}

    async def current(self, txn: Transaction) -> AuditBroker:
        """Return the broker for the devices enabled in `txn`. Raises BadRecord if the table or the audit key is
        damaged.
        """
        record = await txn.parsed(TABLE_PATH, _identity)
        drill = self.drill_device if await is_drill(txn) else None
        # Declared devices outlast the audit key, which a DR secondary deletes and then copies from its primary.
        key = await txn.parsed(KEY_PATH, _optional_chain_key) if self.declared or drill else None
        if record != self._record or key != self._key or bool(drill) != self._in_drill:
            has_data = key is not None or record is not None
            devices = select_recording(enabled_devices(record, self.declared)) if has_data else {}
            if drill and has_data:
                devices = {DRILL_DEVICE_PATH: drill.device}
            mac = chain_mac(chain_key(await txn.get(KEY_PATH)) if has_data else b"")
            # A request that read an outdated table is re-evaluated, and must not restore the old devices.
            if await txn.unchanged():
                self._in_drill = bool(drill)
                self._adopt(devices, mac, reopen=key != self._key)
                self._record = record
                self._key = key
        return self._broker

    def _kind(self, path: str, device: Device) -> AuditDeviceType | None:
        if self._in_drill and self.drill_device is not None:
            return self.drill_device.kind
        return self.declared[path].kind if path in self.declared else self.types.get(device.type)

    def _adopt(self, devices: Mapping[str, Device], mac: Callable[[bytes], str], *, reopen: bool) -> None:
        before = self._enabled
        kept = {} if reopen else devices
        unchanged = {path: enabled for path, enabled in before.items() if enabled.device == kept.get(path)}
        self._close_later(self._broker, [enabled for path, enabled in before.items() if path not in unchanged])
        self._enabled = {
            path: unchanged.get(path)
            or _Enabled(
                path, device, self._kind(path, device), mac, self._node_id, self._runtime, self._closing, self._main
            )
            for path, device in devices.items()
        }
        self._broker = AuditBroker(
            tuple(self._enabled.values()),
            on_failure=self._on_failure,
            on_outage=self._on_outage,
            predecessor=self._broker,
            measurements=self._measurements,
        )

    async def drain(self, path: str) -> None:
        """Wait until a device has stored, or failed to store, the entries that were sent to it so far."""
        await self._broker.drain(path)

    async def record_worker_chain(
        self, txn: Transaction, uuid: str, chain: str, lines: asyncio.Future[int | None]
    ) -> None:
        """Record a worker's chain on the device with this UUID, unless it was disabled meanwhile. Raises AuditFailed.

        lines: the length of the chain once it has ended; None if the worker was killed.
        """
        if (device := await self._find(txn, uuid)) is not None:
            await _or_audit_failed(device.record_worker_chain(chain, lines))

    async def record_for_worker(self, txn: Transaction, uuid: str, entries: Sequence[bytes]) -> None:
        """Append a worker's entries to the node's chain on the device with this UUID. Raises AuditFailed."""
        if (device := await self._find(txn, uuid)) is None:
            raise AuditFailed("the audit device was disabled")
        if (record_all := device.record_all) is not None:
            await _or_audit_failed(record_all(entries))
            return
        for entry in entries:
            await _or_audit_failed(device.record(entry))

    async def _find(self, txn: Transaction, uuid: str) -> _Enabled | None:
        await self.current(txn)
        return next((enabled for enabled in self._enabled.values() if enabled.device.uuid == uuid), None)

    def folders(self) -> list[Path]:
        """Return the directories in which this node's devices write files."""
        return [enabled.folder for enabled in self._enabled.values() if enabled.folder is not None]

    async def test(self, path: str, device: Device, mac: Callable[[bytes], str]) -> Sequence[str]:
        """Write a test entry to a device on every node before it is enabled. Return the nodes that did not respond.

        Raises FailedPrecondition if a node cannot use the device, because that node would reject every request.
        """
        if not self._allow_api_creation:
            raise FailedPrecondition(_NO_API_CREATION)
        if self._in_drill:
            raise rejected_in_drill("cannot test a new audit device")
        async with self._test_device(path, device, mac) as problem:
            # Keep the device open here while the others test it, to detect a file that several nodes share.
            failed, unresponsive = ({}, ()) if self._test_on_peers is None else await self._test_on_peers(path, device)
        problems = ({self._node_id: problem} if problem else {}) | dict(failed)
        if problems:
            reasons = "; ".join(f"{node}: {reason}" for node, reason in sorted(problems.items()))
            raise FailedPrecondition(
                f"the device failed its test entry on these nodes, which would then reject every request: {reasons}"
            )
        return unresponsive

    async def test_here(self, txn: Transaction, path: str, device: Device) -> str:
        """Write a test entry to a device on this node. Return the error, or "" on success.

        txn: shows the enabled devices. Disabled ones are closed first, because they may use the same file.
        """
        if not self._allow_api_creation:
            return _NO_API_CREATION
        await self.current(txn)
        mac = chain_mac(chain_key(await txn.view(AUDIT_PREFIX).get("key")))
        async with self._test_device(path, device, mac) as problem:
            return problem

    @asynccontextmanager
    async def _test_device(self, path: str, device: Device, mac: Callable[[bytes], str]) -> AsyncIterator[str]:
        kind = self.types.get(device.type)
        candidate = _Enabled(path, device, kind, mac, self._node_id, self._runtime, self._closing)
        problem = ""
        try:
            try:
                async with asyncio.timeout(TEST_S):
                    await candidate.record(self._event("audit_device_test", {"device": path}).encode())
            except Exception as error:  # noqa: BLE001  (a plug-in: whatever it raises, the device is of no use)
                problem = describe_error(error)
            yield problem
        finally:
            await _wait_for_close(candidate.close())

    @asynccontextmanager
    async def try_destination(self, device: Device) -> AsyncIterator[str]:
        """Hold a device's destination open on this node, without writing to it. Yields the error, or "" on success."""
        async with AsyncExitStack() as stack:
            problem = ""
            try:
                async with asyncio.timeout(TEST_S):
                    await self._open_destination(device, stack)
            except Exception as error:  # noqa: BLE001  (a plugin: whatever it raises, the device is of no use)
                problem = describe_error(error)
            yield problem

    async def _open_destination(self, device: Device, stack: AsyncExitStack) -> None:
        if not self._allow_api_creation:
            raise FailedPrecondition(_NO_API_CREATION)
        kind = self.types[device.type]
        if isinstance(kind, LocksFile) and (lock := kind.lock_file(device.settings, node_id=self._node_id)):
            key = ("audit trial", str(device.destination))
            held = ExitStack()
            await run_for_path(key, partial(held.enter_context, lock), undo=lambda _: held.close())
            stack.push_async_callback(lambda: _wait_for_close(run_for_path(key, held.close)))
        else:
            sink = await kind.open(device.settings, Chain(lambda _: ""), node_id=self._node_id)
            stack.push_async_callback(lambda: _wait_for_close(sink.close()))

    async def can_record(self, txn: Transaction) -> bool:
        """Return whether this node could audit a request. It writes a test entry to each enabled device."""
        await self.current(txn)

        async def works(device: _Enabled) -> bool:
            try:
                async with asyncio.timeout(DEVICE_DEADLINE_S):
                    await device.record(self._event("audit_device_test", {"device": device.name}).encode())
            except Exception:  # noqa: BLE001  (a plug-in: whatever it raises, the entry is not recorded)
                return False
            return True

        return not self._enabled or any(await asyncio.gather(*map(works, self._enabled.values())))

    @property
    def is_failing(self) -> bool:
        """Whether devices are enabled, and the latest delivery to each has failed."""
        return self._broker.is_failing

    @property
    def had_outage(self) -> bool:
        """Whether an entry has reached no device since the set of devices last changed."""
        return self._broker.had_outage

    async def confirm_outage(self) -> bool:
        """Return whether no device accepts entries. Only while that seems so, a test entry is written.

        The test tells an outage from one slow or oversized delivery, and detects a recovery without any request.
        """
        if self.is_failing:
            with suppress(AuditFailed):
                await self._broker.record(self._event("audit_device_test", {}).encode())
        return self.is_failing

    async def event(self, name: str, data: Mapping[str, Any]) -> None:
        """Record a node event on the open devices. Never raises, because the event has already happened."""
        await self._deliver(self._broker, self._event(name, data))

    def sealed(self, reason: str) -> None:
        """Record that the node was sealed, close the devices and drop their decrypted settings. Does not block."""
        broker = self._broker
        devices = list(self._enabled.values())
        self._record, self._enabled, self._broker = None, {}, AuditBroker(())
        self._key = None
        self._in_drill = False
        if devices:
            self._close_later(broker, devices, self._event("sealed", {"reason": reason}))

    async def close(self) -> None:
        """Close the devices once the deliveries in flight have finished."""
        self._close_later(self._broker, list(self._enabled.values()))
        while self._closing:
            await asyncio.wait(set(self._closing))

    def _close_later(self, broker: AuditBroker, devices: list[_Enabled], last: AuditEntry | None = None) -> None:
        """Close each device in its own task, so that one that hangs does not keep the others open."""
        if not devices:
            return
        last_entries = asyncio.ensure_future(self._record_last_entries(broker, devices, last))
        for enabled in devices:
            task = asyncio.ensure_future(_close_after(last_entries, broker, enabled))
            self._closing[task] = enabled.device.destination
            task.add_done_callback(self._closing.pop)

    async def _record_last_entries(self, broker: AuditBroker, devices: list[_Enabled], last: AuditEntry | None) -> None:
        for device in devices:
            await device.wait_for_worker_chains()
        if last is not None:
            await self._deliver(broker, last)

    async def _deliver(self, broker: AuditBroker, entry: AuditEntry) -> None:
        try:
            await broker.record(entry.encode())
        except AuditFailed:
            log.error("event_not_audited", event_name=entry.operation)

    def _event(self, name: str, data: Mapping[str, Any]) -> AuditEntry:
        return _event(name, data, self._node_id, self._runtime)


def _event(name: str, data: Mapping[str, Any], node_id: str, runtime: Runtime) -> AuditEntry:
    return AuditEntry(type="event", time=rfc3339(runtime.now()), operation=name, node_id=node_id, data=dict(data))


async def _close_after(last_entries: Awaitable[None], broker: AuditBroker, device: _Enabled) -> None:
    await last_entries
    await broker.drain(device.name)
    await device.close()


async def _wait_for_close(closing: Awaitable[None]) -> None:
    """Wait for the end of a test. A destination that hangs must not withhold the test's result."""
    with suppress(TimeoutError):
        async with asyncio.timeout(TEST_S):
            await closing


async def _or_audit_failed(recording: Awaitable[None]) -> None:
    try:
        await recording
    except (OSError, HoldfastError) as error:
        raise AuditFailed(f"the node's main process cannot write to the device: {describe_error(error)}") from error


def _identity(record: bytes | None) -> bytes | None:
    return record


def _optional_chain_key(audit_key: bytes | None) -> bytes | None:
    return None if audit_key is None else chain_key(audit_key)


def chain_key(audit_key: bytes | None) -> bytes:
    """Derive the hash chain key from the cluster's audit key. Raises BadRecord if the audit key is missing."""
    return hmac.digest(split_key(audit_key)[0], _CHAIN_PURPOSE, "sha256")

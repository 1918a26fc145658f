"""The audit broker: delivers each entry to all devices, and waits until one of them has stored it.

A request is recorded twice: when it is authorized, before anything changes, and when its outcome is known, before the
response is sent. If devices are enabled and none stores an entry in time, the request fails (fail closed). A slow or
dead device causes no delay while another one works.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Protocol

import structlog

from holdfast.common.tasks import BackgroundTasks
from holdfast.core.audit.device_options import LineOptions
from holdfast.core.measurements import Measurements
from holdfast.proto.errors import AuditFailed, HoldfastError
from holdfast.storage.transaction import Transaction

DEVICE_DEADLINE_S = 2.0
"""The time that a device has to store an entry, in seconds."""

PENDING_PER_DEVICE_MAX = 16_384
"""The maximum number of entries in flight to one device; above it, the device fails immediately. This is two entries
for each request that a node may have in flight.
"""

log = structlog.stdlib.get_logger(__name__)


class AuditDevice(Protocol):
    """A destination for encoded audit entries.

    A device that can batch also has a `record_all` method, which stores all given entries or none. It may be None while
    batching is unavailable. A device may also have `line_options`.
    """

    @property
    def name(self) -> str:
        """The device's name in metrics and logs."""
        ...

    async def record(self, entry: bytes) -> None:
        """Store an entry durably, or raise. May be cancelled at the deadline."""
        ...


FailureListener = Callable[[str, str], None]
"""Called when a device fails to store an entry, with the device's name and the error's class name."""


class AuditSource(Protocol):
    """Provides the audit devices that are enabled when a request is evaluated."""

    async def current(self, txn: Transaction) -> AuditBroker:
        """Return the broker for the devices that are enabled in `txn`."""
        ...


class _Waiting:
    """One request's entries, pending until a device has stored them all or every device has failed.

    requests: how many are request entries. The others are response entries.
    """

    __slots__ = ("_devices", "_measurements", "_requests", "_started_s", "entries", "taken")

    def __init__(
        self, entries: Sequence[bytes], devices: int, measurements: Measurements | None = None, requests: int = 0
    ) -> None:
        loop = asyncio.get_running_loop()
        self.entries = entries
        self.taken: asyncio.Future[bool] = loop.create_future()
        self._devices = devices
        self._measurements = measurements
        self._requests = requests
        self._started_s = loop.time()

    def end(self, *, taken: bool) -> None:
        """Record whether one audit device stored this request's entries."""
        self._devices -= 1
        if self._devices and not taken:
            return
        if not self.taken.done():
            self.taken.set_result(taken)
        if self._measurements is not None:
            self._measurements.audit_done(
                requests=self._requests,
                responses=len(self.entries) - self._requests,
                seconds=self.taken.get_loop().time() - self._started_s,
                is_stored=taken,
            )
            self._measurements = None


class _Lane:
    """The delivery queue of one device. Entries from one event loop iteration are delivered together."""

    def __init__(self, device: AuditDevice, deadline_s: float, on_failure: FailureListener | None) -> None:
        self.device = device
        self.line_options: LineOptions = getattr(device, "line_options", LineOptions())
        self._deadline_s = deadline_s
        self._on_failure = on_failure
        self.is_failing = False
        self._pending: list[_Waiting] = []
        self._in_flight = 0
        self._tasks = BackgroundTasks()

    def add(self, waiting: _Waiting) -> None:
        if self._in_flight >= PENDING_PER_DEVICE_MAX:
            self._failed("Overloaded")
            waiting.end(taken=False)
            return
        self._in_flight += len(waiting.entries)
        if not self._pending:
            asyncio.get_running_loop().call_soon(self._flush)
        self._pending.append(waiting)

    async def drained(self) -> None:
        """Wait for the deliveries in flight."""
        self._flush()
        await self._tasks.wait()

    def _flush(self) -> None:
        pending, self._pending = self._pending, []
        if not pending:
            return
        record_all = getattr(self.device, "record_all", None)
        for batch in [pending] if record_all is not None else [[waiting] for waiting in pending]:
            self._tasks.spawn(self._deliver(batch, record_all or self._one_by_one))

    async def _deliver(
        self, batch: Sequence[_Waiting], record_all: Callable[[Sequence[bytes]], Awaitable[None]]
    ) -> None:
        entries = [entry for waiting in batch for entry in waiting.entries]
        taken = False
        try:
            async with asyncio.timeout(self._deadline_s):
                await record_all(self.line_options.apply(entries))
            taken = True
            if self.is_failing:
                self.is_failing = False
                log.info("audit_device_works_again", device=self.device.name)
        except Exception as error:  # noqa: BLE001  (a plug-in: whatever it raises, the entries are not recorded)
            self._failed(type(error).__name__)
            if not self.is_failing:
                self.is_failing = True
                log.error("audit_device_fails", device=self.device.name, error=describe_error(error))
        finally:
            self._in_flight -= len(entries)
            for waiting in batch:
                waiting.end(taken=taken)

    async def _one_by_one(self, entries: Sequence[bytes]) -> None:
        for entry in entries:
            await self.device.record(entry)

    def _failed(self, error: str) -> None:
        if self._on_failure is not None:
            self._on_failure(self.device.name, error)


def describe_error(error: BaseException) -> str:
    """Return a description of a device's error that is safe to log."""
    if isinstance(error, HoldfastError):
        return error.message
    if isinstance(error, OSError) and error.strerror:
        return error.strerror
    return type(error).__name__


class AuditBroker:
    """Delivers entries to all devices.

    on_failure: called when a device fails. on_outage: called when all devices fail. Neither may block.
    predecessor: the broker that this one replaces. A device that both have keeps its deliveries in flight.
    """

    def __init__(
        self,
        devices: Sequence[AuditDevice] = (),
        *,
        deadline_s: float = DEVICE_DEADLINE_S,
        on_failure: FailureListener | None = None,
        on_outage: Callable[[], None] | None = None,
        predecessor: AuditBroker | None = None,
        measurements: Measurements | None = None,
    ) -> None:
        if len({device.name for device in devices}) != len(devices):
            raise ValueError("two audit devices have the same name")
        inherited = {id(lane.device): lane for lane in predecessor._lanes} if predecessor else {}  # noqa: SLF001
        self._lanes: tuple[_Lane, ...] = tuple(
            inherited.get(id(device)) or _Lane(device, deadline_s, on_failure) for device in devices
        )
        self._on_outage = on_outage
        self._measurements = measurements
        self.had_outage = False
        """Whether `taken` has ever found that no device stored an entry."""
        self.shows_accessors = any(lane.line_options.shows_accessors for lane in self._lanes)
        """Whether any device records accessors in plaintext."""

    async def current(self, txn: Transaction) -> AuditBroker:  # noqa: ARG002  (AuditSource's form)
        """Return this broker itself: as an `AuditSource` it always provides the same audit devices."""
        return self

    @property
    def active(self) -> bool:
        """Whether any device is enabled."""
        return bool(self._lanes)

    @property
    def is_failing(self) -> bool:
        """Whether devices are enabled, and the latest delivery to each has failed. A full queue does not count."""
        return self.active and all(lane.is_failing for lane in self._lanes)

    async def record(self, *entries: bytes) -> None:
        """Return as soon as one device has stored the events; the others continue until their own deadlines.

        Raises AuditFailed if no device stored them all.
        """
        if self._lanes:
            waiting = _Waiting(entries, len(self._lanes))
            for lane in self._lanes:
                lane.add(waiting)
            await self.taken(waiting.taken)

    async def taken(self, begun: Awaitable[bool]) -> None:
        """Wait for a delivery started by `begin`. Raises AuditFailed if no device stored the entries."""
        if await begun:
            return
        self.had_outage = True
        if self._on_outage is not None:
            self._on_outage()
        raise AuditFailed(
            "no audit device recorded the request: see `audit_device_fails` in the node's log for the cause, then retry"
        )

    def begin(self, entries: Sequence[bytes], *, is_decision: bool = False) -> asyncio.Future[bool]:
        """Start delivering entries to all devices. The future tells whether one stored them; it need not be awaited.

        entries: pairs of a request's and its response's, and at most one response's whose request was recorded earlier.
        is_decision: the only entry is a request's.
        """
        waiting = _Waiting(entries, len(self._lanes), self._measurements, 1 if is_decision else len(entries) // 2)
        for lane in self._lanes:
            lane.add(waiting)
        return waiting.taken

    def send_to_new_devices(self, entry: bytes, earlier: AuditBroker) -> None:
        """Start delivering an entry that was given to an earlier broker to the devices that it did not have."""
        lanes = [lane for lane in self._lanes if lane not in earlier._lanes]
        waiting = _Waiting((entry,), len(lanes))
        for lane in lanes:
            lane.add(waiting)

    async def drain(self, name: str) -> None:
        """Wait for the deliveries in flight to one device, each of which ends by its deadline."""
        for lane in self._lanes:
            if lane.device.name == name:
                await lane.drained()

    async def close(self) -> None:
        """Wait for the deliveries in flight, each of which ends by its deadline."""
        for lane in self._lanes:
            await lane.drained()

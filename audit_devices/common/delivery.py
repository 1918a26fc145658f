"""Ordered delivery with timeouts and retries, for the audit devices that send entries over a network.

Batches are sent one at a time. A batch with an unknown outcome (a broken connection or a timeout) is resent unchanged
before anything else. So the hash chain has no gaps while the device is open, but a receiver may see duplicate lines,
which `holdfast audit verify` accepts. On a transport without acknowledgements the most recent lines are resent after
reconnecting, since the old connection may have lost them. A queued entry never counts as recorded.

A batch that keeps failing while the receiver accepts another line is abandoned, and a new hash chain begins.
"""

import asyncio
import contextlib
import hashlib
from collections import deque
from collections.abc import Sequence
from typing import Any, Protocol

import msgspec

from holdfast.common.http import TimedOut
from holdfast.core.plugin.internal.audit_device import Chain
from holdfast.proto.errors import FailedPrecondition

BATCH_MAX = 128
BATCH_BYTES_MAX = 1024 * 1024
"""The limits of one batch, in lines and bytes. A single line may exceed the byte limit."""

WAITING_MAX = 2048
"""The most entries that may be queued. While a receiver hangs, the entries of abandoned requests stay queued."""

REST_S = 0.2
"""How long entries fail immediately after a connection failure, in seconds."""

FAILURES_BEFORE_PROBE = 3
"""How many attempts to send a batch may fail before the receiver is tested with another line."""

RECENT_MAX = 128
RECENT_BYTES_MAX = 1024 * 1024
"""How much is resent after reconnecting, in lines and bytes."""

DATA_BYTES_KEPT = 4096
"""In an oversized entry, request or response data up to this size is kept."""

CHAIN_BYTES_MAX = 512
"""The most bytes that the hash chain adds to an entry."""


def shortened(entry: bytes, bytes_max: int) -> bytes:
    """Replace an entry's large request and response data with its size and SHA-256, and then its effects if necessary.

    The hash covers the JSON as a `file` device records it. The caller, operation and path remain.
    """
    members: dict[str, Any] = msgspec.json.decode(entry)
    for part in (members.get("request"), members.get("response")):
        if isinstance(part, dict) and len(data := msgspec.json.encode(part.get("data"))) > DATA_BYTES_KEPT:
            part["data"] = {"left_out": _summarize(data)}
    if "effects" in members and len(msgspec.json.encode(members)) > bytes_max:
        members["effects_left_out"] = _summarize(msgspec.json.encode(members.pop("effects")))
    return msgspec.json.encode(members)


def _summarize(data: bytes) -> dict[str, str | int]:
    return {"sha256": hashlib.sha256(data).hexdigest(), "bytes": len(data)}


class BatchRejected(Exception):
    """The receiver rejected a batch. Later batches are not affected."""


class Transport(Protocol):
    """A connection to a receiver. acknowledges: whether a successful `send` proves that the lines were received."""

    @property
    def acknowledges(self) -> bool: ...

    async def connect(self, timeout_s: float) -> bool:
        """Connect if necessary, and return whether the connection is new. Raises OSError.

        timeout_s: for each step after the name lookup.
        """
        ...

    async def send(self, lines: Sequence[bytes]) -> None:
        """Send lines, given without newlines. Returns once they are delivered, as far as the transport can tell.

        Raises BatchRejected if the receiver certainly stored none of them, and OSError if the outcome is unknown.
        """
        ...

    async def close(self) -> None:
        """Close the connection, if there is one."""
        ...


class _Entry:
    """A queued audit entry. bytes: the encoded entry, which is emptied if its request is cancelled."""

    __slots__ = ("bytes", "future")

    def __init__(self, entry: bytes) -> None:
        self.bytes = entry
        self.future: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def end(self, error: Exception | None) -> None:
        if self.future.done():
            return
        if error is None:
            self.future.set_result(None)
        else:
            self.future.set_exception(error)


class Sender:
    """An AuditSink that queues entries and sends them in batches over a transport.

    timeout_s: the timeout of one batch. line_bytes_max: the maximum size of one line.
    """

    def __init__(self, transport: Transport, chain: Chain, *, timeout_s: float, line_bytes_max: int) -> None:
        chain.name_lines()
        self._transport = transport
        self._chain = chain
        self._timeout_s = timeout_s
        self._line_bytes_max = line_bytes_max
        self._waiting: deque[_Entry] = deque()
        self._unconfirmed: list[bytes] = []
        self._last_acknowledged = b""
        self._consecutive_failures = 0
        self._recent: deque[bytes] = deque()
        self._recent_bytes = 0
        self._rest_until = 0.0
        self._wake = asyncio.Event()
        self._closed = False
        self._task: asyncio.Task[None] | None = None

    async def open(self) -> Sender:
        """Connect and start the sending task. Raises OSError."""
        try:
            await self._transport.connect(self._timeout_s)
        except BaseException:
            await self._transport.close()
            raise
        self._task = asyncio.create_task(self._run(), name="audit-sender")
        return self

    async def write(self, entry: bytes) -> None:
        if self._closed:
            raise FailedPrecondition("the audit device is closed")
        if len(self._waiting) >= WAITING_MAX:
            raise FailedPrecondition("the audit queue is full: the receiver has not accepted entries for too long")
        if len(entry) + CHAIN_BYTES_MAX > self._line_bytes_max:
            entry = shortened(entry, self._line_bytes_max - CHAIN_BYTES_MAX)
        if len(entry) + CHAIN_BYTES_MAX > self._line_bytes_max:
            raise FailedPrecondition(
                f"the entry exceeds this device's limit of {self._line_bytes_max} bytes: also enable a file,"
                " stream socket or http audit device"
            )
        waiting = _Entry(entry)
        self._waiting.append(waiting)
        self._wake.set()
        try:
            await waiting.future
        except asyncio.CancelledError:
            waiting.bytes = b""
            raise

    async def close(self) -> None:
        self._closed = True
        self._wake.set()
        if self._task is not None:
            await asyncio.wait({self._task})

    async def _run(self) -> None:
        try:
            while self._waiting or not self._closed:
                if not self._waiting:
                    self._wake.clear()
                    await self._wake.wait()
                    continue
                await self._deliver(self._batch())
        finally:
            for entry in self._waiting:
                entry.end(FailedPrecondition("the audit device was closed"))
            await self._transport.close()

    def _batch(self) -> list[_Entry]:
        batch: list[_Entry] = []
        size = 0
        while self._waiting and len(batch) < BATCH_MAX and (not batch or size < BATCH_BYTES_MAX):
            entry = self._waiting.popleft()
            if entry.bytes:
                batch.append(entry)
                size += len(entry.bytes)
        return batch

    async def _deliver(self, batch: list[_Entry]) -> None:
        if not batch:
            return
        try:
            await self._resend_unconfirmed()
            await self._send(batch)
        except BatchRejected as rejection:
            await self._one_by_one(batch, rejection)
        except Exception as error:  # noqa: BLE001  (the writers get the error, and later entries need this task)
            _end(batch, error)
        else:
            _end(batch, None)

    async def _one_by_one(self, batch: list[_Entry], rejection: BatchRejected) -> None:
        """Resend a rejected batch entry by entry, so that one bad entry does not fail the others."""
        if len(batch) == 1:
            _end(batch, FailedPrecondition(f"the receiver rejected the entry: {rejection}"))
            return
        for entry in batch:
            if entry.bytes:
                await self._deliver([entry])

    async def _send(self, batch: list[_Entry]) -> None:
        before = self._chain.seq, self._chain.prev
        for entry in batch:
            line = self._chain.line(entry.bytes)
            self._chain.advance(line)
            self._unconfirmed.append(line)
        try:
            await self._send_unconfirmed()
        except BatchRejected:
            self._unconfirmed.clear()
            self._chain.seq, self._chain.prev = before
            raise

    async def _resend_unconfirmed(self) -> None:
        """Resend the lines of an earlier batch whose outcome is unknown.

        If the receiver rejects them now, it may still have stored the first attempt, so a new hash chain begins.
        Continuing the old chain after these lines, or from before them, could make a verifier report a gap that does
        not exist.

        A receiver may also reject lines by disconnecting or with a server error, which looks like an outage.
        """
        is_receiver_up = await self._probe_receiver()
        try:
            await self._send_unconfirmed()
        except (BatchRejected, OSError) as error:
            if isinstance(error, OSError) and not is_receiver_up:
                raise
            self._unconfirmed.clear()
            self._chain.start_new_chain()
            self._consecutive_failures = 0
            self._rest_until = 0.0

    async def _probe_receiver(self) -> bool:
        """Resend the last acknowledged line if a batch keeps failing. Returns whether it was sent. Raises OSError."""
        if self._consecutive_failures < FAILURES_BEFORE_PROBE or not self._last_acknowledged:
            return False
        pending = self._unconfirmed
        self._unconfirmed = [self._last_acknowledged]
        try:
            with contextlib.suppress(BatchRejected):
                await self._send_unconfirmed()
        finally:
            self._unconfirmed = pending
        return True

    async def _send_unconfirmed(self) -> None:
        """Send the pending lines, retrying once if an old connection is broken. Raises BatchRejected or OSError."""
        if not self._unconfirmed:
            return
        clock = asyncio.get_running_loop().time
        if clock() < self._rest_until:
            raise ConnectionError("the receiver was unreachable a moment ago")
        try:
            if await self._try(again=True):
                await self._try(again=False)
        except BatchRejected:
            raise
        except Exception:
            self._consecutive_failures += 1
            self._rest_until = clock() + REST_S
            await self._transport.close()
            raise
        self._consecutive_failures = 0
        if self._transport.acknowledges:
            self._last_acknowledged = self._unconfirmed[-1]
        else:
            self._remember(self._unconfirmed)
        self._unconfirmed.clear()

    def _remember(self, lines: Sequence[bytes]) -> None:
        self._recent.extend(lines)
        self._recent_bytes += sum(map(len, lines))
        while self._recent and (len(self._recent) > RECENT_MAX or self._recent_bytes > RECENT_BYTES_MAX):
            self._recent_bytes -= len(self._recent.popleft())

    async def _try(self, *, again: bool) -> bool:
        """Send the pending lines once. Returns whether to retry over a new connection.

        again: whether a failure on a reused connection may be retried. Any other failure is raised.
        """
        fresh = await self._transport.connect(self._timeout_s)
        try:
            async with asyncio.timeout(self._timeout_s):
                await self._transport.send([*self._recent, *self._unconfirmed] if fresh else self._unconfirmed)
        except OSError as error:
            if fresh or not again or isinstance(error, TimeoutError | TimedOut):
                raise
            await self._transport.close()
            return True
        return False


def _end(batch: Sequence[_Entry], error: Exception | None) -> None:
    for entry in batch:
        entry.end(error)

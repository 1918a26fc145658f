"""What the audit devices share that send their entries away: the order of the lines, deadlines, and another try.

Lines leave one batch after another. A batch whose end is not known, because the connection broke or nothing was
answered in time, is kept and sent again, line for line the same, before anything else: so nothing of a chain is lost
while the device is open, and a receiver may see a line twice, which `holdfast audit verify` knows. Where the transport
acknowledges nothing, the newest lines are sent again over a new connection, since the old one may have lost them. An
entry counts as recorded when the transport says so, never when it stands in a queue.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections import deque
from collections.abc import Sequence
from typing import Any, Protocol

import msgspec

from holdfast.core.plugin.audit_device import Chain
from holdfast.proto.errors import FailedPrecondition, HoldfastError

BATCH_MAX = 128
BATCH_BYTES_MAX = 1024 * 1024
"""How much is sent at once: lines, and bytes unless one line alone is longer."""

WAITING_MAX = 2048
"""How many entries may wait: those of requests that gave up stand in the queue while a receiver hangs."""

REST_S = 0.2
"""How long entries are refused at once after a connection could not be made, in seconds."""

RECENT_MAX = 128
RECENT_BYTES_MAX = 1024 * 1024
"""How much of what was sent is sent again over a new connection: lines, and bytes."""

DATA_BYTES_KEPT = 4096
"""What of a request or answer stays in an entry that is too long as a whole, in bytes."""

CHAIN_BYTES_MAX = 512
"""What the chain adds to an entry, at most."""


def shortened(entry: bytes) -> bytes:
    """An entry whose longest members are each replaced by their SHA-256 (of the JSON as it stands in the entry that a
    `file` has) and size: what was asked of whom by whom stays."""
    members: dict[str, Any] = msgspec.json.decode(entry)
    for part in (members.get("request"), members.get("response")):
        if isinstance(part, dict) and len(data := msgspec.json.encode(part.get("data"))) > DATA_BYTES_KEPT:
            part["data"] = {"left_out": {"sha256": hashlib.sha256(data).hexdigest(), "bytes": len(data)}}
    return msgspec.json.encode(members)


class Refused(Exception):
    """The receiver was reached and did not keep what was sent. What follows is not affected."""


class Transport(Protocol):
    """The way to a receiver. acknowledges: whether what `send` has let pass is known to have been received."""

    @property
    def acknowledges(self) -> bool: ...

    async def connect(self) -> bool:
        """Be connected. Returns whether a connection was made now, rather than before. Raises OSError."""
        ...

    async def send(self, lines: Sequence[bytes]) -> None:
        """Send lines, which end in no newline. Returns when the receiver has them, as far as the transport knows.

        Raises Refused when it certainly keeps none of them, OSError when that is not known."""
        ...

    async def close(self) -> None:
        """Let go of the connection, if there is one."""
        ...


class _Entry:
    """One entry on its way. bytes: empty when nobody waits for it any more."""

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
    """An AuditSink over a transport. timeout_s: for one batch. line_bytes_max: the longest line that it takes."""

    def __init__(self, transport: Transport, chain: Chain, *, timeout_s: float, line_bytes_max: int) -> None:
        chain.name_lines()
        self._transport = transport
        self._chain = chain
        self._timeout_s = timeout_s
        self._line_bytes_max = line_bytes_max
        self._waiting: deque[_Entry] = deque()
        self._unsettled: list[bytes] = []
        self._recent: deque[bytes] = deque()
        self._recent_bytes = 0
        self._rest_until = 0.0
        self._wake = asyncio.Event()
        self._closed = False
        self._task: asyncio.Task[None] | None = None

    async def open(self) -> Sender:
        """Connect and begin. Raises OSError."""
        try:
            async with asyncio.timeout(self._timeout_s):
                await self._transport.connect()
        except BaseException:
            await self._transport.close()
            raise
        self._task = asyncio.create_task(self._run(), name="audit-sender")
        return self

    async def write(self, entry: bytes) -> None:
        """See AuditSink."""
        if self._closed:
            raise FailedPrecondition("the audit device is closed")
        if len(self._waiting) >= WAITING_MAX:
            raise FailedPrecondition("the receiver has taken nothing for too long: entries wait already")
        if len(entry) + CHAIN_BYTES_MAX > self._line_bytes_max:
            entry = shortened(entry)
        if len(entry) + CHAIN_BYTES_MAX > self._line_bytes_max:
            raise FailedPrecondition(
                f"the entry is over the {self._line_bytes_max} bytes that this device can send at once:"
                " enable a file, a stream or an http device beside it"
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
        """See AuditSink."""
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
            await self._settle_before()
            await self._send(batch)
        except Refused as refusal:
            await self._one_by_one(batch, refusal)
        except (OSError, TimeoutError, HoldfastError) as error:
            _end(batch, error)
        except Exception as error:  # whatever it was, these entries are not known to be kept
            _end(batch, error)
            raise
        else:
            _end(batch, None)

    async def _one_by_one(self, batch: list[_Entry], refusal: Refused) -> None:
        """A batch was refused: one line of it may be at fault, and must not take the others with it."""
        if len(batch) == 1:
            _end(batch, FailedPrecondition(f"the receiver refused the entry: {refusal}"))
            return
        for entry in batch:
            if entry.bytes:
                await self._deliver([entry])

    async def _send(self, batch: list[_Entry]) -> None:
        before = self._chain.seq, self._chain.prev
        for entry in batch:
            line = self._chain.line(entry.bytes)
            self._chain.advance(line)
            self._unsettled.append(line)
        try:
            await self._settle()
        except Refused:
            self._unsettled.clear()
            self._chain.seq, self._chain.prev = before
            raise

    async def _settle_before(self) -> None:
        """Settle what an earlier batch left. When that is refused, whether the first try was kept stays unknown, so a
        new chain begins: to go on, or to go back, could make a gap of what is none."""
        try:
            await self._settle()
        except Refused:
            self._unsettled.clear()
            self._chain.begin_anew()

    async def _settle(self) -> None:
        """Send what is to be sent; anew at once where an old connection turns out to be broken. Raises Refused,
        OSError, TimeoutError."""
        if not self._unsettled:
            return
        clock = asyncio.get_running_loop().time
        if clock() < self._rest_until:
            raise ConnectionError("the receiver could not be reached a moment ago")
        try:
            async with asyncio.timeout(self._timeout_s):
                if await self._try(again=True):
                    await self._try(again=False)
        except (OSError, TimeoutError):
            self._rest_until = clock() + REST_S
            await self._transport.close()
            raise
        if not self._transport.acknowledges:
            self._remember(self._unsettled)
        self._unsettled.clear()

    def _remember(self, lines: Sequence[bytes]) -> None:
        self._recent.extend(lines)
        self._recent_bytes += sum(map(len, lines))
        while self._recent and (len(self._recent) > RECENT_MAX or self._recent_bytes > RECENT_BYTES_MAX):
            self._recent_bytes -= len(self._recent.popleft())

    async def _try(self, *, again: bool) -> bool:
        """Returns whether another try, over a new connection, may help."""
        fresh = await self._transport.connect()
        try:
            await self._transport.send([*self._recent, *self._unsettled] if fresh else self._unsettled)
        except OSError:
            if fresh or not again:
                raise
            await self._transport.close()
            return True
        return False


def _end(batch: Sequence[_Entry], error: Exception | None) -> None:
    for entry in batch:
        entry.end(error)

"""`sys/monitor`: the new lines of this node's log. `gateways/vault/monitor.py` streams them to Vault's clients."""

import asyncio
import hashlib
import threading
from collections import deque
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any

from holdfast.core.mounts.router import SystemMount
from holdfast.core.plugin import Integer, Operation, PathSpec, Response, Text
from holdfast.core.plugin.internal.contract import ActionContext, node_operation
from holdfast.core.plugin.internal.node_actions import OutageAccess
from holdfast.core.plugin.presentation import NO_FORM
from holdfast.core.request import Request
from holdfast.server.sys import sys_mount
from holdfast.server.telemetry.log_lines import FORMATS, LineHandler, LineSink

LINES_MAX = 1000
"""The number of buffered lines. A reader that falls further behind is told how many lines it missed."""

WAIT_S = 5.0
"""The maximum time that a read waits for a new line."""

_BATCH_S = 0.25
"""The minimum duration of a read that waits. It limits the rate of requests and audit entries on a busy node."""

_IDLE_S = 60.0
"""The time after the last read at which lines are no longer buffered."""

STALE_S = 45.0
"""How long the node's own state authorizes reads without a quorum. With `FINISH_S`, this is a minute."""

FINISH_S = 15.0
"""How long after an authorized read its connection can still get the lines that explain why the next one fails."""

FollowWorkers = Callable[[LineSink | None], None]
"""Has the node's workers send their log lines to a sink, or with None stop sending them."""


class LogMonitor:
    """Buffers log lines while a client reads them. levels: the logging levels, by Vault's names."""

    def __init__(self, node_id: str, levels: Mapping[str, int], follow_workers: FollowWorkers) -> None:
        self._levels = levels
        self._follow_workers = follow_workers
        self._handler = LineHandler(node_id, self._add)
        self._lock = threading.RLock()
        self._lines: deque[tuple[int, int, Mapping[str, str]]] = deque(maxlen=LINES_MAX)
        """The number, the level and the text in each format."""
        self._count = 0
        self._idle_timer: asyncio.TimerHandle | None = None
        self._finish_until_s: dict[bytes, float] = {}
        """By reader."""

    def mount(self) -> SystemMount:
        """Return the system mount."""
        parameters = {
            "log_level": Text(
                "The lowest level to return. Lines below the node's own level (sys/loggers) are not available.",
                choices=tuple(self._levels),
            ),
            "log_format": Text("The format of the lines.", choices=tuple(FORMATS)),
            "after": Integer("The cursor from the previous response. If omitted, only the cursor is returned."),
        }
        read = node_operation(
            self._read,
            "Read new log lines. Over HTTP, they are streamed.",
            parameters,
            on_leader=False,
            in_outage=OutageAccess(STALE_S, self._end_reader, self._finish),
            presentation=NO_FORM,
        )
        return sys_mount("monitor", "This node's log.", PathSpec("", {Operation.READ: read}, "This node's log."))

    def _add(self, level: int, texts: Mapping[str, str]) -> None:
        """Buffer a line. Any thread may call this."""
        with self._lock:
            self._count += 1
            self._lines.append((self._count, level, texts))

    async def _read(self, ctx: ActionContext) -> Response:
        self._attach()
        self._note_reader(ctx.request)
        after, lowest = ctx.data["after"], self._levels[ctx.data["log_level"] or "info"]
        if after is None:
            return Response(data={"lines": [], "after": self._count})
        with suppress(TimeoutError):
            async with asyncio.timeout(min(WAIT_S, ctx.timeout_s / 2)):
                await asyncio.sleep(_BATCH_S)
                while not any(level >= lowest for _, level, _ in self._after(after)):  # noqa: ASYNC110 - threads log too
                    await asyncio.sleep(_BATCH_S)
        return Response(data=self._list_lines(ctx))

    def _note_reader(self, request: Request) -> None:
        now_s = asyncio.get_running_loop().time()
        self._finish_until_s = {reader: until_s for reader, until_s in self._finish_until_s.items() if until_s > now_s}
        self._finish_until_s[_identify_reader(request)] = now_s + FINISH_S

    def _end_reader(self, request: Request) -> bool:
        until_s = self._finish_until_s.pop(_identify_reader(request), 0.0)
        return isinstance(request.data.get("after"), int) and asyncio.get_running_loop().time() < until_s

    async def _finish(self, ctx: ActionContext) -> Response:
        await asyncio.sleep(_BATCH_S)  # the cause may be logged just after its effect
        return Response(data={**self._list_lines(ctx), "is_last": True})

    def _list_lines(self, ctx: ActionContext) -> dict[str, Any]:
        after = ctx.data["after"]
        lowest = self._levels[ctx.data["log_level"] or "info"]
        new = self._after(after)
        lines = [texts[ctx.data["log_format"] or "standard"] for _, level, texts in new if level >= lowest]
        if new and (missed := new[0][0] - after - 1):
            lines.insert(0, f"Monitor dropped {missed} logs")
        return {"lines": lines, "after": new[-1][0] if new else after}

    def _after(self, number: int) -> list[tuple[int, int, Mapping[str, str]]]:
        return [line for line in self._lines.copy() if line[0] > number]

    def _attach(self) -> None:
        """Receive log records until no client has read for a while, because formatting them costs CPU time."""
        self._handler.attach(is_attached=True)
        self._follow_workers(self._add)
        if self._idle_timer is not None:
            self._idle_timer.cancel()
        self._idle_timer = asyncio.get_running_loop().call_later(_IDLE_S, self._detach)

    def _detach(self) -> None:
        self._handler.attach(is_attached=False)
        self._follow_workers(None)


def _identify_reader(request: Request) -> bytes:
    return hashlib.sha256(f"{request.remote_address} {request.token}".encode(errors="replace")).digest()

"""One worker process, as the main process sees it: started by exec, watched, and killed if it does not respond."""

import asyncio
import contextlib
import os
import socket
import sys
from collections.abc import Callable, Sequence

from holdfast.proto.errors import Fatal
from holdfast.server.workers.link import Link

MODULE = "holdfast.server.workers"

PING_S = 0.5

STUCK_PINGS, STARTING_PINGS = 10, 240
"""A worker is killed after this many consecutive pings without a reply, when it is running and when it is starting.
Any data from a running worker counts as a reply, because the actual reply may be queued behind large writes.

Pings are counted instead of seconds, so that a pause of the main process or of the whole machine kills no worker.
"""

BACKLOG_BYTES_MAX = 256 * 1024 * 1024
"""A worker is killed if it falls this far behind in reading its link. The main process never waits for a worker."""


class WorkerProcess:
    """A worker from its start to its exit.

    ready: it accepts connections. dismissed: it was told to exit. problem: why it was killed, if it was.
    """

    def __init__(self, number: int, on_fatal: Callable[[Fatal], None]) -> None:
        self.number = number
        self.ready = False
        self.dismissed = False
        self.problem = ""
        self.link = Link(on_closed=self._link_closed, on_fatal=on_fatal)
        self.link.handlers["pong"] = lambda: None
        self.exited = asyncio.Event()
        self._disconnected = asyncio.Event()
        self._process: asyncio.subprocess.Process | None = None
        self._unanswered = 0
        self._kill_timer: asyncio.TimerHandle | None = None

    @property
    def pid(self) -> int:
        """The process id; 0 before the process has started."""
        return 0 if self._process is None else self._process.pid

    async def run(self, descriptors: Sequence[int]) -> int:
        """Start the process, which inherits `descriptors`, and return its exit code. Raises OSError."""
        ours, theirs = socket.socketpair()
        try:
            with theirs:
                await asyncio.get_running_loop().create_unix_connection(lambda: self.link, sock=ours)
                arguments = "-P", "-m", MODULE, str(theirs.fileno()), str(os.getpid())
                self._process = await asyncio.create_subprocess_exec(
                    sys.executable,
                    *arguments,
                    stdin=asyncio.subprocess.DEVNULL,
                    pass_fds=(theirs.fileno(), *descriptors),
                )
            if self.problem:  # killed while it was being started
                self.kill(self.problem)
            code = await self._process.wait()
            with contextlib.suppress(TimeoutError):  # its last messages may still be in the socket
                await asyncio.wait_for(self._disconnected.wait(), PING_S)
            return code
        finally:
            self.kill("")
            self.link.close()
            if self._kill_timer is not None:
                self._kill_timer.cancel()
            self.exited.set()

    def ping(self) -> None:
        """Ask for a sign of life, and kill the worker if it is stuck. Call this every PING_S seconds."""
        if self._unanswered >= (STUCK_PINGS if self.ready else STARTING_PINGS):
            self.kill("it did not respond")
        elif self.link.unsent_bytes > BACKLOG_BYTES_MAX:
            self.kill("it fell too far behind")
        elif self.ready:
            self.link.notify("ping")
        self._unanswered += 1

    def mark_ready(self) -> None:
        """Record that the worker accepts connections."""
        self.ready, self._unanswered = True, 0
        self.link.on_received = self._note_alive

    def kill_after(self, delay_s: float) -> None:
        """Kill the worker unless it exits within a delay, which replaces any earlier one."""
        if self._kill_timer is not None:
            self._kill_timer.cancel()
        self._kill_timer = asyncio.get_running_loop().call_later(delay_s, self.kill, "it did not exit in time")

    def kill(self, problem: str) -> None:
        """Send SIGKILL, which also ends a stopped process."""
        self.problem = self.problem or problem
        if self._process is not None and self._process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                self._process.kill()

    def _note_alive(self) -> None:
        self._unanswered = 0

    def _link_closed(self) -> None:
        self._disconnected.set()
        if not self.exited.is_set():
            self.kill_after(PING_S)  # a worker without its link exits by itself, unless it is stuck

"""Wakes the main loop of the agent or of `holdfast run` from other threads and from signal handlers."""

import contextlib
import math
import threading
import time

SIGNAL_CHECK_S = 0.2
"""The longest that the main thread blocks at a time.

Python runs signal handlers only in the main thread. A signal does not wake that thread if it arrives just before the
thread blocks, or if the kernel delivers it to another thread, as it often does after `kill` on a stopped job.
"""


class ChangeSignal:
    """An event that is safe to set from a signal handler: a lock that is held while the event is clear.

    `threading.Event` would deadlock if the signal arrived while the loop held its internal lock. `SimpleQueue.get` can
    block forever if its timeout expires while it is not waiting.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self.clear()

    def set(self) -> None:
        with contextlib.suppress(RuntimeError):  # already set
            self._lock.release()

    def clear(self) -> None:
        self._lock.acquire(blocking=False)

    def wait(self, timeout_s: float = math.inf) -> None:
        """Wait until the event is set, which clears it, or the timeout expires. Signal handlers run in the meantime."""
        end_s = time.monotonic() + timeout_s
        while (remaining_s := end_s - time.monotonic()) > 0:
            if self._lock.acquire(timeout=min(remaining_s, SIGNAL_CHECK_S)):
                return

"""Delivers a signal to a thread other than the main thread, as the kernel often does when a stopped process resumes."""

import signal
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager


@contextmanager
def signal_to_another_thread(number: int, ready: Callable[[], bool]) -> Iterator[None]:
    """Send the signal once `ready` is true, unless the block has ended. The block must install a handler first."""
    ended = threading.Event()

    def send() -> None:
        while not ready() and not ended.is_set():
            time.sleep(0.01)
        if not ended.wait(0.3):  # a main thread that is not yet waiting would notice the signal anyway
            signal.raise_signal(number)

    sender = threading.Thread(target=send)
    sender.start()
    try:
        yield
    finally:
        ended.set()
        sender.join()

"""Runs slow work beside a loop. An executor would delay the exit until a hanging request ends."""

import threading
from collections.abc import Callable
from concurrent.futures import Future


def start[T](work: Callable[[], T], on_done: Callable[[], None]) -> Future[T]:
    """Run `work` in a daemon thread, which calls `on_done` once the future has its result."""
    future: Future[T] = Future()

    def run() -> None:
        try:
            future.set_result(work())
        except BaseException as error:  # noqa: BLE001 - raised again by `result`
            future.set_exception(error)
        on_done()

    threading.Thread(target=run, daemon=True).start()
    return future

"""Calls a snapshot target that may hang."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import Future
from typing import TypeVar

T = TypeVar("T")


def start_call(function: Callable[[], T]) -> asyncio.Future[T]:
    """Run a function in a daemon thread. A pool's thread would keep the process from exiting while the target hangs."""
    outcome: Future[T] = Future()
    outcome.set_running_or_notify_cancel()

    def run() -> None:
        try:
            outcome.set_result(function())
        except Exception as error:  # noqa: BLE001 - raised again by the future
            outcome.set_exception(error)

    threading.Thread(target=run, name="backup target", daemon=True).start()
    return asyncio.wrap_future(outcome)

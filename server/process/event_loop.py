"""Runs a node's main coroutine on uvloop, and exits without hanging after a fatal error."""

import asyncio
import logging
import os
import sys
import threading
from collections.abc import Coroutine
from typing import Any

import uvloop

from holdfast.server.process.exits import EXIT_FATAL

EXIT_TIMEOUT_S = 3.0
"""How long a process waits for its threads after it has stopped its work and closed its stores."""


def run_loop(work: Coroutine[Any, Any, int]) -> int:
    """Run `work` on a new uvloop and return its exit code.

    After a fatal error, exit immediately: threads blocked on a failed disk would otherwise keep the process alive.
    """
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        code = runner.run(work)
        if code == EXIT_FATAL:
            _exit(code)
    return code


def run_process(work: Coroutine[Any, Any, int]) -> int:
    """Like `run_loop`, for a process that then exits. It does so even if a task or a pool's thread hangs."""

    async def run() -> int:
        code = await work
        deadline = threading.Timer(EXIT_TIMEOUT_S, _exit, (code,))
        deadline.daemon = True
        deadline.start()
        return code

    return run_loop(run())


def _exit(code: int) -> None:
    try:
        logging.shutdown()
        sys.stdout.flush()
        sys.stderr.flush()
    finally:
        os._exit(code)

"""Runs a node's main coroutine on uvloop, and exits without hanging after a fatal error."""

from __future__ import annotations

import asyncio
import logging
import os
import sys
from collections.abc import Coroutine
from typing import Any

import uvloop

from holdfast.server.process.exits import EXIT_FATAL


def run_loop(work: Coroutine[Any, Any, int]) -> int:
    """Run `work` on a new uvloop and return its exit code.

    After a fatal error, exit immediately: threads blocked on a failed disk would otherwise keep the process alive.
    """
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        code = runner.run(work)
        if code == EXIT_FATAL:
            logging.shutdown()
            sys.stdout.flush()
            sys.stderr.flush()
            os._exit(code)
    return code

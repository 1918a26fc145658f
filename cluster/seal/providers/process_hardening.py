"""Hardening for a worker process that passes secrets to a third-party library."""

import contextlib
import ctypes
import os
import resource
from typing import BinaryIO

_PR_SET_DUMPABLE = 4  # linux/prctl.h


def guard_memory() -> None:
    """Disable core dumps and debugger attachment."""
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    with contextlib.suppress(OSError, AttributeError):
        ctypes.CDLL(None).prctl(_PR_SET_DUMPABLE, 0, 0, 0, 0)


def own_output() -> BinaryIO:
    """Return a private copy of standard output for responses, and discard anything that libraries print."""
    out = os.fdopen(os.dup(1), "wb")
    os.dup2(os.open(os.devnull, os.O_WRONLY), 1)
    return out

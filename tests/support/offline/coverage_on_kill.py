"""A replacement for SIGKILL that first saves the process's coverage data. `tiers.process_coverage` sends it."""

import os
import signal
import sys

SAVE_AND_DIE = signal.SIGPWR
"""No node uses this signal, and it also terminates a process that has no handler."""


def _save_and_die(*_: object) -> None:
    try:
        sys.modules["coverage"].Coverage.current().save()
    finally:
        os.kill(os.getpid(), signal.SIGKILL)


def install() -> None:
    signal.signal(SAVE_AND_DIE, _save_and_die)

"""The pytest plugin of `make coverage`. Tests end most nodes with SIGKILL, which would discard their coverage data."""

import contextlib
import os
import select
import signal
from pathlib import Path

from support.offline.coverage_on_kill import SAVE_AND_DIE

from holdfast.client.local_node import LocalNode

_SAVE_TIMEOUT_S = 30

_kill = LocalNode.kill


def _save_and_kill_process(pid: int) -> None:
    with contextlib.suppress(ProcessLookupError, FileNotFoundError), open(os.pidfd_open(pid)) as process:
        if "State:\tT" not in Path(f"/proc/{pid}/status").read_text():  # a paused process must not resume
            signal.pidfd_send_signal(process.fileno(), SAVE_AND_DIE)
            select.select([process], [], [], _SAVE_TIMEOUT_S)


def _save_and_kill(node: LocalNode) -> None:
    if (main := node.pid) is not None:
        for pid in [*node.worker_pids, main]:  # the kernel kills the workers with the main process
            _save_and_kill_process(pid)
    _kill(node)


def pytest_configure() -> None:
    LocalNode.kill = _save_and_kill  # type: ignore[assignment, method-assign]

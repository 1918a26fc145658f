"""The pytest plugin of `make coverage`. It measures two kinds of processes that coverage.py would miss: nodes that
end with SIGKILL, as most do, and commands that get an environment of their own."""

import contextlib
import os
import select
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from support.offline.coverage_on_kill import SAVE_AND_DIE
from support.processes.pidfds import open_pidfd, send_signal

from holdfast.client.local.node import LocalNode

_SAVE_TIMEOUT_S = 30

_CONFIG = "COVERAGE_PROCESS_CONFIG"

_kill = LocalNode.kill


def _save_and_kill_process(pid: int) -> None:
    with contextlib.suppress(ProcessLookupError, FileNotFoundError), open(open_pidfd(pid)) as process:
        if "State:\tT" not in Path(f"/proc/{pid}/status").read_text():  # a paused process must not resume
            send_signal(process.fileno(), SAVE_AND_DIE)
            select.select([process], [], [], _SAVE_TIMEOUT_S)


def _save_and_kill(node: LocalNode) -> None:
    if (main := node.pid) is not None:
        for pid in [*node.worker_pids, main]:  # the kernel kills the workers with the main process
            _save_and_kill_process(pid)
    _kill(node)


def pytest_configure() -> None:
    start = subprocess.Popen.__init__
    config = {_CONFIG: os.environ[_CONFIG]}

    def start_measured(process: Any, *more: Any, env: Mapping[str, str] | None = None, **named: Any) -> None:
        start(process, *more, env=None if env is None else {**config, **env}, **named)

    subprocess.Popen.__init__ = start_measured  # type: ignore[assignment, method-assign]
    LocalNode.kill = _save_and_kill  # type: ignore[assignment, method-assign]

"""Runs a command in a pseudo-terminal, to test prompts and hidden input."""

import os
import pty
import select
import subprocess
import time
from collections.abc import Callable, Mapping, Sequence


def run_in_terminal(
    command: Sequence[str], environment: Mapping[str, str], answers: Sequence[tuple[str, str | Callable[[], str]]]
) -> tuple[int, str]:
    """Run a command in a terminal, and reply to each prompt when it appears.

    Returns the exit code and all terminal output.
    """
    mine, its = pty.openpty()
    process = subprocess.Popen(
        command, env=dict(environment), stdin=its, stdout=its, stderr=its, start_new_session=True, close_fds=True
    )
    os.close(its)
    shown, left, end = "", list(answers), time.monotonic() + 90
    at = 0
    try:
        while time.monotonic() < end:
            if left and left[0][0] in shown[at:]:
                at = len(shown)
                answer = left.pop(0)[1]
                os.write(mine, (answer if isinstance(answer, str) else answer()).encode() + b"\n")
            if not select.select([mine], [], [], 0.2)[0]:
                continue
            try:
                shown += os.read(mine, 65536).decode(errors="replace")
            except OSError:  # the other end is closed
                break
        return process.wait(10), shown
    finally:
        process.kill()
        process.wait()
        os.close(mine)

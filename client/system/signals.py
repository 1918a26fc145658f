"""Signal handling and job control for a child program."""

import contextlib
import os
import signal
import subprocess
import sys
from collections.abc import Iterable, Iterator

from holdfast.client.system import unix_error


def available(*names: str) -> tuple[signal.Signals, ...]:
    """Return those of the named signals that this system has."""
    return tuple(getattr(signal, name) for name in names if hasattr(signal, name))


def named(name: str) -> signal.Signals:
    """Return a signal. Raises LocalError if this system lacks it."""
    if not (numbers := available(name)):
        raise unix_error(name)
    return numbers[0]


INTERRUPTS = available("SIGINT", "SIGQUIT", "SIGBREAK")
"""The signals of the keys that end a program."""

FROM_TERMINAL = INTERRUPTS + available("SIGWINCH", "SIGTSTP")
"""The signals that a terminal sends to both this process and its child, and that only the child should act on."""


def is_in_foreground() -> bool:
    """Return whether this process is in the terminal's foreground group, whose members all get keyboard signals."""
    if sys.platform == "win32":
        return True  # a console sends them to all of its processes
    try:
        with open("/dev/tty", "rb") as terminal:
            return os.tcgetpgrp(terminal.fileno()) == os.getpgrp()
    except OSError:
        return False


def forward(process: subprocess.Popen[bytes], number: int) -> None:
    """Pass a signal on to a child. Windows has only terminating signals, and cannot send them to one process."""
    process.send_signal(signal.SIGTERM if sys.platform == "win32" else number)


def mirror_stops(process: subprocess.Popen[bytes]) -> None:
    """Stop this process whenever the child is stopped (by Ctrl-Z or `suspend`), until the child exits.

    The parent shell sees only this process, and otherwise would not reclaim the terminal.
    """
    if sys.platform == "win32":
        return
    with contextlib.suppress(OSError):  # another thread reaped the child, or a sandbox lacks waitid
        while True:
            state = os.waitid(os.P_PID, process.pid, os.WEXITED | os.WSTOPPED | os.WNOWAIT)
            if state is None or state.si_code != os.CLD_STOPPED:
                return
            if os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WNOHANG) is None:
                continue  # both were stopped and resumed externally
            if _has_terminal():
                signal.raise_signal(signal.SIGSTOP)  # targets this thread, so that it stops at once
                process.send_signal(signal.SIGCONT)


def _has_terminal() -> bool:
    try:
        os.close(os.open("/dev/tty", os.O_RDONLY))
    except OSError:
        return False
    return True


def ignored(numbers: Iterable[signal.Signals]) -> list[signal.Signals]:
    """Return the signals that this process inherited as ignored, as under nohup. Call it before installing handlers."""
    return [number for number in numbers if signal.getsignal(number) is signal.SIG_IGN]


@contextlib.contextmanager
def ignoring(numbers: Iterable[signal.Signals]) -> Iterator[None]:
    """Ignore signals while a child starts, so that it ignores them too. A handled signal reverts to its default."""
    handlers = {number: signal.signal(number, signal.SIG_IGN) for number in numbers}
    try:
        yield
    finally:
        for number, handler in handlers.items():
            signal.signal(number, handler)

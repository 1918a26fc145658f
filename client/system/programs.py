"""Starts and stops other programs. Functions raise OSError."""

import contextlib
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NoReturn

from holdfast.client.system import signals, unix_error
from holdfast.client.system.process import exit_now


def find_installed(name: str) -> str | None:
    """Return a program's path from the absolute directories of PATH, or None.

    Windows would search the working directory first, and so run a git.exe that came with a cloned repository.
    """
    file_name = f"{name}.exe" if sys.platform == "win32" else name
    for directory in map(Path, os.get_exec_path()):
        if directory.is_absolute() and (program := shutil.which(str(directory / file_name))):
            return program
    return None


def start(command: Sequence[str], environment: Mapping[str, str]) -> subprocess.Popen[bytes]:
    """Start a program that inherits this process's streams and inheritable descriptors."""
    if sys.platform == "win32":
        command = [shutil.which(command[0]) or command[0], *command[1:]]  # Popen alone does not find npm.cmd
        environment = dict({name.upper(): (name, value) for name, value in environment.items()}.values())
    return subprocess.Popen(command, env=environment, close_fds=False)  # noqa: S603  (the user's own command)


def replace_process(command: Sequence[str], environment: Mapping[str, str]) -> NoReturn:
    """Replace this process with a program. Windows cannot, so this process waits and exits with the program's code."""
    sys.stdout.flush()
    sys.stderr.flush()
    if sys.platform == "win32":
        for number in signals.FROM_TERMINAL:
            signal.signal(number, lambda _number, _frame: None)  # the console also sends it to the program
        exit_now(start(command, environment).wait())
    for number in signals.available("SIGPIPE", "SIGXFSZ"):  # Python ignores these; the program must not inherit that
        signal.signal(number, signal.SIG_DFL)
    os.execvpe(command[0], list(command), environment)  # noqa: S606  (the user's own command)


def stop(process: subprocess.Popen[bytes], timeout_s: float) -> None:
    """Ask a program to exit, and kill it after the timeout. On Windows, kill it and its children at once."""
    if sys.platform == "win32":  # the program of a batch file is a child of cmd.exe
        taskkill = Path(os.environ.get("SYSTEMROOT", "C:/Windows"), "System32", "taskkill.exe")
        with contextlib.suppress(OSError):
            subprocess.run([taskkill, "/F", "/T", "/PID", str(process.pid)], capture_output=True, check=False)  # noqa: S603
    process.terminate()
    try:
        process.wait(timeout_s)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()


def signal_group(group: int, number: int) -> None:
    """Send a signal to every member of a process group."""
    if sys.platform == "win32":
        raise unix_error("a process group")
    os.killpg(group, number)


def group_is_running(group: int) -> bool:
    """Return whether a process group has running members, after reaping those that are this process's children."""
    if sys.platform == "win32":
        raise unix_error("a process group")
    with contextlib.suppress(ChildProcessError):
        while os.waitpid(-group, os.WNOHANG)[0]:
            pass
    try:
        os.killpg(group, 0)
    except ProcessLookupError, PermissionError:  # macOS denies signals to a group that has only zombies
        return False
    return True

"""Verifies a plugin's file and runs it as a contained child process. Running requires Linux."""

import asyncio
import contextlib
import fcntl
import hashlib
import json
import os
import shutil
import signal
import stat
import subprocess
import sys
import threading
import weakref
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import IO

from holdfast.common.memory_file import create_memory_file
from holdfast.core.plugin_host.catalog import Entry, is_name
from holdfast.proto.errors import FailedPrecondition

# From linux/fcntl.h. The Linux package's Python lacks these names.
_F_ADD_SEALS = 1033
_F_SEAL_SEAL = 1
_F_SEAL_SHRINK = 2
_F_SEAL_GROW = 4
_F_SEAL_WRITE = 8

NO_DIRECTORY = "this node runs no binary plug-ins: set plugin_directory in the configuration of every node"


@dataclass(frozen=True, kw_only=True)
class Settings:
    """A node's settings for binary plugins."""

    directory: Path
    user: tuple[int, int] | None
    """The uid and gid of plugins; None for the node's own."""
    allowed_env: frozenset[str] = frozenset()
    allow_args: bool = False
    log_output: bool = False
    tmpdir: str | None = None
    check_directories: Callable[[], None] | None = None
    """The checks that could not finish at startup, because a directory hung. Blocks. Raises FailedPrecondition."""


def open_file(settings: Settings, entry: Entry) -> IO[bytes]:
    """Open a plugin's file, if this node's settings allow the entry. Raises FailedPrecondition."""
    if rejected := sorted({variable.partition("=")[0] for variable in entry.env} - settings.allowed_env):
        raise FailedPrecondition(
            f"the variables {', '.join(rejected)} are not allowed: remove them, or list them in plugin_allowed_env"
        )
    if entry.args and not settings.allow_args:
        raise FailedPrecondition("arguments are not allowed: remove them, or set plugin_allow_args in node.yaml")
    if settings.check_directories is not None:
        settings.check_directories()
    advice = "install the plug-in in plugin_directory as an executable file, not as a link"
    if not is_name(entry.command):
        raise FailedPrecondition(f"the command is not a file name: {advice}")
    try:
        descriptor = os.open(settings.directory / entry.command, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
    except OSError as error:
        raise FailedPrecondition(f"cannot open the file {entry.command} ({error.strerror}): {advice}") from None
    mode = os.fstat(descriptor).st_mode
    if not (stat.S_ISREG(mode) and mode & 0o111):
        os.close(descriptor)
        raise FailedPrecondition(f"{entry.command} is not an executable file: {advice}")
    return os.fdopen(descriptor, "rb")


def find_problem(settings: Settings | None, entry: Entry) -> str:
    """Return why this node could not run an entry, or "". Blocks."""
    if settings is None:
        return NO_DIRECTORY
    try:
        with open_file(settings, entry) as file:
            _check_digest(file, entry)
    except FailedPrecondition as error:
        return error.message
    except OSError as error:
        return f"cannot read the file {entry.command} ({error.strerror}): install it again"
    return ""


def _check_digest(file: IO[bytes], entry: Entry) -> None:
    digest = hashlib.sha256()
    while block := file.read(1 << 20):
        digest.update(block)
    if digest.hexdigest() != entry.sha256:
        raise FailedPrecondition(
            f"the file {entry.command} does not have the registered SHA-256: install the registered file, or register"
            " this one"
        )


class Executable:
    """An immutable, verified copy of a plugin in memory. Construction blocks, and raises FailedPrecondition.

    Executing the copy leaves no interval in which the file could be replaced or rewritten after the check.
    """

    def __init__(self, settings: Settings, entry: Entry) -> None:
        self.descriptor = create_memory_file("plugin", sealable=True)
        weakref.finalize(self, os.close, self.descriptor)
        with open_file(settings, entry) as source, os.fdopen(self.descriptor, "w+b", closefd=False) as copy:
            shutil.copyfileobj(source, copy)
            copy.seek(0)
            fcntl.fcntl(copy, _F_ADD_SEALS, _F_SEAL_WRITE | _F_SEAL_GROW | _F_SEAL_SHRINK | _F_SEAL_SEAL)
            _check_digest(copy, entry)
        if settings.user is not None:
            # Linux lets no process of the same user trace, or read the memory of, a program that it cannot read.
            os.fchmod(self.descriptor, 0o111)


class Child:
    """A plugin's process and its process group. Raises OSError. Construct it on the event loop's thread.

    The kernel kills the process when that thread ends. output: the descriptors for its stdout and stderr.
    """

    def __init__(
        self, settings: Settings, entry: Entry, executable: Executable, env: Mapping[str, str], output: tuple[int, int]
    ) -> None:
        self._executable = executable  # other processes of this plugin share it while it is referenced
        values = {
            "descriptor": executable.descriptor,
            "argv": [str(settings.directory / entry.command), *entry.args],
            "env": {**dict(variable.split("=", 1) for variable in entry.env), **env},
            "user": settings.user,
            "parent": os.getpid(),
        }
        with os.fdopen(create_memory_file("request"), "w+") as request:
            json.dump(values, request)
            request.seek(0)
            self._process = subprocess.Popen(  # noqa: S603 - a fixed script
                [sys.executable, "-I", "-S", Path(__file__).with_name("launcher.py")],
                stdin=request,
                stdout=output[0],
                stderr=output[1],
                pass_fds=[executable.descriptor],
                env={name: value for name, value in os.environ.items() if name == "LD_LIBRARY_PATH"},  # for Python
                cwd="/",
                start_new_session=True,
            )
        self.pid = self._process.pid
        self.exited: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        threading.Thread(target=self._wait, name="plugin-wait", daemon=True).start()

    def kill(self) -> None:
        """Kill the process and its group."""
        if not self.exited.done():  # until it is reaped, its ID cannot belong to another process
            for kill in (os.killpg, os.kill):
                with contextlib.suppress(ProcessLookupError):
                    kill(self.pid, signal.SIGKILL)

    def _wait(self) -> None:
        with contextlib.suppress(ChildProcessError):
            os.waitid(os.P_PID, self.pid, os.WEXITED | os.WNOWAIT)
        with contextlib.suppress(RuntimeError):  # the loop is closed
            self.exited.get_loop().call_soon_threadsafe(self._reap)

    def _reap(self) -> None:
        self.kill()
        self.exited.set_result(self._process.wait())

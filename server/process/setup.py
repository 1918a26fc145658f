"""Process setup: hardening, garbage collector tuning, signal handlers and the data folder lock."""

import asyncio
import contextlib
import ctypes
import fcntl
import gc
import os
import resource
import signal
import sys
from collections.abc import Callable
from pathlib import Path
from types import TracebackType

from holdfast.common.files import remove_temporary_files
from holdfast.proto.errors import StorageFailed
from holdfast.server.config import ConfigError
from holdfast.storage.folder import DirectoryIdentity

_PR_SET_DUMPABLE = 4  # linux/prctl.h


FILES_MAX = 65_536
"""The open file limit that the process requests, if the hard limit allows it."""


def harden(*, inspectable: bool = False) -> None:
    """Make new files private, disable core dumps, and raise the open file limit.

    With the usual limit of 1,024, client connections could leave no descriptors for storage. On Linux the process also
    becomes non-dumpable, which stops other processes of the same user from attaching to it.

    inspectable: stay dumpable, so that the chaos harness can inspect a node of a throw-away cluster.
    """
    os.umask(0o077)
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    files, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = FILES_MAX if files_max == resource.RLIM_INFINITY else min(files_max, FILES_MAX)
    if files != resource.RLIM_INFINITY and files < wanted:
        resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, files_max))
    if sys.platform == "linux" and not inspectable:
        ctypes.CDLL(None).prctl(_PR_SET_DUMPABLE, 0, 0, 0, 0)


def freeze_imported_objects() -> None:
    """Exclude the existing objects from garbage collection. Call this after the imports, before any key is loaded.

    Imports leave almost no garbage, and scanning their objects once would take a tenth of a node's start.
    """
    gc.freeze()


def tune_garbage_collector() -> None:
    """After startup, exclude existing objects from garbage collection and make collections less frequent."""
    gc.collect()
    gc.freeze()
    gc.set_threshold(20_000, 20, 50)


def process_age_ms() -> int:
    """Return the milliseconds since the process started, or 0 if /proc is unavailable."""
    try:
        started_ticks = int(Path("/proc/self/stat").read_text().rpartition(")")[2].split()[19])
        uptime_s = float(Path("/proc/uptime").read_text().split()[0])
    except OSError, ValueError, IndexError:
        return 0
    return round((uptime_s - started_ticks / os.sysconf("SC_CLK_TCK")) * 1000)


def on_termination(stop: Callable[[str], None]) -> Callable[[], None]:
    """Call `stop` with the signal's name on SIGTERM or SIGINT. Return a function that removes the handlers.

    Must be called from the main thread's event loop.
    """
    loop = asyncio.get_running_loop()
    numbers = (signal.SIGTERM, signal.SIGINT)
    for number in numbers:
        loop.add_signal_handler(number, stop, number.name)

    def undo() -> None:
        for number in numbers:
            loop.remove_signal_handler(number)

    return undo


def on_hangup(reload: Callable[[], None]) -> Callable[[], None]:
    """Call `reload` on SIGHUP. Return a function that removes the handler. Main thread only."""
    loop = asyncio.get_running_loop()
    loop.add_signal_handler(signal.SIGHUP, reload)

    def undo() -> None:
        loop.remove_signal_handler(signal.SIGHUP)

    return undo


def find_foreign_file(folder: Path) -> Path | None:
    """Return a file that a node of another user, usually root, has left in a data folder, and that this user needs."""
    for path in (folder / "journal", folder / "journal" / "CURRENT"):  # RocksDB replaces CURRENT at every start
        with contextlib.suppress(OSError):
            if path.stat().st_uid != os.geteuid() and not os.access(path, os.R_OK):
                return path
    return None


def describe_ownership_repair(folder: Path) -> str:
    """Return the remedy for a file that `find_foreign_file` has found."""
    return f"if this is the node's user, run: sudo chown -R {os.geteuid()}:{os.getegid()} {folder}"


class DataFolder:
    """A context manager that creates a node's data folder and locks it exclusively.

    The folder gets mode 0700, unless it belongs to another user.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self._lock: int | None = None
        self._held: DirectoryIdentity | None = None

    def __enter__(self) -> DataFolder:
        try:
            self.path.mkdir(mode=0o700, parents=True, exist_ok=True)
            with contextlib.suppress(PermissionError):  # as with Kubernetes' fsGroup; the files are still private
                self.path.chmod(0o700)
            self._lock = os.open(self.path / "lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
            fcntl.flock(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            self._held = DirectoryIdentity(self.path / "lock", self._lock)
            with contextlib.suppress(OSError):  # they only waste space
                remove_temporary_files(self.path)
        except BlockingIOError:
            self._release()
            raise ConfigError(f"data_dir: {self.path} is in use by another holdfastd; stop that one first") from None
        except OSError as error:
            self._release()
            raise ConfigError(f"data_dir: {self.path} cannot be used: {error.strerror or error}") from error
        if foreign := find_foreign_file(self.path):
            self._release()
            raise StorageFailed(
                f"{foreign} belongs to another user, who has probably run a node here. That does not damage the data;"
                f" {describe_ownership_repair(self.path)}"
            )
        return self

    def check(self) -> None:
        """Raise StorageFailed if the folder was removed or replaced since it was locked."""
        assert self._held is not None, "it is locked first"
        self._held.check()

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._release()

    def _release(self) -> None:
        if self._lock is not None:
            os.close(self._lock)
            self._lock = None

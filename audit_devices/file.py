"""The `file` audit device: appends one JSON object per line to a file, which it rotates by size and age.

A dedicated thread writes, so that a slow disk does not block the event loop. Entries that arrive meanwhile are batched.
An entry counts as recorded once the operating system has it: it survives a crash of the process and, with `sync=true`,
a power failure. A partial write is truncated, so the file always ends with a complete line.

With `file_path=stdout` the lines go to the node's standard output, for container log collectors, and each start begins
a new hash chain. The node's own log goes to standard error. A named pipe is treated alike.

A device uses only a file that the node's `Destinations` permit, and that is new, empty or already an audit log.

Worker process N writes its own file beside the node's: `audit.worker-N.log` for `audit.log`. If it cannot open that
file, the main process writes the worker's entries to the node's file. Audit search relies on these names and on the
numbers of rotated files (`core/audit_search/log_files.py`).
"""

import asyncio
import contextlib
import fcntl
import os
import queue
import re
import select
import stat
import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path

import structlog

from holdfast.audit_devices.common.destinations import STDOUT, UNRESTRICTED, Destinations
from holdfast.audit_devices.common.discarding import DiscardingSink
from holdfast.audit_devices.common.log_format import LINE_BYTES_MAX, first_entry_time, is_audit_log
from holdfast.audit_devices.common.rotation_numbers import RotationNumbers
from holdfast.common.clock import elapsed_s
from holdfast.common.path_threads import call_for_path, run_for_path
from holdfast.core.plugin import Boolean, Duration, Field, Integer, Text
from holdfast.core.plugin.fields import parse
from holdfast.core.plugin.helpers.sizes import size
from holdfast.core.plugin.internal.audit_device import AuditSink, Chain, FileLocked, SingleWriter, is_discard
from holdfast.proto.errors import FailedPrecondition, InvalidArgument

_STDOUT_NAMES = (STDOUT, "/dev/stdout")
_NOT_REGULAR = "file_path is a link, a directory or a device: name a regular file, a named pipe or stdout"
_BATCH_MAX = 256

_PIPE_TIMEOUT_MS = 2000
"""How long a write waits for the reader of a full pipe."""

WRITE_BACK_BYTES = 1024 * 1024
"""How many bytes are written before the kernel is asked to start flushing them to disk (writeback).

Otherwise hundreds of megabytes accumulate in the page cache, and each sync of the Raft log waits behind them for up to
half a second.
"""

_WAITING_MAX = 2048
"""The limit of the writer's queue. While a disk hangs, the entries of abandoned requests stay queued."""

_ROTATION_RETRY_S = 60.0
"""The delay before a failed rotation is tried, and logged, again."""

_REPLACEMENT_POLL_S = 0.005
_REPLACEMENT_POLLS = 50
"""How often the writer looks for the replacement of a moved file. The wait is far below an entry's deadline."""

_ANY_ROTATED = r"[.-][0-9][0-9_-]*(\.[a-z0-9]+)?"
"""The suffix of a file that the device or another program has rotated, and perhaps compressed."""

log = structlog.stdlib.get_logger(__name__)

_OPTIONS: Mapping[str, Field] = {
    "file_path": Text(
        'Absolute path of the log file, "stdout" or "discard". {node_id} in the path is replaced with the node\'s ID.',
        bytes_max=4096,
    ),
    "mode": Text('File permissions in octal. Defaults to "0600".'),
    "rotate_bytes": Text('Rotate the file at this size, such as "100MiB". 0 disables rotation by size.'),
    "rotate_duration": Duration('Rotate the file at this age, such as "24h". 0 disables rotation by age.', default=0),
    "rotate_max_files": Integer("Number of rotated files to keep. 0 keeps all of them.", maximum=100_000, default=0),
    "sync": Boolean("Sync each entry to disk (fdatasync) before responding to the request.", default=False),
}


class FileDevice:
    """The `file` audit device type."""

    type = "file"
    options: Mapping[str, Field] = _OPTIONS

    def __init__(self, destinations: Destinations = UNRESTRICTED) -> None:
        self._destinations = destinations

    def check(self, options: Mapping[str, str]) -> None:
        _Settings(options, "node")

    def folder(self, options: Mapping[str, str], *, node_id: str) -> Path | None:
        """Return the directory that the device writes to, or None if it has no path."""
        settings = _Settings(options, node_id)
        return settings.path.parent if settings.has_path else None

    def log_file(self, options: Mapping[str, str], *, node_id: str) -> Path | None:
        """Return the node's current log file, or None for standard output and for a pipe."""
        settings = _Settings(options, node_id)
        if not settings.has_path:
            return None
        with contextlib.suppress(TimeoutError):  # whoever uses the file reports that it does not respond
            if call_for_path(("audit file type", settings.path), partial(_is_pipe, settings.path)):
                return None
        return settings.path

    def check_destination(self, options: Mapping[str, str], *, node_id: str) -> None:
        """Raise FailedPrecondition if this node would reject the destination. Blocks, and changes nothing."""
        settings = _Settings(options, node_id)
        if settings.to_stdout:
            self._destinations.check_stdout()
        if not settings.has_path:
            return
        self._destinations.check_path(settings.path, "file_path")
        if not _is_pipe(settings.path):
            _check_regular(settings.path)
            with contextlib.suppress(FileNotFoundError), settings.path.open("rb") as file:
                _check_content(file.fileno())

    def lock_file(self, options: Mapping[str, str], *, node_id: str) -> contextlib.AbstractContextManager[None] | None:
        """Return a context that holds the log file without changing it, or None for standard output and for a pipe."""
        if self.log_file(options, node_id=node_id) is None:
            return None
        return _locking(_Settings(options, node_id), self._destinations)

    async def open(self, options: Mapping[str, str], chain: Chain, *, node_id: str) -> AuditSink:
        settings = _Settings(options, node_id)
        if settings.discards:
            return DiscardingSink()
        opening = partial(self._open_sink, settings, chain)
        sink = await run_for_path(("audit file", settings.path), opening, undo=_FileSink.release)
        sink.start()
        return sink

    def _open_sink(self, settings: _Settings, chain: Chain) -> _FileSink:
        if settings.to_stdout:
            sink_type: type[_FileSink] = _StdoutSink
        else:
            sink_type = _PipeSink if _is_pipe(settings.path) else _FileSink
        if chain.worker:
            if sink_type is not _FileSink:  # long lines from several processes would be interleaved
                raise SingleWriter
            settings.path = settings.path.with_stem(f"{settings.path.stem}.worker-{chain.worker}")
        sink = sink_type(settings, chain, self._destinations)
        try:
            sink.open()
        except (OSError, FailedPrecondition) as error:
            sink.release()
            if chain.worker:  # the device's test entry proved only that the node's own file is writable
                raise SingleWriter from error
            raise
        return sink


class _Settings:
    """The parsed options of a `file` audit device. Sizes are in bytes and ages in seconds, with 0 for no limit."""

    def __init__(self, options: Mapping[str, str], node_id: str) -> None:
        value = parse(options, _OPTIONS)
        path = value["file_path"]
        self.to_stdout = path in _STDOUT_NAMES
        self.discards = is_discard(path)
        self.has_path = not (self.to_stdout or self.discards)
        if (self.has_path and not path.startswith("/")) or "\0" in path:
            raise InvalidArgument('file_path must be an absolute path, "stdout" or "discard"', field="file_path")
        self.node_path = self.path = Path(path.replace("{node_id}", node_id))  # a worker changes `path`
        try:
            self.mode = int(value["mode"] or "0600", 8)
        except ValueError:
            self.mode = -1
        if not 0 <= self.mode <= 0o666 or self.mode & 0o111 or not self.mode & stat.S_IWUSR:
            raise InvalidArgument(
                'mode must be octal permissions with write access for the owner and no execute bits, such as "0600"',
                field="mode",
            )
        self.rotate_bytes = _size(value["rotate_bytes"] or "0")
        self.rotate_s: int = value["rotate_duration"]
        self.files_max: int = value["rotate_max_files"]
        self.sync: bool = value["sync"]
        if self.to_stdout and (self.sync or self.rotate_bytes or self.rotate_s):
            raise InvalidArgument(
                "sync and the rotate options cannot be used with file_path=stdout: omit them", field="options"
            )


def _size(text: str) -> int:
    try:
        bytes_ = size(text)
    except ValueError as error:
        raise InvalidArgument(f"rotate_bytes {error}", field="rotate_bytes") from None
    if bytes_ and bytes_ < 1024:
        raise InvalidArgument("rotate_bytes must be 1 KiB or more", field="rotate_bytes")
    return bytes_


class _Waiting:
    """Audit entries that are queued together for the writer thread, with a future that completes exactly once."""

    __slots__ = ("_future", "_loop", "entries")

    def __init__(self, entries: Sequence[bytes]) -> None:
        self.entries = entries
        self._loop = asyncio.get_running_loop()
        self._future: asyncio.Future[None] = self._loop.create_future()

    async def kept(self) -> None:
        await self._future

    def end(self, error: Exception | None) -> None:
        with contextlib.suppress(RuntimeError):  # the event loop is closed, so no caller is waiting
            self._loop.call_soon_threadsafe(self._end, error)

    def _end(self, error: Exception | None) -> None:
        if self._future.done():
            return
        if error is None:
            self._future.set_result(None)
        else:
            self._future.set_exception(error)


class _FileSink:
    """An open log file and its writer thread. Once that thread has started, no other touches the file."""

    def __init__(self, settings: _Settings, chain: Chain, destinations: Destinations) -> None:
        self._destinations = destinations
        self._settings = settings
        self._chain = chain
        self._entries: queue.SimpleQueue[_Waiting | None] = queue.SimpleQueue()
        self._thread = threading.Thread(target=self._run, name="audit-file", daemon=True)
        self._descriptor = -1
        self._size = self._written_back = 0
        self._began_s = 0.0
        self._retry_rotation_s = 0.0
        self._numbers = RotationNumbers(settings.path)
        self._closed = False
        self._released: _Waiting | None = None

    def open(self) -> None:
        """Open the file and resume its hash chain. Raises OSError or FailedPrecondition."""
        self._open_file()
        if self._settings.rotate_bytes or self._settings.rotate_s:
            self._numbers.load()

    def start(self) -> None:
        """Hand the open file to the writer thread."""
        self._thread.start()

    def release(self) -> None:
        """Close the file, and thereby unlock it. Blocks."""
        if self._descriptor >= 0:
            os.close(self._descriptor)
            self._descriptor = -1

    async def write(self, entry: bytes) -> None:
        await self.write_all((entry,))

    async def write_all(self, entries: Sequence[bytes]) -> None:
        if self._closed:
            raise FailedPrecondition("the audit device is closed")
        if self._entries.qsize() >= _WAITING_MAX:
            raise FailedPrecondition(
                "the audit queue is full: the disk of the audit file has not accepted writes for too long"
            )
        waiting = _Waiting(entries)
        self._entries.put(waiting)
        try:
            await waiting.kept()
        except asyncio.CancelledError:
            waiting.entries = ()  # the writer skips these entries unless it has started on them
            raise

    async def close(self) -> None:
        if not self._closed:
            self._closed = True
            self._released = _Waiting(())  # joining the thread would occupy another while the disk is stalled
            self._entries.put(None)
            await self._released.kept()

    def _run(self) -> None:
        try:
            self._write_queued()
            self.release()
        finally:
            if self._released is not None:
                self._released.end(None)

    def _write_queued(self) -> None:
        """Write queued entries in order, until None is dequeued."""
        ended = False
        while not ended:
            batch = [self._entries.get()]
            with contextlib.suppress(queue.Empty):
                while len(batch) < _BATCH_MAX:
                    batch.append(self._entries.get_nowait())
            ended = None in batch
            waiting = [(one, one.entries) for one in batch if one is not None]
            entries = [entry for _, value in waiting for entry in value]
            error: Exception | None = None
            try:
                if entries:
                    self._write(entries)
            except Exception as failure:  # noqa: BLE001  (whatever it was, these entries are not kept)
                error = failure
            for one, _ in waiting:
                one.end(error)

    def _write(self, entries: list[bytes]) -> None:
        self._follow_the_path()
        settings, chain = self._settings, self._chain
        before = chain.seq, chain.prev
        lines = chain.written(entries)
        view = memoryview(lines)
        try:
            while view:
                view = view[self._write_some(view) :]
            if settings.sync:
                os.fdatasync(self._descriptor)
        except OSError:
            chain.seq, chain.prev = before
            self._cut_off()
            raise
        self._size += len(lines)
        if not 0 <= self._size - self._written_back < WRITE_BACK_BYTES:
            self._write_back()

    def _write_some(self, data: memoryview) -> int:
        return os.write(self._descriptor, data)

    def _write_back(self) -> None:
        """Start writeback of the written data. If the file system does not support this, it writes back later."""
        start, self._written_back = min(self._written_back, self._size), self._size
        with contextlib.suppress(OSError):
            os.posix_fadvise(self._descriptor, start, self._size - start, os.POSIX_FADV_DONTNEED)

    def _cut_off(self) -> None:
        """Undo a failed write by truncating the file. If that fails, the next entry reopens the file."""
        try:
            os.ftruncate(self._descriptor, self._size)
            if self._size and all(os.pread(self._descriptor, 1, offset) == b"\0" for offset in (0, self._size - 1)):
                os.ftruncate(self._descriptor, 0)  # another program had just emptied it, so it was extended with zeros
        except OSError:
            os.close(self._descriptor)
            self._descriptor = -1

    def _follow_the_path(self) -> None:
        """Reopen the file if another program has moved it, and rotate it if that is due."""
        if self._descriptor >= 0:
            try:
                named = os.stat(self._settings.path)
                ours = os.fstat(self._descriptor)
                if (named.st_dev, named.st_ino) == (ours.st_dev, ours.st_ino):
                    self._size = ours.st_size  # another program may have truncated it
                    if self._due():
                        self._rotate()
                    return
            except FileNotFoundError:
                pass
            os.close(self._descriptor)
            self._descriptor = -1
            _wait_for_replacement(self._settings.path)
            self._open_file(go_on=False)
        else:
            self._open_file()

    def _due(self) -> bool:
        if self._retry_rotation_s and elapsed_s() < self._retry_rotation_s:
            return False
        settings = self._settings
        old = settings.rotate_s and elapsed_s() - self._began_s >= settings.rotate_s
        return self._size > 0 and bool(old or (settings.rotate_bytes and self._size >= settings.rotate_bytes))

    def _rotate(self) -> None:
        """Rename the file with the next sequence number, and continue in a new file.

        A file that cannot be renamed keeps growing. Failing its entries would stop every node that has the same setup.
        """
        try:
            self._numbers.rename_current(self._descriptor)
        except OSError as error:
            self._retry_rotation_s = elapsed_s() + _ROTATION_RETRY_S
            _log_rotation_failure(self._settings.path, error)
            return
        os.close(self._descriptor)
        self._descriptor = -1
        self._open_file(go_on=False)
        if self._settings.files_max:
            for old in self._rotated()[: -self._settings.files_max]:
                try:
                    if self._is_own_log(old):
                        old.unlink(missing_ok=True)
                except OSError as error:
                    _log_rotation_failure(old, error)

    def _is_own_log(self, path: Path) -> bool:
        """Return whether a file with the name of a rotated file is one, and not, for example, a dated backup."""
        try:
            self._destinations.check_unprotected(path, "file_path")
            descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC)
        except OSError, FailedPrecondition:
            return False
        try:
            return stat.S_ISREG(os.fstat(descriptor).st_mode) and is_audit_log(descriptor)
        finally:
            os.close(descriptor)

    def _rotated(self) -> list[Path]:
        """List the rotated files, oldest first."""
        path = self._settings.path
        begin = f"{path.name}."
        found = [file for file in path.parent.iterdir() if file.name.startswith(begin)]
        found = [file for file in found if re.fullmatch("[0-9]{8,18}", file.name[len(begin) :])]
        return sorted(found, key=lambda file: int(file.name[len(begin) :]))

    def _open_file(self, *, go_on: bool = True) -> None:
        """Open and lock the audit log file.

        go_on: whether to resume the hash chain from the last line on disk (in this file or the newest rotated file).
            Otherwise the chain continues from its state in memory.
        """
        descriptor = _open_locked(self._settings, self._destinations)
        try:
            status = os.fstat(descriptor)
            size = _whole_lines(descriptor, status.st_size)
            if size < status.st_size:
                os.ftruncate(descriptor, size)  # a partial line, of an entry that was never acknowledged
            if go_on and not self._chain.worker:  # each worker process starts a named chain
                self._resume_after(descriptor, size)
            began = first_entry_time(descriptor) or status.st_mtime
        except BaseException:
            os.close(descriptor)
            raise
        age_s = max(0.0, time.time() - began) if size else 0.0  # noqa: TID251  (a file's age)
        self._began_s = elapsed_s() - age_s
        self._descriptor = descriptor
        self._size = size
        self._written_back = size

    def _resume_after(self, descriptor: int, size: int) -> None:
        if size:
            self._chain.resume(_last_line(descriptor, size))
        elif not self._chain.seq and (previous := self._previous_file()) and self._is_own_log(previous):
            with previous.open("rb") as file:
                end = _whole_lines(file.fileno(), os.fstat(file.fileno()).st_size)
                if end:
                    self._chain.resume(_last_line(file.fileno(), end))

    def _previous_file(self) -> Path | None:
        """Return the rotated file that was written last, whether this device or another program renamed it."""
        path = self._settings.path
        pattern = re.compile(re.escape(path.name) + _ANY_ROTATED)
        superseded = set(self._rotated()[:-1])
        candidates: list[tuple[int, Path]] = []
        for file in path.parent.iterdir():
            if pattern.fullmatch(file.name) and file not in superseded:
                with contextlib.suppress(FileNotFoundError):
                    if (status := file.lstat()).st_size:
                        candidates.append((status.st_mtime_ns, file))
        return max(candidates)[1] if candidates else None


class _StdoutSink(_FileSink):
    """Standard output, which is neither rotated nor read back."""

    def _open_file(self, *, go_on: bool = True) -> None:  # noqa: ARG002  (as for files)
        self._destinations.check_stdout()
        self._chain.name_lines()
        self._descriptor = os.dup(1)

    def _follow_the_path(self) -> None:
        """Do nothing: standard output has no path."""

    def _cut_off(self) -> None:
        """Terminate the partial line, which cannot be removed, and start a new hash chain."""
        self._chain.start_new_chain()
        with contextlib.suppress(OSError):
            os.write(self._descriptor, b"\n")


class _PipeSink(_FileSink):
    """A named pipe, which must have a reader. It is neither rotated nor read back."""

    _has_partial_line = False

    def _open_file(self, *, go_on: bool = True) -> None:  # noqa: ARG002  (as for files)
        self._destinations.check_path(self._settings.path, "file_path")
        descriptor = os.open(self._settings.path, os.O_WRONLY | os.O_NONBLOCK | os.O_NOFOLLOW | os.O_CLOEXEC)
        if not stat.S_ISFIFO(os.fstat(descriptor).st_mode):
            os.close(descriptor)
            raise FailedPrecondition("file_path is no longer a named pipe: create the pipe again")
        self._chain.name_lines()
        self._descriptor = descriptor

    def _follow_the_path(self) -> None:
        """Reopen the pipe after a failure, and terminate the line that the failure interrupted."""
        if self._descriptor < 0:
            self._open_file()
        if self._has_partial_line:
            try:
                self._write_some(memoryview(b"\n"))
            except OSError:
                self._cut_off()
                raise

    def _write_some(self, data: memoryview) -> int:
        writable = select.poll()
        writable.register(self._descriptor, select.POLLOUT)
        writable.poll(_PIPE_TIMEOUT_MS)
        count = os.write(self._descriptor, data)  # raises BlockingIOError if the pipe is still full
        self._has_partial_line = data[count - 1] != ord("\n")
        return count

    def _cut_off(self) -> None:
        """Close the pipe and start a new hash chain, because the reader may have received some of the lines."""
        self._chain.start_new_chain()
        os.close(self._descriptor)
        self._descriptor = -1


def _log_rotation_failure(path: Path, error: OSError) -> None:
    log.error(
        "audit_file_not_rotated",
        file=str(path),
        error=error.strerror,
        advice="let the node's user rename and delete files in this directory, or the log will fill the disk",
    )


def _wait_for_replacement(path: Path) -> None:
    """Give the program that moved the file a moment to create the next one.

    logrotate creates it as root and then changes its owner. If the file already exists, logrotate renames it to a name
    that is neither rotated nor searched.
    """
    for _ in range(_REPLACEMENT_POLLS):
        if os.access(path, os.R_OK | os.W_OK):
            return
        time.sleep(_REPLACEMENT_POLL_S)


def _open_or_create(path: Path, mode: int) -> int:
    """Open a file for appending. A new file gets the mode regardless of the umask. Raises OSError."""
    flags = os.O_RDWR | os.O_APPEND | os.O_CREAT | os.O_NOFOLLOW | os.O_CLOEXEC
    try:
        descriptor = os.open(path, flags | os.O_EXCL, mode)
    except FileExistsError:
        return os.open(path, flags, mode)
    with contextlib.suppress(OSError):  # some network file systems have fixed permissions
        os.fchmod(descriptor, mode)
    return descriptor


def _open_locked(settings: _Settings, destinations: Destinations) -> int:
    """Open or create the log file, lock it, and return its descriptor. Raises OSError or FailedPrecondition."""
    destinations.check_path(settings.node_path, "file_path")
    if settings.path != settings.node_path:
        destinations.check_unprotected(settings.path, "file_path")
    _check_regular(settings.path)
    descriptor = _open_or_create(settings.path, settings.mode)
    try:
        if not stat.S_ISREG(os.fstat(descriptor).st_mode):
            raise FailedPrecondition(_NOT_REGULAR)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise FileLocked(
                "another process is writing this file: give each node its own file, with {node_id} in file_path"
            ) from None
        _check_content(descriptor)
    except BaseException:
        os.close(descriptor)
        raise
    return descriptor


@contextlib.contextmanager
def _locking(settings: _Settings, destinations: Destinations) -> Iterator[None]:
    is_new = not os.path.lexists(settings.path)
    descriptor = _open_locked(settings, destinations)
    try:
        yield
    finally:
        with contextlib.suppress(OSError):
            if is_new and not os.fstat(descriptor).st_size:
                settings.path.unlink()
        os.close(descriptor)


def _check_regular(path: Path) -> None:
    with contextlib.suppress(FileNotFoundError):
        if not stat.S_ISREG(path.lstat().st_mode):  # merely opening a device can have an effect
            raise FailedPrecondition(_NOT_REGULAR)


def _check_content(descriptor: int) -> None:
    if not is_audit_log(descriptor):
        raise FailedPrecondition(
            "file_path is an existing file that is not an audit log: choose another path, or move the file away"
        )


def _is_pipe(path: Path) -> bool:
    try:
        return stat.S_ISFIFO(path.lstat().st_mode)
    except OSError:
        return False


def _whole_lines(descriptor: int, size: int) -> int:
    """Return the offset after the last complete line of a file."""
    if not size:
        return 0
    tail_from = max(0, size - LINE_BYTES_MAX)
    newline = os.pread(descriptor, size - tail_from, tail_from).rfind(b"\n")
    if newline < 0 and tail_from:
        raise FailedPrecondition("the file's last line is too long for an audit log: move the file away")
    return tail_from + newline + 1


def _last_line(descriptor: int, end: int) -> bytes:
    """Return the line whose newline ends at the offset `end`."""
    begin = max(0, end - 1 - LINE_BYTES_MAX)
    text = os.pread(descriptor, end - 1 - begin, begin)
    return text[text.rfind(b"\n") + 1 :]

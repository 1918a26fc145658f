"""Finds the log files of a file audit device, and reads the part of them that was written in a period.

Each writer (the node's main process, or a worker process) has a current file and rotated files. Lines are in the order
in which they were written. A response or an event is written just after the time that it shows, so its time tells
when that part of the file was written. A request's line can be written much later, together with its response.
"""

import bisect
import contextlib
import heapq
import os
import re
import stat
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from time import monotonic

from holdfast.core.audit_search.lines import MALFORMED, Line, parse_line
from holdfast.core.audit_search.messages import STARTS_LATER, Gap, GapReason, format_time

CHUNK_BYTES = 512 * 1024
"""How much is read at a time. A chunk fits the processor's cache, so searching it does not read memory again."""

_PROBE_BYTES = 16 * 1024
"""How much is read to find the time at one position of a file."""

_LINE_BYTES_MAX = 32 * 1024 * 1024
"""The longest line that is read."""

_ROTATED = r"[.-][0-9][0-9_-]*"
"""The suffix of a rotated file: the device's number, or the number or date that logrotate appends."""

_COMPRESSED = r"\.(?:gz|bz2|xz|zst|lz4|zip)"

_OWN_SUFFIX = re.compile(r"\.[0-9]{8,18}")


def list_writers(file: Path) -> list[Path]:
    """Return the current file of each writer: the node's own file, then those of its workers. Raises OSError."""
    current = rf"{re.escape(file.stem)}\.worker-[0-9]+{re.escape(file.suffix)}"
    pattern = re.compile(f"({current})(?:{_ROTATED})?(?:{_COMPRESSED})?")
    names = {match[1] for entry in file.parent.iterdir() if (match := pattern.fullmatch(entry.name))}
    return [file, *map(file.with_name, sorted(names))]


class LogFile:
    """An open log file, up to its size when it was opened. Raises OSError if it is not a readable regular file."""

    def __init__(self, path: Path) -> None:
        self._descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC)
        status = os.fstat(self._descriptor)
        if not stat.S_ISREG(status.st_mode):
            self.close()
            raise OSError("not a regular file")
        self.inode, self.size = status.st_ino, status.st_size

    def close(self) -> None:
        """Close the file."""
        os.close(self._descriptor)

    def read_backward(self, end: int, size: int) -> Iterator[tuple[bytes, int, int]]:
        """Yield the complete lines before an offset, the last ones first, as (data, begin, end) with lines in
        data[begin:end]. size: the usual length of data. Raises OSError."""
        length = size
        while end > 0:
            offset = max(0, end - length)
            data = os.pread(self._descriptor, end - offset, offset)
            begin, stop = data.find(b"\n") + 1 if offset else 0, data.rfind(b"\n") + 1
            if begin < stop:
                yield data, begin, stop
                end, length = offset + begin, size
            elif not offset:
                return
            elif (length := length * 2) > _LINE_BYTES_MAX:
                raise OSError("a line is too long")

    def first_line(self) -> Line | None:
        """Return the first line that a node wrote, or None if there is none."""
        length = _PROBE_BYTES
        while length <= _LINE_BYTES_MAX:
            text, newline, _ = os.pread(self._descriptor, min(length, self.size), 0).partition(b"\n")
            if newline or length >= self.size:
                return (_parse_or_none(text) or self._first_appended_line()) if newline else None
            length *= 4
        return None

    def _first_appended_line(self) -> Line | None:
        """Find by binary search where a node continued a file that begins with other lines, such as Vault's."""
        end = bisect.bisect_left(range(self.size), 1, key=lambda offset: self._line_before(offset) is not None)
        return self._line_before(end)

    def last_line(self) -> Line | None:
        """Return the last complete line, or None if there is none or it is damaged."""
        return self._line_before(self.size)

    def _line_before(self, offset: int) -> Line | None:
        for data, begin, end in self.read_backward(offset, _PROBE_BYTES):
            return _parse_or_none(data[max(begin, data.rfind(b"\n", begin, end - 1) + 1) : end])
        return None

    def written_at(self, offset: int) -> str:
        """Return the time of the last response or event before an offset, or "" if there is none nearby."""
        for _, (data, begin, end) in zip(range(256), self.read_backward(offset, _PROBE_BYTES), strict=False):
            if time := last_write_time(data, begin, end):
                return time
        return ""

    def offset_after(self, time: str) -> int:
        """Find by binary search an offset after which all lines were written later than a time."""
        low, high = 0, self.size
        while high - low > _PROBE_BYTES:
            middle = (low + high) // 2
            low, high = (low, middle) if self.written_at(middle) > time else (middle, high)
        return high


def last_write_time(data: bytes, begin: int, end: int) -> str:
    """Return the time of the last response or event among the lines in data[begin:end], or "" if there is none."""
    while end > begin:
        start = max(begin, data.rfind(b"\n", begin, end - 1) + 1)
        line = _parse_or_none(data[start:end])
        if line is not None and line.type != "request":
            return line.time
        end = start
    return ""


@dataclass(frozen=True)
class _Part:
    """A file that may hold lines of the period. written: the time at which its last line was written, or ""."""

    path: Path
    inode: int
    written: str


class WriterLog:
    """The files of one writer that overlap a period. Raises OSError if the directory cannot be read.

    is_worker: a worker's log starts whenever the worker does, so a late first line is not a gap.
    deadline: on the monotonic clock. Raises TimeoutError if the files cannot be examined by then.
    gaps: the parts of the period for which lines are missing. They may extend beyond the period.
    begins: the time of the oldest line; "" if that is before the period, and None if there is no line.
    first_test: as in `Result`.
    """

    def __init__(self, path: Path, start: str, end: str, *, is_worker: bool, deadline: float) -> None:
        self.path = path
        self.gaps: list[Gap] = []
        self.begins: str | None = ""
        self.first_test = ""
        self._start, self._end = start, end
        self._parts: list[_Part] = []
        self._current: LogFile | None = None
        try:  # before the directory is listed, so that a rotation hides no file
            self._current = LogFile(path)
        except FileNotFoundError:
            pass
        except OSError as error:
            self._add_unreadable(path, error, start, end)
        self._select_parts([path, *self._list_rotated(path)], is_worker=is_worker, deadline=deadline)
        if is_worker and not self.gaps:
            self._report_compressed(path)

    def close(self) -> None:
        """Close the current file."""
        if self._current is not None:
            self._current.close()

    def read_backward(self, written_until: str) -> Iterator[tuple[bytes, int, int]]:
        """Yield chunks of lines like `LogFile.read_backward`, beginning with the last that was written by a time."""
        for part in self._parts:
            try:
                with self._open(part.path, part.inode) as file:
                    is_whole = part.written and part.written <= written_until
                    yield from file.read_backward(
                        file.size if is_whole else file.offset_after(written_until), CHUNK_BYTES
                    )
            except OSError as error:
                self._add_unreadable(part.path, error, self._start, part.written or self._end)

    def _list_rotated(self, path: Path) -> list[Path]:
        """Return the rotated files that are older than the open current file, newest first."""
        pattern = re.compile(re.escape(path.name) + f"({_ROTATED})")
        numbered: list[tuple[int, Path, int]] = []
        others: list[tuple[int, Path, int]] = []
        for file in path.parent.iterdir():
            if match := pattern.fullmatch(file.name):
                with contextlib.suppress(FileNotFoundError):
                    status = file.lstat()
                    group = numbered if _OWN_SUFFIX.fullmatch(match[1]) else others
                    group.append((status.st_mtime_ns, file, status.st_ino))
        numbered.sort(key=lambda item: int(item[1].suffix[1:]), reverse=True)
        others.sort(reverse=True)
        files = list(heapq.merge(numbered, others, reverse=True))
        inodes = [inode for _, _, inode in files]
        if self._current is not None and self._current.inode in inodes:
            del files[: inodes.index(self._current.inode) + 1]
        return [file for _, file, _ in files]

    def _select_parts(self, paths: list[Path], *, is_worker: bool, deadline: float) -> None:
        """Select the files from the newest back to the start of the period, and check that their lines continue."""
        newer: Line | None = None
        for index, path in enumerate(paths):
            if monotonic() > deadline:
                raise TimeoutError
            if index == 0 and self._current is None:
                continue
            try:
                with self._open(path, self._current.inode if index == 0 and self._current else None) as file:
                    first, last, written = file.first_line(), file.last_line(), file.written_at(file.size)
                    if file.size:
                        self._parts.append(_Part(path, file.inode, written))
            except OSError as error:
                self._add_unreadable(path, error, self._start, newer.time if newer else self._end)
                continue
            if newer is not None and last is not None and newer.chain.seq not in (1, last.chain.seq + 1):
                self._add_missing(last.time, newer.time, f"lines are missing after {path.name}")
            if first is not None and first.time < self._start and written and written < self._start:
                return
            newer = first or newer
        self.begins = None if newer is None else newer.time
        if newer is None:
            if not is_worker:
                self._add_missing(self._start, self._end, f"{paths[0].name} is missing or has no audit entries")
        elif newer.chain.seq != 1 or (is_worker and _had_predecessor(paths[-1])):
            self._add_missing(self._start, newer.time, f"the older files of {paths[0].name} were deleted or compressed")
        elif not is_worker and newer.event == "audit_device_test":  # a device's first line on the nodes of that time
            self.first_test = newer.time
        elif not is_worker:
            self._add_missing(self._start, newer.time, STARTS_LATER)

    def _report_compressed(self, path: Path) -> None:
        """Report a worker's compressed files. No line refers to them if the worker has been idle or has restarted."""
        pattern = re.compile(f"{re.escape(path.name)}(?:{_ROTATED})?{_COMPRESSED}")
        written_s = 0.0
        for file in path.parent.iterdir():
            if pattern.fullmatch(file.name) and not file.with_suffix("").exists():
                with contextlib.suppress(FileNotFoundError):
                    written_s = max(written_s, file.lstat().st_mtime)
        end = format_time(datetime.fromtimestamp(written_s + 1, UTC))  # some programs keep only whole seconds
        if written_s and end > self._start:
            self._add_missing(self._start, end, f"the older files of {path.name} were compressed")

    @contextlib.contextmanager
    def _open(self, path: Path, inode: int | None) -> Iterator[LogFile]:
        """Open a file. inode: the file that the path must still name, if it was examined before."""
        if self._current is not None and inode == self._current.inode:
            yield self._current
            return
        with contextlib.closing(LogFile(path)) as file:
            if inode not in (None, file.inode):
                raise OSError("the file was replaced during the search")
            yield file

    def _add_missing(self, start: str, end: str, message: str) -> None:
        self.gaps.append(Gap(start=start, end=end, reason=GapReason.MISSING_ENTRIES, message=message))

    def _add_unreadable(self, path: Path, error: OSError, start: str, end: str) -> None:
        message = f"cannot read {path.name}: {error.strerror or error}"
        self.gaps.append(Gap(start=start, end=end, reason=GapReason.UNREADABLE, message=message))


def find_lost_workers(logs: Sequence[WriterLog], written: Mapping[int, str], start: str, end: str) -> Iterator[Gap]:
    """Yield a gap for each worker whose files begin later than the node's own log says.

    logs: the node's, then those of its workers. written: by a worker's number, a time by which it had written a line.
    """
    own, by_name = logs[0].path, {log.path.name: log for log in logs}
    for worker, time in sorted(written.items()):
        log = by_name.get(name := f"{own.stem}.worker-{worker}{own.suffix}")
        begins = None if log is None else log.begins
        if (begins is None or begins > time) and not (log and log.gaps):
            message = f"files of {name} were deleted"
            yield Gap(start=start, end=begins or end, reason=GapReason.MISSING_ENTRIES, message=message)


def _had_predecessor(path: Path) -> bool:
    """Return whether the device rotated another file before this one. Unlike a date, its number begins with 0."""
    return re.fullmatch(r"\.0[0-9]{7}", path.suffix) is not None and int(path.suffix[1:]) > 1


def _parse_or_none(text: bytes) -> Line | None:
    try:
        return parse_line(text)
    except MALFORMED:
        return None

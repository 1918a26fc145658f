"""Selects the files to scan. git itself decides which files are ignored."""

import codecs
import os
import re
import subprocess
import tempfile
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from pathlib import Path

from holdfast.client.system.programs import find_installed
from holdfast.common.file_kinds import is_directory, is_file, is_symlink

FILE_BYTES_MAX = 16 * 1024 * 1024
"""The size of the largest file that is scanned."""

NOT_UTF8 = "not UTF-8"

_START_BYTES = 4096
_MARKS = (codecs.BOM_UTF8, codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE, codecs.BOM_UTF32_BE)
_CONTROL = re.compile(rb"[\x00-\x08\x0e-\x1a\x1c-\x1f\x7f]")
_ASCII_IN_UTF16 = re.compile(rb"(?:[\t-~]\0){8}")

_GIT_OPTIONS = ("-c", "core.fsmonitor=false")  # the scanned repository could set it to run a program


@dataclass
class Files:
    """The file selection of a scan.

    ignored: also scan files that git ignores.
    exclude: glob patterns of paths to skip.
    left_out: the number of files that were not scanned, by reason.
    skipped: those of them that may have secrets, each with its reason.
    """

    ignored: bool = False
    exclude: Sequence[str] = ()
    left_out: Counter[str] = field(default_factory=Counter)
    skipped: dict[Path, str] = field(default_factory=dict)

    def texts(self, root: Path) -> Iterator[tuple[Path, str]]:
        """Yield each text file at or under a path, with its content. Raises OSError if the path does not exist."""
        root.stat()
        for path in [root] if not is_directory(root) else self._below(root):
            if any(fnmatchcase(path.as_posix(), pattern) or path.match(pattern) for pattern in self.exclude):
                self.left_out["excluded"] += 1
            elif (text := self._text(path)) is not None:
                yield path, text

    def _text(self, path: Path) -> str | None:
        try:
            if not is_file(path):
                return None
            with path.open("rb") as file:
                start = file.read(_START_BYTES)
                if not _is_text(start):
                    self.left_out["binary"] += 1
                    return None
                content = start + file.read(FILE_BYTES_MAX)
        except OSError:
            self._skip(path, "unreadable")
            return None
        if len(content) > FILE_BYTES_MAX:
            self._skip(path, f"larger than {FILE_BYTES_MAX // 1024**2} MiB")
            return None
        if b"\0" not in start:
            with suppress(UnicodeDecodeError):
                return content.decode("utf-8-sig")
        self._skip(path, NOT_UTF8)
        return None

    def _skip(self, path: Path, reason: str) -> None:
        self.left_out[reason] += 1
        self.skipped[path] = reason

    def _below(self, folder: Path) -> Iterator[Path]:
        names = None if self.ignored else _listed_by_git(folder)
        if names is None:
            for place, folders, files in os.walk(folder):
                folders[:] = sorted(set(folders) - {".git"})
                yield from (path for name in sorted(files) if not is_symlink(path := Path(place, name)))
            return
        for name in names:
            path = folder / name
            if is_symlink(path):
                continue  # the target is scanned at its own location
            if is_directory(path):
                yield from self._below(path)  # a nested repository
            else:
                yield path


def _is_text(start: bytes) -> bool:
    """Return whether a file begins like text in any encoding. Text in UTF-16 never has three NULs in a row."""
    is_utf16 = b"\0\0\0" not in start and _ASCII_IN_UTF16.search(start) is not None
    return is_utf16 or start.startswith(_MARKS) or not _CONTROL.search(start)


def _listed_by_git(folder: Path) -> list[str] | None:
    """Return the files that git tracks or would add, or None without git. Works outside a repository too."""
    git = find_installed("git")
    if git is None:
        return None
    listed = _git(git, folder, "ls-files", "-z", "--cached", "--others", "--exclude-standard")
    if listed is not None:
        return listed
    with tempfile.TemporaryDirectory(prefix="holdfast-scan-") as empty:
        if _git(git, folder, "init", "--quiet", "--bare", empty) is None:
            return None
        place = ("--git-dir", empty, "--work-tree", ".")
        return _git(git, folder, *place, "ls-files", "-z", "--others", "--exclude-standard")


def _git(git: str, folder: Path, *arguments: str) -> list[str] | None:
    """Run git and return the distinct names that it prints, or None if it fails."""
    ran = subprocess.run([git, *_GIT_OPTIONS, *arguments], cwd=folder, capture_output=True, check=False)  # noqa: S603
    names = os.fsdecode(ran.stdout).split("\0") if ran.returncode == 0 else None
    return None if names is None else sorted({name for name in names if name})

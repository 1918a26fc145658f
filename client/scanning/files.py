"""Selects the files to scan. git itself decides which files are ignored."""

import os
import subprocess
import tempfile
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from pathlib import Path

from holdfast.client.scanning.text import text_of
from holdfast.client.system.programs import find_installed
from holdfast.common.file_kinds import is_directory, is_file, is_symlink

FILE_BYTES_MAX = 16 * 1024 * 1024
"""The size of the largest file that is scanned."""

_GIT_OPTIONS = ("-c", "core.fsmonitor=false")  # the scanned repository could set it to run a program


@dataclass
class Files:
    """The file selection of a scan.

    ignored: also scan files that git ignores.
    exclude: glob patterns of paths to skip.
    left_out: the number of skipped files, by reason.
    """

    ignored: bool = False
    exclude: Sequence[str] = ()
    left_out: Counter[str] = field(default_factory=Counter)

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
            if path.stat().st_size > FILE_BYTES_MAX:
                self.left_out[f"larger than {FILE_BYTES_MAX // 1024**2} MiB"] += 1
                return None
            text = text_of(path.read_bytes())
        except OSError:
            self.left_out["unreadable"] += 1
            return None
        if text is None:
            self.left_out["binary"] += 1
        return text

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

"""Numbers the rotated files of one log. A reused name would replace an older file in the operator's archive."""

from __future__ import annotations

import contextlib
import os
import re
from pathlib import Path

_ATTRIBUTE = "user.holdfast.rotation"
"""The extended attribute of the current file that holds the last number. Unlike a file, no archiving job moves it."""


class RotationNumbers:
    """Remembers the last number, because other programs compress and remove the rotated files."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._last = 0

    def attach(self, descriptor: int) -> None:
        """Load the last number from the current file, or store it there, if the file system supports that."""
        with contextlib.suppress(OSError, ValueError):
            if self._last:
                os.setxattr(descriptor, _ATTRIBUTE, b"%d" % self._last)
            else:
                self._last = int(os.getxattr(descriptor, _ATTRIBUTE))

    def rename_current(self) -> None:
        """Rename the current file with the next number. Raises OSError."""
        path = self._path
        pattern = re.compile(re.escape(path.name) + r"\.([0-9]{8,18})(\..+)?")
        present = [int(match[1]) for file in path.parent.iterdir() if (match := pattern.fullmatch(file.name))]
        number = max([self._last, *present]) + 1
        os.rename(path, path.with_name(f"{path.name}.{number:08d}"))
        self._last = number

"""Numbers the rotated files of one log. A reused name would replace an older file in the operator's archive."""

import contextlib
import os
import re
from pathlib import Path

from holdfast.audit_devices.common.log_format import count_earlier_lines


class RotationNumbers:
    """Stores the last number, because other programs compress and remove the rotated files.

    It is in an extended attribute of the directory, which no archiving job moves. If that cannot be written, it is in
    the name of a marker: a hidden, empty file, which needs no disk block and gives a log shipper nothing to read.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._attribute = f"user.holdfast.rotation.{path.name}"
        self._rotated_pattern = re.compile(re.escape(path.name) + r"\.([0-9]{8,18})(\..+)?")
        self._marker_pattern = re.compile(r"\.rotation-([0-9]{1,18})-" + re.escape(path.name))
        self._last = 0

    def load(self) -> None:
        """Find the last number, and store it before the files that show it are archived."""
        with contextlib.suppress(OSError, ValueError):
            self._last = int(os.getxattr(self._path.parent, self._attribute))
        with contextlib.suppress(OSError):
            if number := self._find_last():
                self._store(number)

    def rename_current(self, descriptor: int) -> None:
        """Rename the current file, which is open as `descriptor`, with the next number. Raises OSError.

        If the last number is unknown, the number of earlier lines replaces it: each rotated file had at least one.
        """
        number = (self._find_last() or count_earlier_lines(descriptor)) + 1
        os.rename(self._path, self._path.with_name(f"{self._path.name}.{number:08d}"))
        with contextlib.suppress(OSError):  # the next rotation or start tries again
            self._store(number)

    def _find_last(self) -> int:
        return max([self._last, *self._list_files(self._rotated_pattern), *self._list_files(self._marker_pattern)])

    def _list_files(self, pattern: re.Pattern[str]) -> dict[int, Path]:
        return {int(match[1]): file for file in self._path.parent.iterdir() if (match := pattern.fullmatch(file.name))}

    def _store(self, number: int) -> None:
        self._last = number
        try:
            os.setxattr(self._path.parent, self._attribute, b"%d" % number)
        except OSError:
            marker = self._path.with_name(f".rotation-{number}-{self._path.name}")
            if markers := self._list_files(self._marker_pattern):
                markers[max(markers)].rename(marker)
            else:
                marker.touch(exist_ok=False)

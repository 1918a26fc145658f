"""Tests what is at a path. `Path`'s methods return False for any error, so an inaccessible file would look missing.

Each function returns False if the path leads nowhere, and raises OSError if that is unknown.
"""

import errno
import stat
from pathlib import Path

_MISSING = (errno.ENOENT, errno.ENOTDIR)
_MISSING_OR_LOOP = (*_MISSING, errno.ELOOP)
_MISSING_ON_WINDOWS = (21, 123, 1921)
"""A drive is not ready, a name is invalid, or a link cannot be resolved."""


def exists(path: Path) -> bool:
    """Return whether a file of any kind exists. A loop of links is an error, because it may hide one."""
    return _read_kind(path, missing=_MISSING) is not None


def is_file(path: Path) -> bool:
    """Return whether a path is a regular file."""
    return _read_kind(path) == stat.S_IFREG


def is_directory(path: Path) -> bool:
    """Return whether a path is a directory."""
    return _read_kind(path) == stat.S_IFDIR


def is_pipe(path: Path) -> bool:
    """Return whether a path is a pipe."""
    return _read_kind(path) == stat.S_IFIFO


def is_socket(path: Path) -> bool:
    """Return whether a path is a Unix socket."""
    return _read_kind(path) == stat.S_IFSOCK


def is_symlink(path: Path) -> bool:
    """Return whether a path is a symbolic link. The other functions follow links."""
    return _read_kind(path, follow_symlinks=False) == stat.S_IFLNK


def _read_kind(path: Path, *, follow_symlinks: bool = True, missing: tuple[int, ...] = _MISSING_OR_LOOP) -> int | None:
    try:
        return stat.S_IFMT(path.stat(follow_symlinks=follow_symlinks).st_mode)
    except ValueError:  # a name with a NUL
        return None
    except OSError as error:
        if error.errno in missing or getattr(error, "winerror", None) in _MISSING_ON_WINDOWS:
            return None
        raise

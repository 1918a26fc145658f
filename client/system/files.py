"""Private files and ownership. Functions raise OSError."""

import os
import stat
import sys
import threading
from pathlib import Path
from typing import BinaryIO, NamedTuple

from holdfast.client.local_errors import LocalError
from holdfast.client.system import unix_error

if sys.platform == "win32":
    from holdfast.client.system import sddl, windows

_SEEK_LOCK = threading.Lock()


class Exposure(NamedTuple):
    """The permissions that let other users access a file, and an instruction that corrects them."""

    permissions: str
    remedy: str


def create_private(path: Path) -> BinaryIO:
    """Create and open a file that only this user can access, from its first moment. The file must not exist."""
    if sys.platform == "win32":
        return open(windows.create_private(path), "w+b")
    return open(os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600), "w+b")


def open_nonblocking(path: Path) -> int:
    """Open a file to read bytes, without waiting for a writer if it is a FIFO. Return its descriptor."""
    return os.open(path, os.O_RDONLY | getattr(os, "O_NONBLOCK", 0) | getattr(os, "O_BINARY", 0))


def find_exposure(descriptor: int, path: Path) -> Exposure | None:
    """Return how other users can access an open file, or None if only its owner and administrators can."""
    if sys.platform == "win32":
        others = sddl.other_trustees(windows.read_security(descriptor), windows.current_user())
        return Exposure(f"access for {', '.join(others)}", "Delete it, log in again") if others else None
    mode = stat.S_IMODE(os.fstat(descriptor).st_mode)
    return Exposure(f"mode {mode:04o}", f"Run `chmod 600 {path}`") if mode & 0o077 else None


def read_at(descriptor: int, size: int, offset: int) -> bytes:
    """Read from an offset, and leave the file's position unchanged. Threads can do so concurrently."""
    if sys.platform != "win32":
        return os.pread(descriptor, size, offset)
    with _SEEK_LOCK:
        position = os.lseek(descriptor, 0, os.SEEK_CUR)
        os.lseek(descriptor, offset, os.SEEK_SET)
        try:
            return os.read(descriptor, size)
        finally:
            os.lseek(descriptor, position, os.SEEK_SET)


def resolve_owner(user: str, group: str) -> tuple[int, int]:
    """Resolve user and group names or numbers to IDs, with -1 for an empty one. Raises LocalError."""
    if sys.platform == "win32":
        raise unix_error("setting a file's owner")
    import grp
    import pwd

    try:
        return (
            int(user) if user.isdigit() else pwd.getpwnam(user).pw_uid if user else -1,
            int(group) if group.isdigit() else grp.getgrnam(group).gr_gid if group else -1,
        )
    except KeyError:
        raise LocalError(f"this machine has no such user or group: {user} {group}.", field="user") from None


def set_owner(file: int | str | Path, user_id: int, group_id: int) -> None:
    """Change the owner and the group of a path or a descriptor. An ID of -1 changes nothing."""
    if sys.platform == "win32":
        raise unix_error("setting a file's owner")
    os.chown(file, user_id, group_id)

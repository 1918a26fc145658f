"""Writes small files atomically and durably: after a crash, a file has its old content or its new content.

Every function waits for the disk, so frequent callers use a thread.
"""

import os
import re
import secrets
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from holdfast.common.file_kinds import is_file
from holdfast.proto.errors import FailedPrecondition

_TEMPORARY_NAME = re.compile(r"\..+\.[0-9a-f]{16}")


def replace_file(path: Path, content: bytes, *, mode: int | None = None) -> None:
    """Create or replace a file. Without a mode, the umask decides. Raises OSError."""
    with _temporary_file(path, content, mode) as temporary:
        temporary.replace(path)
    sync_directory(path.parent)


def create_file(path: Path, content: bytes, *, mode: int) -> None:
    """Create a file. Raises FileExistsError instead of overwriting one, or another OSError."""
    with _temporary_file(path, content, mode) as temporary:
        os.link(temporary, path)  # unlike rename, fails if the path exists
    sync_directory(path.parent)


def save_file(path: Path, content: bytes, *, mode: int) -> None:
    """Call `replace_file` for a caller without an error message of its own. Raises FailedPrecondition."""
    try:
        replace_file(path, content, mode=mode)
    except OSError as error:
        raise FailedPrecondition(f"{path} cannot be written: {error.strerror}.") from None


def sync_directory(path: Path) -> None:
    """Make a directory's entries durable. Windows has no such call. Raises OSError."""
    if sys.platform == "win32":
        return
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def remove_temporary_files(directory: Path) -> None:
    """Remove what killed writers have left in a directory. No writer may be running. Raises OSError."""
    for path in directory.iterdir():
        if _TEMPORARY_NAME.fullmatch(path.name) and is_file(path):
            path.unlink()


@contextmanager
def _temporary_file(path: Path, content: bytes, mode: int | None) -> Iterator[Path]:
    """Yield a synced file beside `path`, which never had a wider mode. Its name is unique among concurrent writers."""
    temporary = path.with_name(f".{path.name}.{secrets.token_hex(8)}")
    initial_mode = 0o666 if mode is None else mode
    try:
        with open(temporary, "xb", opener=lambda name, flags: os.open(name, flags, initial_mode)) as file:
            if mode is not None and sys.platform != "win32":
                os.chmod(file.fileno(), mode)  # regardless of the umask
            file.write(content)
            file.flush()
            os.fsync(file.fileno())
        yield temporary
    finally:
        temporary.unlink(missing_ok=True)

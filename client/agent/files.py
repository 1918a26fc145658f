"""Writes files that contain secrets atomically, without ever exposing them to other users during the write."""

import contextlib
import os
import stat
from pathlib import Path

from holdfast.client.local_errors import LocalError
from holdfast.client.system.files import create_private, resolve_owner, set_owner
from holdfast.common.gotemplate.values import to_bytes


def write(
    path: Path,
    text: str,
    *,
    mode: int | None = None,
    user: str = "",
    group: str = "",
    keeps_owner: bool = False,
    backup: bool = False,
    makes_folders: bool = False,
) -> bool:
    """Make the file contain `text`, and return whether it changed. Raises LocalError.

    mode: the file mode. If None, an existing file keeps its mode, and a new one gets `_default_mode`.
    user, group: the owner. keeps_owner: where they are empty, an existing file keeps its own, if this process may set
        it. Not for a token, which the user who created the file first could then read.
    backup: keep a copy of the previous content.
    makes_folders: create missing parent directories.
    """
    try:
        content, owned = to_bytes(text), resolve_owner(user, group)
        return _write(path, content, mode, owned, keeps_owner=keeps_owner, backup=backup, makes_folders=makes_folders)
    except OSError as problem:
        raise LocalError(f"cannot write {path}: {problem.strerror}.", field="destination") from None


def _write(
    path: Path,
    content: bytes,
    mode: int | None,
    owned: tuple[int, int],
    *,
    keeps_owner: bool,
    backup: bool,
    makes_folders: bool,
) -> bool:
    if makes_folders:
        path.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
    existing = None
    with contextlib.suppress(FileNotFoundError):
        existing = path.stat()
    if existing is not None and not stat.S_ISREG(existing.st_mode):
        raise LocalError(f"{path} is not a regular file.", field="destination")
    if mode is None:
        mode = _default_mode(has_group=owned[1] != -1) if existing is None else stat.S_IMODE(existing.st_mode)
    before = None if existing is None else path.read_bytes()
    if (
        existing is not None
        and (before, stat.S_IMODE(existing.st_mode)) == (content, mode)
        and owned[0] in (-1, existing.st_uid)
        and owned[1] in (-1, existing.st_gid)
    ):
        return False
    inherited = existing if keeps_owner else None
    if backup and existing is not None and before is not None:
        _put(path.with_name(f"{path.name}.bak"), before, stat.S_IMODE(existing.st_mode) & mode, owned, inherited)
    _put(path, content, mode, owned, inherited)
    return True


def _default_mode(*, has_group: bool) -> int:
    """Return the mode of a new file: private to its owner, and to a group that the template names.

    In a Kubernetes pod, the application's container usually runs as another user, and the injector sets no mode.
    """
    if os.environ.get("KUBERNETES_SERVICE_HOST"):
        return 0o644
    return 0o640 if has_group else 0o600


def _put(path: Path, content: bytes, mode: int, owned: tuple[int, int], inherited: os.stat_result | None) -> None:
    """Replace the file atomically. inherited: has the owner and group to use where `owned` names none."""
    partial = path.with_name(f".{path.name}.{os.getpid()}.new")
    with contextlib.suppress(FileNotFoundError):
        partial.unlink()
    file = create_private(partial)
    try:
        with file:
            file.write(content)
            file.flush()
            for ids in () if inherited is None else ((-1, inherited.st_gid), (inherited.st_uid, -1)):
                with contextlib.suppress(OSError):  # only root can give a file away
                    set_owner(file.fileno(), *ids)
            if owned != (-1, -1):
                set_owner(file.fileno(), *owned)
            os.chmod(file.fileno(), mode)  # last, so that the file is private until now
            os.fsync(file.fileno())
        partial.replace(path)
    except BaseException:
        with contextlib.suppress(FileNotFoundError):
            partial.unlink()
        raise


def is_public(path: Path) -> bool:
    """Return whether a file is world-readable, judging by its own mode and its directory's."""
    try:
        return bool(path.stat().st_mode & stat.S_IROTH and path.parent.stat().st_mode & stat.S_IXOTH)
    except OSError:
        return False

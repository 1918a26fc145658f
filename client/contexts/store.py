"""The private files in `~/.holdfast-contexts`.

    context-NAME.json   the settings, which people may edit
    token-NAME.json     the token, and the destination that it was stored for
    selected.json       the name that `holdfast context use` selected

Each file is replaced as a whole and never derived from its previous content, so concurrent commands need no lock.
"""

import contextlib
import errno
import json
import os
import stat
import time
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from holdfast.client.config import CONTEXTS_DIRECTORY_NAME, checked_token
from holdfast.client.contexts.model import NAME, Context, checked_name, parse_context
from holdfast.client.local_errors import LocalError
from holdfast.client.system.files import create_private, find_exposure, open_nonblocking
from holdfast.common.file_kinds import exists
from holdfast.common.text_files import decode_text

_FILE_BYTES_MAX = 65_536
_SHARING_RETRIES = 20
_SHARING_DELAY_S = 0.01


class ContextStore:
    """The contexts of one user. Methods raise LocalError."""

    def __init__(self, home: Path) -> None:
        self._directory = home.absolute() / CONTEXTS_DIRECTORY_NAME
        self._selection = self._directory / "selected.json"

    def _file(self, kind: str, name: str) -> Path:
        return self._directory / f"{kind}-{checked_name(name)}.json"

    def names(self) -> list[str]:
        """Return the names of all contexts, sorted."""
        names = (path.stem.removeprefix("context-") for path in self._directory.glob("context-*.json"))
        return sorted(filter(NAME.fullmatch, names))

    def load(self, name: str) -> Context:
        """Return a context, with its token if that was stored for the context's current destination."""
        path = self._file("context", name)
        document = _read(path)
        if document is None:
            raise _unknown(name)
        try:
            context = parse_context(name, document, self._directory)
        except LocalError as error:
            raise LocalError(f"{path}: {error.message}", field="context") from None
        stored = _read(self._file("token", name)) or {}
        token = stored.get("token")
        return (
            replace(context, token=checked_token(token))
            if isinstance(token, str) and context.is_within(stored)
            else context
        )

    def save(self, context: Context) -> None:
        """Create or replace a context's settings."""
        _write(self._file("context", context.name), context.document())

    def delete(self, name: str) -> None:
        """Delete a context and its token, and clear the selection if it names the context."""
        existed = _remove(self._file("context", name))  # first, for the check in `save_token`
        _remove(self._file("token", name))
        if self.selected() == name:
            self.clear_selection()
        if not existed:
            raise _unknown(name)

    def has_token_file(self, name: str) -> bool:
        """Return whether a token is stored, even one for another destination."""
        return exists(self._file("token", name))

    def save_token(self, context: Context, token: str) -> None:
        """Store a token for the destination of `context`, which is the one that the login used."""
        _write(self._file("token", context.name), {**context.destination(), "token": checked_token(token)})
        if not exists(self._file("context", context.name)):
            self.remove_token(context.name)
            raise LocalError(f"the context {context.name} was deleted, so the token was not stored.", field="context")

    def remove_token(self, name: str) -> bool:
        """Remove a context's token, and return whether there was one."""
        removed = _remove(self._file("token", name))
        if not (removed or exists(self._file("context", name))):
            raise _unknown(name)
        return removed

    def selected(self) -> str:
        """Return the name of the selected context, or an empty string."""
        document = _read(self._selection)
        return "" if document is None else checked_name(str(document.get("name", "")))

    def select(self, name: str) -> None:
        """Select a context."""
        _write(self._selection, {"name": self.load(name).name})

    def clear_selection(self) -> None:
        """Select no context."""
        _remove(self._selection)


def _unknown(name: str) -> LocalError:
    return LocalError(f"there is no context named {name}. See `holdfast context list`.", field="context")


def _retrying[T](operation: Callable[[], T]) -> T:
    """Run a file operation, which Windows denies while another process has the file open or replaces it."""
    for _ in range(_SHARING_RETRIES):
        with contextlib.suppress(PermissionError):
            return operation()
        time.sleep(_SHARING_DELAY_S)
    return operation()


def _read(path: Path) -> dict[str, Any] | None:
    """Return the object in a private JSON file, or None if the file is missing."""
    try:
        descriptor = _retrying(lambda: open_nonblocking(path))
        try:
            if not stat.S_ISREG(os.fstat(descriptor).st_mode):
                raise OSError(errno.EINVAL, "it is not a regular file")
            exposure = find_exposure(descriptor, path)
            content = os.read(descriptor, _FILE_BYTES_MAX + 1)
        finally:
            os.close(descriptor)
    except FileNotFoundError, NotADirectoryError:
        return None
    except OSError as problem:
        raise LocalError(f"cannot read {path}: {problem.strerror}.", field="context") from None
    if exposure is not None:
        raise LocalError(
            f"{path} is accessible to other users ({exposure.permissions}), so it was not used. {exposure.remedy}.",
            field="context",
        )
    return _parse(content, path)


def _parse(content: bytes, path: Path) -> dict[str, Any]:
    def unique(members: list[tuple[str, Any]]) -> dict[str, Any]:
        if len(dict(members)) < len(members):
            raise LocalError(f"{path} has a setting twice. Remove one.", field="context")
        return dict(members)

    if len(content) > _FILE_BYTES_MAX:
        raise LocalError(f"{path} is larger than {_FILE_BYTES_MAX:,} bytes.", field="context")
    text = decode_text(content, path, LocalError)
    try:
        document = json.loads(text, object_pairs_hook=unique)
    except json.JSONDecodeError as problem:
        raise LocalError(
            f"{path} is not valid JSON (line {problem.lineno}, column {problem.colno}). JSON needs straight double"
            " quotes and doubled backslashes, and allows no comments and no trailing commas.",
            field="context",
        ) from None
    except ValueError, RecursionError:
        document = None
    if not isinstance(document, dict):
        raise LocalError(f"{path} must contain a JSON object.", field="context")
    return document


def _write(path: Path, document: Mapping[str, Any]) -> None:
    """Atomically replace a file with one that only this user can access."""
    partial = path.with_name(f".{os.urandom(8).hex()}.new")
    try:
        path.parent.mkdir(mode=0o700, exist_ok=True)
        with create_private(partial) as file:
            if find_exposure(file.fileno(), partial) is not None:
                raise OSError(errno.EPERM, "its file system cannot keep it private")
            file.write(f"{json.dumps(document, indent=2)}\n".encode())
            file.flush()
            os.fsync(file.fileno())
        _retrying(lambda: partial.replace(path))
    except OSError as problem:
        raise LocalError(f"cannot write {path}: {problem.strerror}.", field="context") from None
    finally:
        with contextlib.suppress(OSError):
            partial.unlink()


def _remove(path: Path) -> bool:
    """Remove a file, and return whether it existed."""
    try:
        _retrying(path.unlink)
    except FileNotFoundError:
        return False
    except OSError as problem:
        raise LocalError(f"cannot remove {path}: {problem.strerror}.", field="context") from None
    return True

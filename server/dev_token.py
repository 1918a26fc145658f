"""Stores a development node's root token for the commands, and puts the user's own token back afterwards.

A replaced token file is saved beside it, so that the next development node can put it back after a crash. A token
helper's token is kept only in memory, because its user has chosen to have none in a file.
"""

import hashlib
import os
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from pathlib import Path

from holdfast.common.files import save_file
from holdfast.common.token_helper import TokenHelper, find_token_helper
from holdfast.proto.errors import HoldfastError

TOKEN_FILE = ".holdfast-token"  # noqa: S105  a file name
VAULT_TOKEN_FILE = ".vault-token"  # noqa: S105  a file name
"""The files in the home folder from which `holdfast`, and `vault` without a token helper, read their token."""

SAVED_SUFFIX = ".before-dev"
"""Ends the name of a saved file. Its first line is the hash of the development token, and the rest is the old file."""


@contextmanager
def stored_token(token: str, echo: Callable[[str], None]) -> Iterator[None]:
    """Store the token where each command reads it. A failure is only reported: a container may have no home folder."""
    stores = ExitStack()
    with _reporting("The root token was not stored", echo):
        home = Path.home()
        stores.enter_context(_in_file(home / TOKEN_FILE, token.encode()))
        stores.enter_context(_for_vault(home, token, echo))
    try:
        yield
    finally:
        with _reporting("The earlier token was not put back", echo):
            stores.close()


@contextmanager
def _reporting(problem: str, echo: Callable[[str], None]) -> Iterator[None]:
    try:
        yield
    except (HoldfastError, OSError, RuntimeError) as error:  # RuntimeError: the user has no home folder
        echo(f"  {problem}: {error}")


def _for_vault(home: Path, token: str, echo: Callable[[str], None]) -> AbstractContextManager[None]:
    helper = find_token_helper(os.environ, home, caution=lambda text: echo(f"  Warning: {text}"), error=HoldfastError)
    return _in_file(home / VAULT_TOKEN_FILE, token.encode()) if helper is None else _in_helper(helper, token)


@contextmanager
def _in_helper(helper: TokenHelper, token: str) -> Iterator[None]:
    before = helper.get().strip()
    helper.store(token)
    try:
        yield
    finally:
        if before and helper.get().strip() == token:
            helper.store(before)


@contextmanager
def _in_file(path: Path, token: bytes) -> Iterator[None]:
    """Replace a token file. It is put back unless a login, or another development node, has replaced it again."""
    saved = path.with_name(path.name + SAVED_SUFFIX)
    before = _read(path)
    replaced_by, original = _read_saved(saved)
    if replaced_by == _hash(before):  # another development node is running, or has crashed
        before = original
    save_file(saved, _hash(token) + b"\n" + before, mode=0o600)
    save_file(path, token, mode=0o600)
    try:
        yield
    finally:
        replaced_by, original = _read_saved(saved)
        if replaced_by == _hash(token):
            if _read(path) == token:
                _put_back(path, original)
            saved.unlink(missing_ok=True)


def _put_back(path: Path, content: bytes) -> None:
    if content:
        save_file(path, content, mode=0o600)
    else:
        path.unlink(missing_ok=True)


def _read_saved(saved: Path) -> tuple[bytes, bytes]:
    """Return the hash of the token that replaced a file, and the file's content."""
    replaced_by, _, content = _read(saved).partition(b"\n")
    return replaced_by, content


def _read(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except FileNotFoundError:
        return b""


def _hash(token: bytes) -> bytes:
    return hashlib.sha256(token).hexdigest().encode()

"""The two forms of an HTTP read that Vault does not serve like a plain GET: HEAD, and a path that ends in a slash.

The gateway names the form in `Request.needs`, which is part of the key of every cached decision. Routing rejects such a
read in Vault mode, and admission chooses between that error and a denial. A DELETE with a trailing slash is
rejected in the same way, so that it leaves the secret that has the folder's name.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from holdfast.core.request import Operation
from holdfast.proto.errors import NotFound, Unimplemented

if TYPE_CHECKING:
    from holdfast.core.mounts.router import MatchedPath

HEAD = "http-head"
TRAILING_SLASH = "http-trailing-slash"
FORMS = (HEAD, TRAILING_SLASH)
OPERATIONS = (Operation.READ, Operation.DELETE)

DELETES_FOLDER = {"kind": "folder"}
"""The details of the NotFound for a DELETE of a folder of unversioned secrets, to which Vault responds with 204."""

_UNVERSIONED = frozenset({("kv", "{path...}"), ("cubbyhole", "{path...}")})
_SECRETS = _UNVERSIONED | {("kv", "data/{path...}")}
"""The routes at which a trailing slash names a folder. All others ignore it."""


def form_of(path: str, *, is_head: bool) -> str:
    """Return the form of a read, or "" for a plain one. path: with its trailing slash."""
    if is_head:
        return HEAD
    return TRAILING_SLASH if path.endswith("/") and not path.startswith("sys/") else ""


def names_folder(form: str, found: MatchedPath) -> bool:
    """Return whether a read names a folder of secrets, so that policies see its path with the slash."""
    return form == TRAILING_SLASH and found.endpoint in _SECRETS


def check(form: str, operation: Operation, found: MatchedPath) -> None:
    """Raise NotFound or Unimplemented if Vault mode does not serve a read in this form."""
    if names_folder(form, found):
        details = DELETES_FOLDER if operation is Operation.DELETE and found.endpoint in _UNVERSIONED else None
        raise NotFound("a path that ends in a slash names a folder: list it, or remove the slash", details=details)
    if form == HEAD and not found.spec.unauthenticated:
        raise Unimplemented("this path does not support HEAD: use GET")

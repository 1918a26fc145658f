"""The two forms of an HTTP read that Vault does not serve like a plain GET: HEAD, and a path that ends in a slash.

The gateway names the form in `Request.needs`, which is part of the key of every cached decision. Routing rejects such a
read in Vault mode, and admission chooses between that error and a denial.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from holdfast.proto.errors import NotFound, Unimplemented

if TYPE_CHECKING:
    from holdfast.core.mounts.router import MatchedPath

HEAD = "http-head"
TRAILING_SLASH = "http-trailing-slash"
FORMS = (HEAD, TRAILING_SLASH)

_SECRETS = frozenset({("kv", "data/{path...}"), ("kv", "{path...}"), ("cubbyhole", "{path...}")})
"""The routes at which a trailing slash names a folder. All others ignore it."""


def form_of(path: str, *, is_head: bool) -> str:
    """Return the form of a read, or "" for a plain one. path: with its trailing slash."""
    if is_head:
        return HEAD
    return TRAILING_SLASH if path.endswith("/") and not path.startswith("sys/") else ""


def names_folder(form: str, found: MatchedPath) -> bool:
    """Return whether a read names a folder of secrets, so that policies see its path with the slash."""
    return form == TRAILING_SLASH and found.endpoint in _SECRETS


def check(form: str, found: MatchedPath) -> None:
    """Raise NotFound or Unimplemented if Vault mode does not serve a read in this form."""
    if names_folder(form, found):
        raise NotFound("a path that ends in a slash names a folder: list it, or remove the slash")
    if form == HEAD and not found.spec.unauthenticated:
        raise Unimplemented("this path does not support HEAD: use GET")

"""The forms of an HTTP request that Vault does not serve like the plain one: HEAD, and a path that ends in a slash.

The gateway names the form in `Request.needs`, which is part of the key of every cached decision. Routing rejects such a
request, and admission chooses between that error and a denial. A write or a DELETE with a trailing slash therefore
leaves the secret that has the folder's name.
"""

from typing import TYPE_CHECKING

from holdfast.core.request import Operation
from holdfast.proto.errors import InvalidArgument, NotFound, Unimplemented

if TYPE_CHECKING:
    from holdfast.core.mounts.resolved_route import ResolvedRoute
    from holdfast.core.mounts.router import MatchedPath
    from holdfast.core.mounts.table import Mount

HEAD = "http-head"
TRAILING_SLASH = "http-trailing-slash"
FOLDER_WRITE = "http-write-with-trailing-slash"
FORMS = (HEAD, TRAILING_SLASH, FOLDER_WRITE)

_SECRETS = frozenset({("kv", "{path...}"), ("kv", "data/{path...}"), ("cubbyhole", "{path...}")})
"""The routes at which a trailing slash names a folder for a read or a DELETE. For other changes, see
`pipeline/final_slash.py`."""


def form_of(operation: Operation, route: ResolvedRoute, *, has_slash: bool, is_head: bool) -> str:
    """Return the form of a request, or "" for a plain one."""
    if is_head and operation is Operation.READ:
        return HEAD
    if not has_slash or operation is Operation.LIST or route.engine == "sys":
        return ""
    if operation in (Operation.READ, Operation.DELETE):
        return TRAILING_SLASH
    return FOLDER_WRITE if not route.engine or _has_folders(route.engine, route.mount) else ""


def _has_folders(engine: str, mount: Mount | None) -> bool:
    return engine in ("kv", "cubbyhole") and not (mount and mount.config.trim_request_trailing_slashes)


def check_folder_write(engine: str, mount: Mount | None) -> None:
    """Raise InvalidArgument if a mount rejects a write with a trailing slash."""
    if _has_folders(engine, mount):
        raise InvalidArgument(
            "cannot write to a path ending in '/': it names a folder; add the secret's name, or remove the slash",
            field="path",
        )


def names_folder(form: str, found: MatchedPath) -> bool:
    """Return whether a read names a folder of secrets, so that policies see its path with the slash."""
    return form == TRAILING_SLASH and found.endpoint in _SECRETS


def check(form: str, operation: Operation, found: MatchedPath) -> None:
    """Raise InvalidArgument, NotFound or Unimplemented if a request is not served in this form."""
    if form == FOLDER_WRITE:
        check_folder_write(found.endpoint.mount, found.mount)
    if names_folder(form, found):
        if operation is Operation.DELETE:
            raise InvalidArgument(
                "a path that ends in a slash names a folder: add the secret's name, or remove the slash", field="path"
            )
        raise NotFound("a path that ends in a slash names a folder: list it, or remove the slash")
    if form == HEAD and not found.spec.unauthenticated:
        raise Unimplemented("this path does not support HEAD: use GET")

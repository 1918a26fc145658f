"""Rejects a change whose path ends in a slash, if an empty variable at the end would select something else.

`auth/token/create/$ROLE` would create a token without the role, and `secret/metadata/app/$NAME` would delete the secret
`app`. The check runs during admission, so a rejection is authorized and audited like that of an invalid parameter.
"""

import re

from holdfast.core.mounts.router import MatchedPath, Router
from holdfast.core.mounts.table import MountTable, mount_table
from holdfast.core.namespaces import NamespacePath
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.request import Operation, Request
from holdfast.proto.errors import InvalidArgument, NotFound, Unimplemented
from holdfast.storage.transaction import Transaction

_ANY_SEGMENT = "{}"
"""No pattern can have it as a literal, so only a capture matches it."""

_PUTS = {Operation.CREATE, Operation.UPDATE}
_NEVER_REJECTED = re.compile(r"(?:^|/)(?:login|renew|revoke)(?:[-/]|$)")
"""The routes of logins, renewals and revocations, which must not fail over a spelling."""

_NAMED_IN_SYS = ("policy/", "policies/", "namespaces/")
"""The other names in `sys/` are paths of mounts and devices, which are listed with a final slash."""
_NAMESPACE = ("sys", "namespaces/{path...}")


async def check_final_slash(router: Router, txn: Transaction, request: Request) -> None:
    """Raise InvalidArgument if the slash of a request that `has_final_slash` is ambiguous."""
    place = (await stored_namespaces(txn)).locate_request(request)
    table = await mount_table(txn, place.scope)
    try:
        found = router.find(table, place.path, request.operation, place.scope)
    except InvalidArgument, NotFound, Unimplemented:
        return  # the request fails anyway
    pattern = found.endpoint.pattern
    is_binary = found.mount is not None and found.mount.plugin is not None  # its one pattern matches every path
    if _NEVER_REJECTED.search("/".join(found.path) if is_binary else pattern):
        return
    if _selects_parent(found, request.operation):
        raise InvalidArgument(
            "the path ends in a slash, as if a variable were empty, so it would change the object that has the"
            " folder's name: add the missing name, or remove the slash",
            field="path",
        )
    if (narrower := _find_narrower(router, table, place, found, request.operation)) is not None:
        raise InvalidArgument(
            f"the path ends in a slash, as if a variable were empty, so it would select {pattern} and not"
            f" {narrower.endpoint.pattern}: add the missing segment, or remove the slash",
            field="path",
        )


def _selects_parent(found: MatchedPath, operation: Operation) -> bool:
    """Return whether the path ends with a name that may have several segments, and that is written without a slash."""
    mount, pattern = found.endpoint
    if not pattern.endswith("...}") or (mount == "sys" and not pattern.startswith(_NAMED_IN_SYS)):
        return False
    if operation is Operation.DELETE:
        return True
    trims = found.mount is not None and found.mount.config.trim_request_trailing_slashes
    return not trims and found.endpoint != _NAMESPACE


def _find_narrower(
    router: Router, table: MountTable, place: NamespacePath, found: MatchedPath, operation: Operation
) -> MatchedPath | None:
    """Return the route that has the same operation as `found`, and one more segment, which it captures."""
    try:
        longer = router.find(table, f"{place.path}/{_ANY_SEGMENT}", operation, place.scope)
    except InvalidArgument, NotFound, Unimplemented:
        return None
    operations = _PUTS if operation in _PUTS else {operation}
    has_one_more = longer.endpoint.pattern.count("/") == found.endpoint.pattern.count("/") + 1
    return longer if has_one_more and not operations.isdisjoint(longer.spec.operations) else None

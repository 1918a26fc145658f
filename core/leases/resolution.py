"""Finds the lease that an ID names. An ID is relative to its namespace, and does not say which one that is."""

from dataclasses import dataclass
from typing import Any

from holdfast.core.leases.store import LEASES_PREFIX
from holdfast.core.mounts.scope import Scope
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import HandlerContext, Text
from holdfast.core.plugin.names import paced, scan
from holdfast.proto.errors import InvalidArgument
from holdfast.storage.transaction import Transaction


@dataclass(frozen=True, kw_only=True)
class LeaseId(Text):
    """A lease ID. A policy that denies one denies all its spellings."""

    def effective(self, value: Any) -> Any:
        return _trim(value)


def _trim(text: str) -> str:
    return text.removeprefix("\ufeff").strip().strip("/")


async def scope_of_lease(txn: Transaction, lease_id: str, *, requested: Scope, caller: Scope) -> Scope:
    """Return the namespace in which an ID names a lease, at or below the caller's; else the requested one."""
    namespaces = await stored_namespaces(txn)
    if not namespaces.by_path or await find_id(txn, requested, lease_id):
        return requested
    folders = {name async for name in scan(txn.view(LEASES_PREFIX), f"entry/{caller.path}".removesuffix("/"))}
    async for scope in paced(namespaces.subtree(caller, first=caller)):
        child = scope.path.removeprefix(caller.path).partition("/")[0]
        may_have_leases = not child or f"{child}/" in folders
        if may_have_leases and await find_id(txn, scope, lease_id):
            return scope
    return requested


async def find_id(txn: Transaction, scope: Scope, text: str) -> str | None:
    """Return the relative ID of the lease that a text names in a namespace. Slashes and whitespace may surround it."""
    for lease_id in dict.fromkeys((text.strip("/"), _trim(text))):  # the path of a mount may begin with a space
        if await is_stored(txn, scope.path + lease_id):
            return lease_id
    return None


async def is_stored(txn: Transaction, full_id: str) -> bool:
    """Return whether a path from the root namespace is the ID of a lease."""
    try:
        return await txn.get(f"{LEASES_PREFIX}/entry/{full_id}") is not None
    except InvalidArgument:
        return False  # not a valid path


async def reject_misspelled(ctx: HandlerContext, txn: Transaction, text: str) -> None:
    """Raise InvalidArgument if a text, which is not an ID as it stands, means a lease in the caller's namespace.

    Acting on that lease would bypass the policy rules for its ID, and ignoring it would report it as revoked.
    """
    for ancestor in (await stored_namespaces(txn)).from_root(ctx.scope):
        full_id = ancestor.path + _trim(text)
        if full_id.startswith(ctx.caller.scope.path) and await is_stored(txn, full_id):
            raise InvalidArgument(
                "the lease ID has a namespace or invisible characters around it: send it as it was issued",
                field="lease_id",
            )

"""Finds the namespace of a token that a request names by value or by accessor."""

import re
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Protocol

from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import MOUNTS_NAME, mount_table
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import Text
from holdfast.core.plugin.names import paced
from holdfast.core.tokens import global_store, store
from holdfast.core.tokens.batch import BATCH_PREFIX
from holdfast.proto.errors import NotFound, PermissionDenied
from holdfast.storage.bad_records import BadRecord
from holdfast.storage.transaction import Transaction

_QUOTED = re.compile(r'"([^"]+)"')


def is_hashed(accessor: str) -> bool:
    """Return whether an accessor is in the form that the audit log shows."""
    return accessor.startswith("hmac-sha256:")


class FindAccessor(Protocol):
    """Returns the accessor of a namespace's token that has a hash in the audit log (`audit/accessors.py`)."""

    async def __call__(self, txn: Transaction, scope: Scope, hashed: str) -> str | None: ...


@dataclass(frozen=True, kw_only=True)
class TokenName(Text):
    """A token or an accessor, without the whitespace and the byte order mark that surround it in a file.

    The quotes of a JSON string are dropped too, unless they can be part of a custom token, which has no ".".
    """

    def read(self, value: Any, name: str) -> Any:
        text = super().read(value, name)
        bare = text.removeprefix("\ufeff").strip()
        if (quoted := _QUOTED.fullmatch(bare)) and (name == "accessor" or "." in bare):
            bare = quoted[1]
        return bare or text  # an empty token can mean the caller's own


async def scope_of_token(txn: Transaction, token: str, *, requested: Scope, caller: Scope, now: datetime) -> Scope:
    """Return the namespace in which a token authenticates; the requested one if it is invalid and names no other.

    Raises PermissionDenied, without reading any token, if that is outside the caller's namespace.
    """
    scope = (await stored_namespaces(txn)).scope_of_token(token)
    if scope.is_root and caller.is_root and not requested.is_root and not token.startswith(BATCH_PREFIX):
        mounted = (await mount_table(txn, scope)).auth_uuids
        found = await store.by_token(txn.view(store.tokens_prefix(scope)), token, now=now, mounted=mounted)
        return requested if found is None else scope
    if caller.contains(scope):
        return scope
    names_deleted_namespace = scope.is_root and token.count(".") > 1
    if names_deleted_namespace:
        return requested
    raise PermissionDenied(
        "permission denied: the named token does not belong to the calling token's namespace or to a descendant:"
        " use a token from its namespace or from one of that namespace's parents"
    )


async def scope_of_accessor(
    txn: Transaction, accessor: str, *, requested: Scope, caller: Scope, now: datetime
) -> Scope:
    """Return the namespace of the valid token with an accessor, at or below the caller's; else the requested one."""
    fallback = requested
    async for scope in paced((await stored_namespaces(txn)).subtree(caller, first=requested)):
        view = await global_store.find_store(txn, scope, accessor)
        try:
            if await store.has_accessor(view, accessor):
                mounted = (await mount_table(txn, scope)).auth_uuids
                if await store.by_accessor(view, accessor, now=now, mounted=mounted):
                    return scope
            elif global_store.is_global(accessor) and await txn.get(scope.shared(MOUNTS_NAME)) is None:
                fallback = scope  # a replication filter excludes the namespace, so other clusters may have the key
        except BadRecord, NotFound:
            fallback = scope  # the token may be there, so the request fails there unless another namespace has it
    return fallback

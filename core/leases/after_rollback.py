"""`sys/leases/after-rollback`: the leases that this cluster issued, which Vault cannot revoke after a rollback.

Imported leases belong to Vault again, so they are neither listed nor revoked.
"""

from collections.abc import Callable, Mapping, Sequence
from contextlib import aclosing
from datetime import datetime, timedelta
from typing import Any

from holdfast.common import json_codec
from holdfast.core.drill import check_not_drill
from holdfast.core.follow_up import Commit
from holdfast.core.imports.manifest import stored_manifest
from holdfast.core.imports.state import import_state
from holdfast.core.leases import store
from holdfast.core.leases.engine_calls import LeaseHooks
from holdfast.core.leases.entries import LeaseEntry
from holdfast.core.leases.store import LEASES_PREFIX
from holdfast.core.leases.synchronous import claim, revoke_now
from holdfast.core.mounts.table import BINARY_TYPE
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import (
    HandlerContext,
    IfEmpty,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
    Texts,
)
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.internal.hooks import Hooks
from holdfast.core.plugin.names import paced
from holdfast.core.plugin.walking import scan_tree
from holdfast.core.plugin_host.permit import permitting_revocations
from holdfast.core.tokens import ROOT_POLICY
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, PermissionDenied
from holdfast.storage.transaction import Transaction

_PAGE = 200
_BATCH_MAX = 100
_TIMEOUT_S = 8.0
_CLOCK_SKEW = timedelta(hours=1)
"""For so long after an import, an issue time may be from Vault's clock, and the manifest decides."""
_NAMING_FIELDS = ("username", "user", "accessor", "accessor_id", "access_key", "client_id", "key_id")
"""The fields of a lease that identify its credential without revealing it."""


class AfterRollback:
    """Lists and revokes the leases of all namespaces. engines: the hooks of the secrets engines, by type."""

    def __init__(self, engines: Mapping[str, Hooks], check_side_effects: Callable[[], None]) -> None:
        self._engines = engines
        self._check_side_effects = check_side_effects

    def path(self) -> PathSpec:
        """Return the path below `sys/leases/`."""
        after = {"after": Text("The cursor from the previous page.", bytes_max=4096)}
        ids = {
            "lease_ids": Texts(
                "IDs from the list, with their namespace.", count_max=_BATCH_MAX, if_empty=IfEmpty.NOTHING
            )
        }
        operations = {
            Operation.READ: OperationSpec(self._list, "List the leases that a deactivated cluster issued.", after),
            Operation.UPDATE: OperationSpec(
                self._revoke, "Revoke such leases. There is a warning for each that remains.", ids, serialize=False
            ),
        }
        help_text = "The leases that Vault cannot revoke after a rollback. Requires a root token."
        return PathSpec("after-rollback", operations, help_text, sudo=True, tree=True)

    async def _list(self, ctx: HandlerContext, tree: StorageView) -> Response:
        txn = await _check_request(ctx, tree)
        hooks = LeaseHooks(self._engines, ctx.random_bytes, self._check_side_effects)
        ids = []
        async with aclosing(scan_tree(txn.view(LEASES_PREFIX), "entry", ctx.data["after"])) as paths:
            async for lease_id in paths:
                ids.append(lease_id)
                if len(ids) == _PAGE:
                    break
        leases = [_describe(hooks, entry) for entry in await _select_issued(txn, await _load(txn, ids))]
        return Response(data={"leases": leases, "after": ids[-1] if len(ids) == _PAGE else ""})

    async def _revoke(self, ctx: HandlerContext, tree: StorageView) -> Response:
        txn = await _check_request(ctx, tree)
        hooks = LeaseHooks(self._engines, ctx.random_bytes, self._check_side_effects)
        entries = await _load(txn, sorted(set(ctx.data["lease_ids"])))
        ids = [entry.id for entry in await _select_issued(txn, entries) if not _find_obstacle(hooks, entry)]
        if len(ids) < len(entries):
            raise InvalidArgument(
                "a lease was imported or is listed as skipped, so none was revoked: leave that one to Vault",
                field="lease_ids",
            )
        with permitting_revocations():
            await claim(hooks, txn, ids, ctx.now)

        async def attempt(txn: Transaction) -> Response:
            await _check_request(ctx, txn)
            with permitting_revocations():
                problems = await revoke_now(hooks, txn, ids, ctx.now, timeout_s=_TIMEOUT_S)
            return Response(warnings=tuple(f"{lease_id} remains ({problem})" for lease_id, problem in problems.items()))

        async def finish(commit: Commit) -> Sequence[str]:
            return (await commit(attempt)).warnings

        return Response(follow_up=finish)


async def _check_request(ctx: HandlerContext, tree: StorageView) -> Transaction:
    assert isinstance(tree, Transaction)
    if ROOT_POLICY not in ctx.caller.token_policies or not ctx.scope.is_root:
        raise PermissionDenied("permission denied: this path requires a root token, in the root namespace")
    await check_not_drill(tree, "changes no external system")
    if not (await import_state(tree)).deactivated:
        raise FailedPrecondition("this cluster was not deactivated for a rollback: use `holdfast lease revoke`")
    return tree


async def _load(txn: Transaction, ids: Sequence[str]) -> list[LeaseEntry]:
    view = txn.view(LEASES_PREFIX)
    return [entry async for lease_id in paced(ids) if (entry := await store.load(view, lease_id))]


async def _select_issued(txn: Transaction, entries: Sequence[LeaseEntry]) -> Sequence[LeaseEntry]:
    """Return the leases that were not imported."""
    state = await import_state(txn)
    if not state.begun:
        return entries
    if not state.finished:
        return []
    finished = datetime.fromisoformat(state.finished)
    later = [entry for entry in entries if entry.issued >= finished]
    if all(entry.issued > finished + _CLOCK_SKEW for entry in later):
        return later
    imported = (await stored_manifest(txn)).objects
    namespaces = await stored_namespaces(txn)

    def is_imported(entry: LeaseEntry) -> bool:
        namespace = namespaces.locate("", entry.id).scope.path
        return f"{namespace}sys/leases/lookup/{entry.id.removeprefix(namespace)}" in imported

    return [entry for entry in later if not is_imported(entry)]


def _find_obstacle(hooks: LeaseHooks, entry: LeaseEntry) -> str:
    """Return why a lease must not be revoked here, or ""."""
    if hooks.in_view(entry):
        return "revoking it would change only this cluster: revoke a certificate in Vault"
    if entry.was_issued_under("library"):
        return "a check-in rotates a password that Vault manages: check the account out and in there"
    return ""


def _describe(hooks: LeaseHooks, entry: LeaseEntry) -> dict[str, str]:
    return {
        "lease_id": entry.id,
        "credential": name_credential(entry),
        "expire_time": rfc3339(entry.expires),
        "skipped": _find_obstacle(hooks, entry),
    }


def name_credential(entry: LeaseEntry) -> str:
    """Return the name of a lease's credential in its external system, or "" if none is known."""
    private = json_codec.loads(entry.private)
    sources: list[Any] = [private]
    if entry.mount_type == BINARY_TYPE:
        sources = [json_codec.loads(private[name] or "null") for name in ("data_json", "internal_json")]
    values = (source.get(name) for name in _NAMING_FIELDS for source in sources if isinstance(source, dict))
    return next((value for value in values if value and isinstance(value, str)), "")

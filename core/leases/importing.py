"""`sys/leases/import`: stores the leases of a Vault snapshot under their original IDs."""

from collections.abc import Mapping
from datetime import datetime
from typing import Any

import msgspec

from holdfast.core.leases import revocation_jobs, store
from holdfast.core.leases.engine_calls import private_bytes
from holdfast.core.leases.entries import LeaseEntry
from holdfast.core.leases.holders import schedule_check
from holdfast.core.leases.store import LEASES_PREFIX
from holdfast.core.leases.times import longest_s
from holdfast.core.mounts.table import Kind, find_mount_table, mount_table
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import (
    Boolean,
    Duration,
    Field,
    HandlerContext,
    NewLease,
    Object,
    Response,
    StorageView,
    Text,
)
from holdfast.core.plugin.fields import parse
from holdfast.core.plugin.forms import Objects
from holdfast.core.plugin.helpers.import_paths import Timestamp
from holdfast.core.plugin.internal.hooks import NO_HOOKS, Hooks
from holdfast.core.plugin.leasing import ImportedLease
from holdfast.core.scheduling.throttle import throttle
from holdfast.core.tokens import store as tokens
from holdfast.core.tokens.store import AuthenticatedToken, tokens_prefix
from holdfast.proto.errors import InvalidArgument
from holdfast.storage.transaction import Transaction

_LEASE: Mapping[str, Field] = {
    "lease_id": Text("The ID of the lease, relative to the namespace.", bytes_max=4096, required=True),
    "issue_time": Timestamp("When the lease was issued.", required=True),
    "expire_time": Timestamp("When the lease expires.", required=True),
    "last_renewal": Timestamp("When the lease was last renewed, if ever."),
    "ttl": Duration("The TTL of a renewal that requests no increment.", default=0),
    "max_ttl": Duration("The maximum lifetime, counted from issue_time. 0 selects the mount's.", default=0),
    "renewable": Boolean("Whether the lease can be renewed.", default=False),
    "token": Text("The token with which the lease is revoked. If it is not valid, the lease is due.", secret=True),
    "data": Object("What the engine needs to renew and revoke the secret.", default={}, secret=True),
}
LEASES: Mapping[str, Field] = {"leases": Objects("The leases to import.", members=_LEASE, secret=True)}


async def import_leases(engines: Mapping[str, Hooks], ctx: HandlerContext, tree: StorageView) -> Response:
    """Store leases, replacing any with the same IDs. engines: the secrets engines' hooks, by type."""
    assert isinstance(tree, Transaction)
    view, ownerless = tree.view(LEASES_PREFIX), 0
    for position, lease in enumerate(ctx.data["leases"], 1):
        await throttle(position)
        entry = await _build_entry(engines, ctx, tree, lease)
        if (before := await store.load(view, entry.id)) is not None:
            store.remove(view, before)
        store.add(view, entry)
        ownerless += entry.token_expires_at is not None and entry.expires > ctx.now
    warning = f"leases whose tokens have ended or were not imported will be revoked: {ownerless}"
    return Response(warnings=(warning,) if ownerless else ())


async def _build_entry(
    engines: Mapping[str, Hooks], ctx: HandlerContext, txn: Transaction, lease: Mapping[str, Any]
) -> LeaseEntry:
    """Build the entry of an imported lease, and let its engine store the secret's records. Raises InvalidArgument."""
    mount_path, mount, below = (await mount_table(txn, ctx.scope)).lookup(lease["lease_id"].split("/"))
    engine = engines.get(mount.type, NO_HOOKS) if mount.kind is Kind.SECRET else NO_HOOKS
    if len(below) < 2 or engine.import_lease is None:
        raise InvalidArgument("lease_id does not belong to a secrets engine that imports leases", field="lease_id")
    owner = await _find_owner(txn, lease["token"], ctx.now) if lease["token"] else None
    imported = ImportedLease(
        name=below[-1],
        path="/".join(below[:-1]),
        data=parse(lease["data"], engine.imported_lease_fields, within="data"),
        issued=lease["issue_time"],
        accessor="" if owner is None else owner.entry.accessor,
        random_bytes=ctx.random_bytes,
        plugin=mount.plugin,
    )
    private = await engine.import_lease(imported, txn.view(mount.records(ctx.scope)))
    ttl_s = _seconds_between(lease["last_renewal"] or lease["issue_time"], lease["expire_time"])
    max_ttl_s = longest_s(lease["max_ttl"], mount.config.max_lease_ttl_s, ctx.longest_ttl_s)
    entry = LeaseEntry(
        id=ctx.scope.path + lease["lease_id"],
        issued=lease["issue_time"],
        renewed=lease["last_renewal"],
        ttl_s=ttl_s,
        first_ttl_s=lease["ttl"] or max(1, ttl_s),
        max_ttl_s=max(max_ttl_s, _seconds_between(lease["issue_time"], lease["expire_time"])),
        due=ctx.now,
        mount=mount.uuid,
        mount_type=mount.type,
        mount_path=ctx.scope.path + mount_path,
        mount_view=mount.records(ctx.scope),
        options=dict(mount.options),
        tokens=tokens_prefix(ctx.scope if owner is None else owner.scope),
        token="" if owner is None else owner.hash,
        renewable=lease["renewable"],
        private=private_bytes(NewLease(private=dict(private)), mount.type),
        generation=await revocation_jobs.generation(txn.view(LEASES_PREFIX)),
    )
    if owner is None:  # a lease ends with its token
        expires_at = ctx.now if lease["token"] else None
        return schedule_check(msgspec.structs.replace(entry, token_expires_at=expires_at), expires_at)
    return schedule_check(entry, owner.expires_at)


async def _find_owner(txn: Transaction, token: str, now: datetime) -> AuthenticatedToken | None:
    """Return the imported token that owns a lease, or None if the token has ended or was not imported."""
    scope = (await stored_namespaces(txn)).scope_of_token(token)
    table = await find_mount_table(txn, scope)
    mounted = frozenset[str]() if table is None else table.auth_uuids
    owner = await tokens.authenticate(txn.view(tokens_prefix(scope)), token, mounted=mounted, scope=scope)
    return owner if owner is not None and owner.expires_at > now else None


def _seconds_between(start: datetime, end: datetime) -> int:
    return max(0, round((end - start).total_seconds()))

"""Revokes the leases that a snapshot revives, and keeps their renewals (`core/recovery/restore/DESIGN.md`)."""

from collections.abc import AsyncIterator

from msgspec.structs import replace

from holdfast.core.leases import store
from holdfast.core.leases.entries import LeaseState
from holdfast.core.leases.holders import schedule_check
from holdfast.core.plugin.internal.merging import ChangedObject, Histories, Merge, MergeRule, Step
from holdfast.core.tokens import store as tokens
from holdfast.storage.transaction import Transaction

_TERMS = ("renewed", "ttl_s", "max_ttl_s", "due", "renewable", "private")
"""The fields of a lease that a renewal writes."""


async def _split(histories: Histories) -> AsyncIterator[ChangedObject]:
    for path in filter(histories.is_deleted, histories.changed):
        lease_id = path.removeprefix("entry/")
        yield ChangedObject(name=lease_id, path=lease_id, records={path: None})


async def _merge(merge: Merge) -> None:
    """A lease that is due may only have expired, by itself or with its token. The leader decides that."""
    lease = await store.load(merge.serving, merge.name)
    if lease is None or lease.state is not LeaseState.HELD or lease.due <= merge.context.now:
        return
    if merge.propose(Step.RETIRE, "the lease was revoked"):
        store.mark_for_revocation(merge.serving, lease, merge.context.now, explicit=True)


async def keep_renewal(replaced: Transaction, snapshot: Transaction, lease_id: str) -> None:
    """Give a lease of the snapshot its later term. Its token must have got its own already."""
    view = snapshot.view(store.LEASES_PREFIX)
    lease = await store.load(view, lease_id)
    if lease is None or lease.state is not LeaseState.HELD:
        return
    later = await store.load(replaced.view(store.LEASES_PREFIX), lease_id)
    if later is None or later.state is not LeaseState.HELD:
        # If it is due only by its token's old term, `_merge` would take its revocation for an expiry.
        token = await tokens.entry_at(snapshot.view(lease.tokens), lease.token) if lease.token else None
        if token is not None and token.renewed is not None and lease.token_expires_at is None:
            store.change(view, lease, schedule_check(lease, token.expires))
    elif later.renewed is not None and later.renewed > (lease.renewed or lease.issued):
        store.change(view, lease, replace(lease, **{name: getattr(later, name) for name in _TERMS}))


REVOKED_LEASES = MergeRule(kind="lease", owned=("entry/",), split=_split, merge=_merge, after_failover=False)

"""Revokes the leases that a snapshot revives (`core/recovery/restore/DESIGN.md`)."""

from collections.abc import AsyncIterator

from holdfast.core.leases import store
from holdfast.core.leases.entries import LeaseState
from holdfast.core.plugin.internal.merging import ChangedObject, Histories, Merge, MergeRule, Step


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


REVOKED_LEASES = MergeRule(kind="lease", owned=("entry/",), split=_split, merge=_merge, after_failover=False)

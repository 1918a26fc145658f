"""Re-applies the changes to tokens and leases that a failover left unreplicated.

They are written through the token and lease stores, which maintain the indexes.
"""

from collections.abc import Sequence, Set
from datetime import datetime

from msgspec import UNSET
from msgspec.structs import replace

from holdfast.core.leases import entries as lease_entries
from holdfast.core.leases import expiration, revocation_jobs
from holdfast.core.leases import store as leases
from holdfast.core.leases.adoption import adopt_lease
from holdfast.core.leases.revocation_jobs import Job
from holdfast.core.mounts.scope import Scope
from holdfast.core.plugin.internal.endings import Ending, find_ending
from holdfast.core.plugin.names import paced
from holdfast.core.recovery.unsent.change import MAYBE_CHANGED_AT_PRIMARY, NO_KIND, Plan, plan_records
from holdfast.core.recovery.unsent.decisions import lease_marker
from holdfast.core.recovery.unsent.retained import Retained
from holdfast.core.scheduling.throttle import throttle
from holdfast.core.tokens import entries as token_entries
from holdfast.core.tokens import global_store, revoked_prefixes, tidy
from holdfast.core.tokens import store as tokens
from holdfast.core.tokens.revoked_prefixes import RevokedPrefixes
from holdfast.storage.transaction import Transaction

_ORPHANS_MAX = 500
_MAY_HAVE_ENDED = "it has missed the revocations at the primary"


def pending_revocations(retained: Retained, store: str) -> RevokedPrefixes:
    """Return the unreplicated revocations by prefix whose tokens the former primary had not deleted yet."""
    return revoked_prefixes.decode(retained.value(f"{store}/{revoked_prefixes.NAME}"))


async def find_revoked(retained: Retained, store: str, revoked: RevokedPrefixes, txn: Transaction) -> list[str]:
    """Return the hashes of the primary's tokens that unreplicated revocations by prefix cover.

    The two clusters count generations separately after the promotion, so the record itself cannot be re-applied.
    """
    view, found = txn.view(store), list[str]()

    async def scan_page(after: str) -> str:
        hashes, after = await tidy.page(view, after)
        for position, token_hash in enumerate(hashes, 1):
            await throttle(position)
            entry = await tokens.entry_at(view, token_hash)
            if entry is not None and revoked.covers(entry) and not retained.since_promotion(entry.created):
                found.append(token_hash)
        return after

    cursor = ""
    while revoked.prefixes and (cursor := await txn.unchecked(scan_page(cursor))):
        pass
    return found


async def plan_token(
    retained: Retained, store: str, revoked: RevokedPrefixes, token_hash: str, indexes: Sequence[str], txn: Transaction
) -> Plan | None:
    """Plan how to re-apply an unreplicated change to a token.

    store: the storage path of the namespace's tokens.
    revoked: the result of `pending_revocations`.
    indexes: the retained records that point to the token.
    """
    path = f"{store}/id/{token_hash}"
    record, present_record = retained.value(path), await txn.get(path)
    ours = None if record is None else token_entries.decode(record)
    present = None if present_record is None else token_entries.decode(present_record)
    known = ours or present
    is_covered = known is not None and revoked.covers(known) and not retained.is_deleted(path)
    if ours is None or is_covered:
        ending = Ending.REVOCATION if is_covered else find_ending(retained.entries, store, f"id/{token_hash}")
        if present is None or ending is Ending.EXPIRY:
            return None
        return await _plan_revocation(retained, store, tokens.AuthenticatedToken(token_hash, present), ending, txn)
    if ours.generation:
        # With a generation that the primary has not reached, the token would survive the next revocation there.
        newest = await revoked_prefixes.load(txn.view(store)) if present is None else present
        ours = replace(ours, generation=min(ours.generation, newest.generation or 0) or UNSET)
    if ours == present:
        return None
    writes = {index: retained.value(index) for index in indexes} | {path: token_entries.encode(ours)}
    if present is not None:
        return Plan("write", "takes its unsent expiration, uses and parent", MAYBE_CHANGED_AT_PRIMARY, writes=writes)
    if not any(index.startswith(f"{store}/accessor/") for index in indexes):
        return None  # created before the fork, so the primary has revoked it
    return Plan("write", "makes it valid", _MAY_HAVE_ENDED, writes=writes)


async def _plan_revocation(
    retained: Retained, store: str, token: tokens.AuthenticatedToken, ending: Ending | None, txn: Transaction
) -> Plan:
    """ending: None if it is unknown. A child that the former primary made an orphan then shows an orphaning."""
    conflict = "" if ending else NO_KIND
    if global_store.is_global(token.entry.accessor):
        return Plan("revoke", "revokes it", conflict, edit=lambda txn: global_store.revoke(txn.view(store), token))
    children = await txn.view(store).list(f"child/{token.hash}", limit=_ORPHANS_MAX + 1)
    records = (retained.value(f"{store}/id/{child}") for child in children if ending is None)
    if ending is Ending.ORPHANING or any(record and token_entries.decode(record).orphan for record in records):
        plan = Plan("revoke", "revokes it, and keeps its children", conflict)
        plan.edit = lambda txn: tokens.revoke_orphaning(txn.view(store), token, children_max=_ORPHANS_MAX)
        plan.shares_batch = False
        if len(children) > _ORPHANS_MAX:
            plan.blocked = f"it has over {_ORPHANS_MAX} children at the primary: revoke it there"
        return plan
    return Plan(
        "revoke", "revokes it with its children", conflict, edit=lambda txn: tokens.revoke(txn.view(store), token)
    )


async def plan_token_data(
    retained: Retained, scope: Scope, area: str, paths: Sequence[str], txn: Transaction
) -> Plan | None:
    """Plan to re-apply the cubbyhole or the wrapped response of one token. paths: relative to `area`."""
    token_path = f"{tokens.tokens_prefix(scope)}/id/{paths[0].partition('/')[0]}"
    if retained.is_deleted(token_path):  # the data ends with its token
        return None
    plan = await plan_records(retained, f"{area}/", [f"{area}/{path}" for path in paths], txn)
    if plan is not None and plan.action == "write" and await txn.get(token_path) is None:
        plan.blocked = "its token is missing at the primary: re-apply that first, if it is listed"
    return plan


def pending_jobs(retained: Retained) -> list[Job]:
    """Return the unreplicated revocations by prefix whose leases the former primary had not marked yet.

    A job is never copied, because its generation means nothing at the primary. That of a disabled mount is left out:
    re-applying the mount's removal revokes its leases, and skipping that must not.
    """
    records = (retained.value(path) for path in retained.entries if path.startswith(f"{leases.LEASES_PREFIX}/job/"))
    jobs = (revocation_jobs.decode(record) for record in records if record is not None)
    return [job for job in jobs if not (job.mount or job.tidy)]


async def find_covered(retained: Retained, jobs: Sequence[Job], txn: Transaction) -> list[str]:
    """Return the IDs of the primary's leases that the result of `pending_jobs` covers."""
    view = txn.view(leases.LEASES_PREFIX)
    found: list[str] = []

    async def scan_job(job: Job) -> None:
        walk = revocation_jobs.Walk(*revocation_jobs.roots(job))
        while paths := await walk.page(view, expiration.PAGE):
            async for path in paced(paths):
                is_index = not path.startswith("entry/")
                lease_id = await leases.read_index(view, path) if is_index else path.removeprefix("entry/")
                lease = None if lease_id is None else await leases.load(view, lease_id)
                if lease is not None and job.covers(lease) and not retained.since_promotion(lease.issued):
                    found.append(lease.id)

    for job in jobs:
        await txn.unchecked(scan_job(job))
    return found


async def plan_lease(
    retained: Retained, jobs: Sequence[Job], removed: Set[str], now: datetime, lease_id: str, txn: Transaction
) -> Plan | None:
    """Plan how to re-apply an unreplicated change to a lease.

    If the former primary deleted the lease, it already revoked the credential in the external system, so only the
    lease's records are removed.

    jobs: the result of `pending_jobs`.
    removed: the entities of the people whom the primary has removed.
    """
    path = f"{leases.LEASES_PREFIX}/entry/{lease_id}"
    present = await leases.load(txn.view(leases.LEASES_PREFIX), lease_id)
    record = retained.value(path)
    ours = None if record is None else lease_entries.decode(record)
    if path not in retained.entries:  # only a job has changed it
        ours = present
    held = lease_entries.LeaseState.HELD
    if ours is not None:
        if ours.state is held and (covering := [job for job in jobs if job.covers(ours)]):
            force = any(job.force for job in covering)
            ours = replace(ours, state=lease_entries.LeaseState.REVOKING, due=now, force=force, explicit=True)
        ours = await adopt_lease(txn, ours)
        if ours is None or (present is None and await txn.get(lease_marker(retained, ours.ref)) is not None):
            return None
    if ours == present or (present is not None and present.state is not held):
        return None

    async def edit(txn: Transaction) -> None:
        view = txn.view(leases.LEASES_PREFIX)
        if present is not None:
            leases.remove(view, present)
        if ours is not None:
            leases.add(view, ours)
            txn.put(lease_marker(retained, ours.ref), b"")

    if ours is not None and ours.state is held:
        if present is not None:
            return Plan("write", "takes its unsent expiration", MAYBE_CHANGED_AT_PRIMARY, edit=edit)
        if ours.entity_id in removed:  # their removal runs again, and finds it
            return Plan("revoke", "revokes it, because the primary has removed its holder", "", edit=edit)
        return Plan("write", "adds it, so that its credential is deleted when it expires", edit=edit)
    known = ours or present
    assert known is not None
    ending = ours.ending if ours else find_ending(retained.entries, leases.LEASES_PREFIX, known.ref)
    if ending is not Ending.EXPIRY:
        return Plan("revoke", "revokes it", "" if ending else NO_KIND, edit=edit)
    return None if present else Plan("revoke", "deletes its credential, which has expired", edit=edit)

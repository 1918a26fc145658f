"""The responses that describe a person's holdings, and the state of their removal."""

from collections.abc import Mapping
from datetime import datetime
from typing import Any

from holdfast.core.leases import remnants
from holdfast.core.leases import store as lease_store
from holdfast.core.leases.entries import LeaseEntry
from holdfast.core.mounts.scope import Scope
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.removal import people, records, remaining
from holdfast.core.removal.holdings import Holdings, MountCreation, Token, kind_of
from holdfast.core.removal.records import BATCH_TOKENS, Phase, Removal
from holdfast.storage.transaction import Transaction

LISTED_MAX = 1000
"""The maximum length of each list of a preview."""

PENDING_MAX = 100
"""The maximum number of leases that a status lists."""


def describe_holdings(found: Holdings) -> dict[str, Any]:
    """Return what a removal revokes, and what it revokes only on request."""
    tokens = [_describe_token(token) for token in found.tokens if token.is_valid]
    created = [
        *({"kind": kind_of(one.entry).value, **_describe_token(one)} for one in found.created_tokens if one.is_valid),
        *map(_describe_creation, found.created_in_mounts),
    ]
    if found.batch_tokens_expire is not None:
        created.append(_describe_batch_tokens(found.batch_tokens_expire))
    lists: dict[str, list[Any]] = {
        "tokens": sorted(tokens, key=lambda token: token["creation_time"]),
        "leases": [_describe_lease(lease) for lease in sorted(found.leases, key=lambda lease: lease.id)],
        "subscriptions": sorted(subscription.api_path for subscription in found.subscriptions),
        "created": sorted(created, key=lambda one: (one["kind"], one["path"], one["creation_time"])),
    }
    return {
        **{name: items[:LISTED_MAX] for name, items in lists.items()},
        "totals": {name: len(items) for name, items in lists.items()},
        "unknown_owner": {str(kind): count for kind, count in sorted(found.unknown.items())},
    }


async def is_revoked_everywhere(txn: Transaction, removal: Removal, other_clusters: Mapping[str, str]) -> bool:
    """Return whether every cluster has completed a removal's current run."""
    confirmations = [await records.is_confirmed(txn, removal, id_) for id_ in other_clusters]
    return all(confirmations) and (await records.load_progress(txn, removal)).is_complete


async def describe_status(
    txn: Transaction,
    person: people.Match,
    removal: Removal,
    other_clusters: Mapping[str, str],
    now: datetime,
    *,
    top: Scope,
) -> dict[str, Any]:
    """Return how far a removal has come.

    other_clusters: the description of each, by its ID.
    top: the namespace that is searched for similar names, with its descendants. The caller may have no rights outside
    it, so the paths that someone else kept there are left out.
    """
    progress = await records.load_progress(txn, removal)
    unconfirmed = [name for id_, name in other_clusters.items() if not await records.is_confirmed(txn, removal, id_)]
    awaited = txn.view(records.leases_path(removal))
    pending = []
    for ref in await awaited.list("", limit=PENDING_MAX):
        lease_id = await lease_store.read_index(awaited, ref)
        lease = None if lease_id is None else await lease_store.load(txn.view(lease_store.LEASES_PREFIX), lease_id)
        if lease is not None and lease.is_outstanding():
            pending.append(_describe_lease(lease))
    is_busy = progress.phase in (Phase.SCANNING, Phase.REVOKING)
    left = [] if is_busy else await _find_remaining(txn, person, removal, other_clusters, now, top=top)
    if progress.phase is not Phase.FINISHED:
        state = progress.phase.value
    elif unconfirmed and not progress.unreadable:
        state = "waiting_for_clusters"
    else:
        state = "incomplete" if progress.unreadable or left else "complete"
    return {
        "state": state,
        "start_time": rfc3339(removal.time),
        "revoke_created": removal.revokes_created,
        "scanned": progress.scanned,
        "unreadable": progress.unreadable,
        "revoked": {"tokens": progress.tokens, "leases": progress.leases, "created": progress.creations},
        "deleted_subscriptions": list(progress.subscriptions),
        "pending_leases": pending,
        "unconfirmed_clusters": sorted(unconfirmed),
        "remaining": left,
        "kept": [one for one in removal.kept if "/" not in one or one.startswith(top.path)],
        "not_recalled": await _find_remnants(txn, removal, now),
    }


async def _find_remaining(
    txn: Transaction,
    person: people.Match,
    removal: Removal,
    other_clusters: Mapping[str, str],
    now: datetime,
    *,
    top: Scope,
) -> list[dict[str, Any]]:
    """Similar names are searched each time, but creations only by a run, because that reads every token."""
    stems = await people.find_stems(txn, person)
    similar = await remaining.find_similar(txn, top, stems, person.entity.id, removal.kept)
    rows = remaining.describe([*similar, *await records.load_created(txn, removal)], now)
    listed = {row["id"] for row in rows}
    for cluster_id, name in other_clusters.items():
        theirs = await records.load_created(txn, removal, cluster_id)
        rows += remaining.describe([one for one in theirs if one.id not in listed], now, name)
    return rows


async def _find_remnants(txn: Transaction, removal: Removal, now: datetime) -> list[dict[str, Any]]:
    found = [one for id_ in (removal.entity_id, *removal.merged_ids) for one in await remnants.find(txn, id_, now)]
    return [
        {"path": one.path, "what": one.what, "remedy": one.remedy, "expire_time": _format_time(one.expires)}
        for one in sorted(found, key=lambda one: one.path)
    ]


def _describe_batch_tokens(expires: datetime) -> dict[str, Any]:
    return {
        "kind": "orphan_batch_tokens",
        "path": "auth/token/create",
        "accessor": BATCH_TOKENS,
        "display_name": "",
        "creation_time": None,
        "expire_time": rfc3339(expires),
    }


def _describe_token(token: Token) -> dict[str, Any]:
    entry = token.entry
    return {
        "path": token.scope.path + entry.path,
        "accessor": entry.accessor,
        "display_name": entry.display_name,
        "creation_time": rfc3339(entry.created),
        "expire_time": _format_time(entry.expires),
    }


def _describe_creation(one: MountCreation) -> dict[str, Any]:
    creation = one.creation
    return {
        "kind": creation.kind.value,
        "path": one.mount_path + creation.path,
        "accessor": creation.accessor,
        "display_name": "",
        "creation_time": rfc3339(creation.created),
        "expire_time": _format_time(creation.expires),
    }


def _describe_lease(lease: LeaseEntry) -> dict[str, Any]:
    return {
        "lease_id": lease.id,
        "expire_time": rfc3339(lease.expires),
        "failed_attempts": lease.tries,
        "error": lease.problem,
    }


def _format_time(moment: datetime | None) -> str | None:
    return None if moment is None else rfc3339(moment)

"""Revokes and renews Vault's tokens and leases as Holdfast did. Vault cannot import those that Holdfast issued."""

from collections import Counter
from datetime import datetime
from functools import partial
from typing import Any

import msgspec

from holdfast.core.leases import store as leases
from holdfast.core.leases.after_rollback import name_credential
from holdfast.core.leases.entries import LeaseEntry, LeaseState
from holdfast.core.leases.holders import Holders
from holdfast.core.leases.revocation_jobs import Job
from holdfast.core.mounts.scope import Scope
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin.names import scan
from holdfast.core.tokens import global_store, store
from holdfast.core.tokens.entries import TokenEntry
from holdfast.core.tokens.validity import load_valid_token
from holdfast.server.rollback.area import Area, Run, for_each
from holdfast.server.rollback.copiers.periods import find_period
from holdfast.server.rollback.report import Severity
from holdfast.server.rollback.snapshot import Snapshot, parse_time
from holdfast.server.rollback.vault import Rejected

ACCESSORS = "auth/token/accessors/"
LEASES = "sys/leases/lookup/"

_WHOLE_PERIODS = "whole-periods"
"""Accepts that periodic tokens are renewed beyond their expiration in Holdfast."""


async def valid_tokens(snapshot: Snapshot, scope: Scope) -> dict[str, TokenEntry]:
    """Return the tokens of a namespace that Holdfast would accept now, by accessor."""
    return {token.accessor: token for token in (await valid_tokens_by_hash(snapshot, scope)).values()}


async def valid_tokens_by_hash(snapshot: Snapshot, scope: Scope) -> dict[str, TokenEntry]:
    """Like `valid_tokens`, by the hash with which children and leases refer to a token."""
    prefix, mounted, tokens = store.tokens_prefix(scope), (await snapshot.mounts(scope)).auth_uuids, {}
    ended = await snapshot.ended_entities()
    async for token_hash in snapshot.walk(prefix, "id"):
        view = snapshot.transaction().view(prefix)
        token = await load_valid_token(view, token_hash, snapshot.runtime.now(), mounted)
        if token is not None and not await ended.covers_token(view, token.entry):
            tokens[token_hash] = token.entry
    return tokens


def was_renewed(run: Run, entry: TokenEntry | LeaseEntry) -> bool:
    """Return whether Holdfast has renewed a token or a lease."""
    return entry.renewed is not None and entry.renewed >= run.imported_at


async def carry_tokens(namespace: Area) -> None:
    """Revoke and renew the imported tokens of a namespace, and report the others."""
    valid, imported = await valid_tokens(namespace.run.snapshot, namespace.scope), set(namespace.imported(ACCESSORS))
    present = imported.intersection(await namespace.list_vault(ACCESSORS)) if imported else set[str]()
    revoked = set[str]()
    await for_each(sorted(present), partial(_carry_token, namespace, valid, revoked))
    if revoked and not namespace.run.report.dry_run:  # Vault also revokes the children that Holdfast had orphaned
        present &= set(await namespace.list_vault(ACCESSORS))
    lost = (valid.keys() - present) | (valid.keys() & revoked)
    for (path, was_imported), count in Counter((valid[name].path, name in imported) for name in lost).items():
        report_lost(namespace, path, count, was_imported=was_imported)
    await report_global_keys(namespace)


def report_lost(namespace: Area, path: str, count: int, *, was_imported: bool) -> None:
    """Report the valid tokens from one path that Vault denies."""
    cause = "they have expired or are revoked in Vault" if was_imported else "Vault cannot import them"
    reason = f"{cause} ({count:,}): their holders must log in again or get new tokens, and lose their cubbyholes"
    namespace.add(Severity.NOT_CARRIED, "tokens", path, reason)


async def report_global_keys(namespace: Area) -> None:
    """Report the access keys that are valid in all regions."""
    snapshot = namespace.run.snapshot
    view = global_store.view_of(snapshot.transaction(), namespace.scope)
    entries = [await store.entry_at(view, token_hash) async for token_hash in scan(view, "id")]
    if count := sum(entry is not None and not entry.ended(snapshot.runtime.now()) for entry in entries):
        reason = f"Vault has no access keys ({count:,} with all_regions): their holders must use its API with a token"
        namespace.add(Severity.NOT_CARRIED, "access keys", store.ACCESS_KEY_PATH, reason)


async def _carry_token(namespace: Area, valid: dict[str, TokenEntry], revoked: set[str], accessor: str) -> None:
    run, ours, data = namespace.run, valid.get(accessor), {"accessor": accessor}
    must_revoke = ours is None or ours.entity_id in run.left_groups
    if ours is not None and not (must_revoke or was_renewed(run, ours) or ours.num_uses):
        return
    with namespace.carrying("token", accessor):
        if (current := await namespace.query_vault("auth/token/lookup-accessor", data)) is None:
            return
        if ours is None or must_revoke or current["num_uses"] > ours.num_uses:  # Vault cannot lower the uses
            revoked.add(accessor)
            namespace.changed("revoke", "token", accessor)
            try:
                await namespace.write("auth/token/revoke-accessor", data)
            except Rejected:
                if await namespace.query_vault("auth/token/lookup-accessor", data):  # else it went with its parent
                    raise
        elif was_renewed(run, ours) and ours.expires and _is_behind(current, ours.renewed):
            await _renew_token(namespace, ours, current)


async def _renew_token(namespace: Area, ours: TokenEntry, current: dict[str, Any]) -> None:
    increment = max(1, ours.remaining_s(namespace.run.snapshot.runtime.now()))
    expiry = f"it expires at {current['expire_time']}"
    period_s = await find_period(namespace, ours)
    if period_s > current["ttl"] and _WHOLE_PERIODS not in namespace.run.report.accepted:
        if ours.expires and parse_time(current["expire_time"]) < ours.expires:
            reason = (
                f"{expiry}, because a renewal starts a whole period, which Holdfast did not grant: have its holder"
                f" renew it by then, run `vault token renew -accessor`, or roll back with -accept={_WHOLE_PERIODS}"
            )
            namespace.add(Severity.NOT_CARRIED, "token", ours.accessor, reason)
        return
    namespace.changed("renew", "token", ours.accessor)
    try:
        await namespace.write("auth/token/renew-accessor", {"accessor": ours.accessor, "increment": increment})
    except Rejected as error:
        namespace.add(
            Severity.NOT_CARRIED, "token", ours.accessor, f"{expiry}, because Vault does not renew it: {error}"
        )


def _is_behind(current: dict[str, str], renewed: datetime | None) -> bool:
    return renewed is not None and parse_time(current.get("last_renewal")) < renewed


async def carry_leases(namespace: Area) -> None:
    """Revoke and renew the imported leases of a namespace, and report the others."""
    jobs = await load_jobs(namespace.run.snapshot)
    await for_each(await list_leases(namespace), partial(_carry_lease, namespace, jobs))


async def load_jobs(snapshot: Snapshot) -> list[Job]:
    """Return the revocations by prefix that Holdfast has not finished."""
    prefix = leases.LEASES_PREFIX
    return [
        msgspec.convert(await snapshot.record(f"{prefix}/job/{name}"), Job)
        async for name in snapshot.walk(prefix, "job")
    ]


async def list_leases(namespace: Area) -> list[str]:
    """Return the IDs of the leases that a namespace has, or had at the import."""
    snapshot = namespace.run.snapshot
    lease_ids = set(namespace.imported(LEASES))
    scopes = (await stored_namespaces(snapshot.transaction())).scopes()
    children = tuple(scope.path for scope in scopes if len(scope.path) > len(namespace.path))
    # Not by mount, because a lease keeps its ID when its mount is moved or disabled.
    async for name in snapshot.walk(leases.LEASES_PREFIX, f"entry/{namespace.path}"[:-1]):
        if not (namespace.path + name).startswith(children):
            lease_ids.add(name)
    return sorted(lease_ids)


async def load_lease(namespace: Area, jobs: list[Job], lease_id: str) -> tuple[LeaseEntry | None, bool]:
    """Return Holdfast's entry of a lease, and whether the lease is valid now."""
    now = namespace.run.snapshot.runtime.now()
    txn = namespace.run.snapshot.transaction()
    ours = await leases.load(txn.view(leases.LEASES_PREFIX), namespace.path + lease_id)
    is_valid = (
        ours is not None
        and _is_held(ours, jobs, now)
        and not (await Holders(txn, now).token_expiration(ours))[0]
        and not await (await namespace.run.snapshot.ended_entities()).covers_lease(txn, ours)
    )
    return ours, is_valid


async def _carry_lease(namespace: Area, jobs: list[Job], lease_id: str) -> None:
    snapshot = namespace.run.snapshot
    data = {"lease_id": lease_id}
    now = snapshot.runtime.now()
    ours, is_valid = await load_lease(namespace, jobs, lease_id)
    with namespace.carrying("lease", lease_id):
        is_imported = namespace.was_imported(LEASES + lease_id)
        current = await namespace.query_vault(LEASES[:-1], data) if is_imported else None
        if current is None:
            if ours is not None:
                mounts = (await snapshot.mounts(namespace.scope)).mounts
                is_in_place = any(lease_id.startswith(at) and item.uuid == ours.mount for at, item in mounts.items())
                # Vault has discarded the leases of a mount that was moved or disabled, even if revoking them failed.
                report_unknown(namespace, lease_id, ours, is_managed=is_imported and is_in_place, is_valid=is_valid)
        elif ours is None:  # Holdfast has removed the credential, so a revocation statement may fail
            namespace.changed("revoke", "lease", lease_id)
            await namespace.write(f"sys/leases/revoke-force/{lease_id}")
        elif not is_valid:
            namespace.changed("revoke", "lease", lease_id)
            await namespace.write("sys/leases/revoke", {**data, "sync": True})
        elif parse_time(current["expire_time"]) <= now:
            report_unknown(namespace, lease_id, ours, is_managed=True, is_valid=True)
        elif was_renewed(namespace.run, ours) and _is_behind(current, ours.renewed):
            namespace.changed("renew", "lease", lease_id)
            await namespace.write("sys/leases/renew", {**data, "increment": max(1, ours.remaining_s(now))})


def _is_held(lease: LeaseEntry, jobs: list[Job], now: datetime) -> bool:
    def covers(job: Job) -> bool:
        if job.tidy or (job.before is not None and lease.generation >= job.before):
            return False
        return job.mount == lease.mount if job.mount else f"{lease.id}/".startswith(f"{job.prefix}/".lstrip("/"))

    return lease.state is LeaseState.HELD and lease.expires > now and not any(map(covers, jobs))


def report_unknown(namespace: Area, lease_id: str, lease: LeaseEntry, *, is_managed: bool, is_valid: bool) -> None:
    """Report a lease that Vault does not have. is_managed: Vault had it, and has revoked its credential."""
    if is_managed and not is_valid:
        return
    username = name_credential(lease)
    credential = f"the credential of {username}" if username else "the credential"
    advice = f"`holdfast migrate revoke-leases` removes {credential}"
    if namespace.was_imported(LEASES + lease_id) or lease.issued < namespace.run.imported_at:
        advice = f"remove {credential} yourself"
    if is_managed:
        reason = f"it or its token has expired in Vault, which revokes {credential}: its holder needs a new one"
    elif is_valid:
        reason = f"Vault cannot renew or revoke it: {advice} once its holder has a new one"
    else:
        reason = f"it has ended, but Holdfast had not revoked it yet: {advice}"
    namespace.add(Severity.NOT_CARRIED, "lease", lease_id, reason)

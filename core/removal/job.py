"""Carries out the stored removals on the leader of each cluster that issues tokens."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from itertools import repeat

import structlog
from msgspec.structs import replace

from holdfast.cluster.changes import IdlePause
from holdfast.cluster.raft.consensus import Conflicted, Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.core.background.mount_index import MountIndex
from holdfast.core.leases import expiration
from holdfast.core.leases import store as lease_store
from holdfast.core.leases.entries import LeaseEntry
from holdfast.core.mounts.scope import Scope
from holdfast.core.notifications.records import Subscription
from holdfast.core.pipeline.role import has_shared_key
from holdfast.core.plugin import Engine, records
from holdfast.core.plugin.names import all_names, paced
from holdfast.core.removal import exclusion, remaining, revoking
from holdfast.core.removal import records as removals
from holdfast.core.removal.holdings import Holdings, HoldingsScan, MountCreation, Person, Token, creation_hooks
from holdfast.core.removal.people import find_entity_ids, load_person
from holdfast.core.removal.records import REMOVALS, Phase, Progress, Remainder, Removal
from holdfast.core.removal.revoking import IDLE_S, TIMEOUT_S, pages
from holdfast.core.scheduling.throttle import throttle
from holdfast.core.tokens import batch_creators
from holdfast.proto.errors import Conflict, Inconsistent
from holdfast.storage.barrier import Barrier
from holdfast.storage.feature_level import FeatureLevel
from holdfast.storage.inconsistency import checked_job
from holdfast.storage.transaction import Transaction

BUSY_S = 0.05

_PROGRESS_S = 1.0
"""The interval at which a scan stores how far it has come."""

_RETRY_S = 10.0
"""How long a removal rests after it has met a damaged record. Each attempt scans all tokens and leases."""

_CONFLICTS_MAX = 8

type _Step = Callable[[Transaction, Progress], Awaitable[Progress]]

log = structlog.stdlib.get_logger(__name__)


class _Outdated(Exception):
    """The removal was repeated or undone by a restore, or the person returned or was shut out, since the scan began."""


class RemovalJob:
    """Runs the removals that this cluster has not completed. A new leader scans again, and finds what is left.

    barrier: returns the open barrier; raises Sealed.
    engines, methods: the secrets engines and auth methods, by type.
    is_secondary: whether the replicated records are left to the primary's job.
    can_write_shared: whether this cluster's confirmation can be committed now.
    """

    def __init__(
        self,
        consensus: Consensus,
        *,
        barrier: Callable[[], Barrier],
        engines: Mapping[str, Engine],
        methods: Mapping[str, Engine],
        runtime: Runtime,
        cluster_id: Callable[[], str],
        is_secondary: Callable[[], bool] = lambda: False,
        can_write_shared: Callable[[], bool] = lambda: True,
        index: MountIndex | None = None,
    ) -> None:
        self._consensus = consensus
        self._barrier = barrier
        self._hooks = creation_hooks(engines, methods)
        self._runtime = runtime
        self._cluster_id = cluster_id
        self._is_secondary = is_secondary
        self._can_write_shared = can_write_shared
        self._pending: list[str] = []
        self._retry_at_s: dict[str, float] = {}
        self._converts = False
        """Whether this leader converts the removals from below feature level 9."""
        self._watched = b""
        """The storage key of the removals, while `_pending` has all that are not completed."""
        self._index = index or MountIndex(consensus, barrier, runtime.on_inconsistent)
        self._index.on_clear(self._clear)
        consensus.subscribe(self._applied)

    async def turn(self) -> float:
        """Advance each pending removal as far as possible without waiting. Return the pause before the next turn."""
        if not self._consensus.leader_term():
            return IdlePause(IDLE_S)
        await self._index.tables()  # calls `_clear` in a new term, and after a restore
        converts = not self._is_secondary() and await self._transaction().feature_level() >= FeatureLevel.V0_10
        if not self._watched or converts != self._converts:
            self._converts = converts
            await self._list_removals()
        async for key in paced(list(self._pending)):
            if self._runtime.monotonic() < self._retry_at_s.get(key, 0.0):
                continue
            try:
                if await self._advance(key) and key in self._pending:
                    self._pending.remove(key)
            except _Outdated, Conflict:  # the others must not wait for it
                continue
            except Inconsistent:
                self._retry_at_s[key] = self._runtime.monotonic() + _RETRY_S
        if not self._watched:
            return BUSY_S
        return IDLE_S if self._pending else IdlePause(IDLE_S)

    def _clear(self) -> None:
        self._watched = b""
        self._pending = []

    def _applied(self, _revision: int, changed: Sequence[bytes]) -> None:
        # This runs for every commit, so it makes no Python call for each key.
        if self._watched and any(map(bytes.startswith, changed, repeat(self._watched))):
            self._watched = b""

    async def _list_removals(self) -> None:
        txn = self._transaction()
        self._watched = txn.physical(REMOVALS)  # watch before reading
        self._retry_at_s = {}
        try:
            self._pending = await all_names(txn, REMOVALS)
        except BaseException:
            self._clear()
            raise

    async def _advance(self, key: str) -> bool:
        """Return whether nothing is left to do for a removal."""
        txn = self._transaction()
        if (removal := await self._checked(txn, removals.load_removal(txn, key))) is None:
            return True
        if self._converts and self._can_write_shared() and await self._complete_exclusion(removal):
            return False  # the next turn reads it again
        progress = await self._checked(txn, removals.load_progress(txn, removal))
        while progress.phase in (Phase.SCANNING, Phase.REVOKING):
            progress = await self._scan_and_revoke(removal)
        if progress.phase is Phase.WAITING_FOR_LEASES:
            progress = await self._check_leases(removal)
        if progress.phase is not Phase.FINISHED:
            return False
        is_confirmed = not progress.is_complete or await self._confirm(removal)
        return is_confirmed and (removal.is_recorded or not self._converts)

    async def _complete_exclusion(self, removal: Removal) -> bool:
        """Store what a removal lacks if it is from below feature level 9, or a failover. Return whether it did."""

        async def evaluate(txn: Transaction) -> None:
            scope = await revoking.find_scope(txn, removal.namespace_id)
            if await removals.load_removal(txn, removal.key) != removal:
                raise _Outdated
            if scope is None:
                if not removal.is_recorded:
                    removals.save_removal(txn, replace(removal, is_recorded=True))
            elif not removal.is_recorded:
                await exclusion.convert(txn, scope, removal, self._runtime.now())
            elif removal.revokes_batch_tokens and not await batch_creators.is_revoked(
                txn, [removal.entity_id], removal.time
            ):
                entity_ids = (removal.entity_id, *removal.merged_ids)
                batch_creators.revoke(txn, entity_ids)
                if await _has_returned(txn, scope, removal):
                    await batch_creators.allow_new(txn, entity_ids, removal.time)

        txn = self._transaction()
        await self._checked(txn, evaluate(txn))
        if txn.writes:
            await self._commit(txn)
        return bool(txn.writes)

    # --- revoking

    async def _scan_and_revoke(self, removal: Removal) -> Progress:
        txn = self._transaction()
        person = await self._checked(txn, _load_person(txn, removal))
        if person is None:  # the namespace was deleted, which revokes everything in it
            return await self._update(removal, None, partial(_change, phase=Phase.WAITING_FOR_LEASES))
        update = partial(self._update, removal, person)
        scan = HoldingsScan(txn, person, self._hooks, self._runtime.now())
        await self._run_scan(txn, scan, update)
        scanner = scan.scanner
        await update(partial(_change, phase=Phase.REVOKING, scanned=scanner.scanned, unreadable=scanner.unreadable))
        found = scan.found
        if not removal.revokes_created:
            await update(partial(_note_created, removal, remaining.list_created(found)))
            found = Holdings(tokens=found.tokens, leases=found.leases, subscriptions=found.subscriptions)
        # Leases come first, because only its token links an older lease to the person.
        for leases in pages([*found.leases, *found.created_leases]):
            await update(partial(self._revoke_leases, removal, leases))
        for tokens in pages(self._select_tokens(found.tokens)):
            await update(partial(_revoke_own_tokens, tokens))
        created_tokens = self._select_tokens(found.created_tokens)
        for tokens in pages(created_tokens):
            await update(partial(_revoke_created_tokens, tokens))
        for creations in pages(found.created_in_mounts):
            await update(partial(self._revoke_creations, creations))
        for subscriptions in pages(found.subscriptions):
            await update(partial(_delete_subscriptions, subscriptions))
        # Unlike the person's own tokens, an orphan could create another one behind the scan.
        return await update(partial(_change, phase=Phase.SCANNING if created_tokens else Phase.WAITING_FOR_LEASES))

    async def _run_scan(
        self, txn: Transaction, scan: HoldingsScan, update: Callable[[_Step], Awaitable[Progress]]
    ) -> None:
        running = asyncio.ensure_future(self._checked(txn, scan.run(with_creations=True)))
        try:
            while not (await asyncio.wait([running], timeout=_PROGRESS_S))[0]:
                await update(partial(_change, phase=Phase.SCANNING, scanned=scan.scanner.scanned))
            await running
        finally:
            running.cancel()

    def _select_tokens(self, tokens: Sequence[Token]) -> list[Token]:
        return revoking.select_revocable(tokens, is_secondary=self._is_secondary())

    async def _revoke_leases(
        self, removal: Removal, leases: Sequence[LeaseEntry], txn: Transaction, progress: Progress
    ) -> Progress:
        """Put leases into the revocation queue, which retries them, and note them as awaited."""
        await expiration.mark(txn, [lease.id for lease in leases], self._runtime.now(), again=True)
        awaited = txn.view(removals.leases_path(removal))
        added = [lease for lease in leases if await awaited.get(lease.ref) is None]
        for lease in added:
            awaited.put(lease.ref, lease.id.encode())
        return replace(progress, leases=progress.leases + len(added))

    async def _revoke_creations(
        self, creations: Sequence[MountCreation], txn: Transaction, progress: Progress
    ) -> Progress:
        count = 0
        for position, one in enumerate(creations, 1):
            await throttle(position)
            before = txn.savepoint()
            await one.hooks.revoke(txn.view(one.prefix), one.creation)
            written = txn.savepoint().written
            if self._is_secondary() and has_shared_key(written):
                txn.roll_back(before)
            else:
                count += written != before.written
        return replace(progress, creations=progress.creations + count)

    # --- finishing

    async def _check_leases(self, removal: Removal) -> Progress:
        """Stop awaiting the leases that are revoked, and finish if no other is left."""
        txn = self._transaction()
        refs = await all_names(txn, removals.leases_path(removal))
        revoked = await self._checked(txn, _select_revoked(txn, removal, refs))
        for page in pages(revoked):
            await self._update(removal, None, partial(_stop_awaiting, removal, page))
        if len(revoked) < len(refs):
            return await removals.load_progress(txn, removal)
        progress = await self._update(removal, None, partial(_change, phase=Phase.FINISHED))
        log.info("person_removed", tokens=progress.tokens, leases=progress.leases, unreadable=progress.unreadable)
        return progress

    async def _confirm(self, removal: Removal) -> bool:
        txn = self._transaction()
        if await removals.is_confirmed(txn, removal, self._cluster_id()):
            return True
        removals.confirm(txn, removal, self._cluster_id())
        created = await self._checked(txn, removals.load_created(txn, removal))
        removals.save_created(txn, removal, created, self._cluster_id())
        return self._can_write_shared() and await self._commit(txn)

    # --- writing

    async def _update(self, removal: Removal, person: Person | None, step: _Step) -> Progress:
        """Commit a step together with the progress that it returns. person: what the step's scan assumed."""

        async def evaluate(txn: Transaction) -> Progress:
            if await removals.load_removal(txn, removal.key) != removal:
                raise _Outdated
            if person is not None and await _has_returned(txn, person.scope, removal) != (person.until is not None):
                raise _Outdated
            progress = await step(txn, await removals.load_progress(txn, removal))
            removals.save_progress(txn, removal, progress)
            return progress

        for _ in range(_CONFLICTS_MAX):
            txn = self._transaction()
            progress = await self._checked(txn, evaluate(txn))
            if await self._commit(txn):
                return progress
        raise _Outdated

    async def _commit(self, txn: Transaction) -> bool:
        return not isinstance(await self._consensus.propose(txn.batch(), timeout_s=TIMEOUT_S), Conflicted)

    def _checked[T](self, txn: Transaction, work: Awaitable[T]) -> Awaitable[T]:
        return checked_job(txn, work, self._runtime.on_inconsistent)

    def _transaction(self) -> Transaction:
        return Transaction(self._consensus, self._barrier())


async def _load_person(txn: Transaction, removal: Removal) -> Person | None:
    if (scope := await revoking.find_scope(txn, removal.namespace_id)) is None:
        return None
    entity_ids = await find_entity_ids(txn, scope, removal.entity_id) | {*removal.merged_ids}
    until = removal.time if await _has_returned(txn, scope, removal) else None
    return Person(scope=scope, entity_ids=entity_ids, until=until, kept=frozenset(removal.kept))


async def _has_returned(txn: Transaction, scope: Scope, removal: Removal) -> bool:
    person = await load_person(txn, scope, removal.entity_id)
    return person is not None and not (person.is_deleted or person.entity.disabled or person.entity.removed)


async def _note_created(
    removal: Removal, created: Sequence[Remainder], txn: Transaction, progress: Progress
) -> Progress:
    removals.save_created(txn, removal, created)
    return progress


async def _change(_txn: Transaction, progress: Progress, **changes: object) -> Progress:
    return replace(progress, **changes)


async def _revoke_own_tokens(tokens: Sequence[Token], txn: Transaction, progress: Progress) -> Progress:
    await revoking.revoke_tokens(txn, tokens)
    return replace(progress, tokens=progress.tokens + sum(token.is_valid for token in tokens))


async def _revoke_created_tokens(tokens: Sequence[Token], txn: Transaction, progress: Progress) -> Progress:
    await revoking.revoke_tokens(txn, tokens)
    return replace(progress, creations=progress.creations + sum(token.is_valid for token in tokens))


async def _delete_subscriptions(
    subscriptions: Sequence[Subscription], txn: Transaction, progress: Progress
) -> Progress:
    """Delete subscriptions, unless someone else has taken them over since the scan."""
    deleted = []
    for found in subscriptions:
        current = await records.find(txn, found.storage_path, Subscription)
        if current is not None and current.owner.entity_id == found.owner.entity_id:
            txn.delete(found.storage_path)
            deleted.append(found.api_path)
    return replace(progress, subscriptions=(*progress.subscriptions, *deleted))


async def _select_revoked(txn: Transaction, removal: Removal, refs: Sequence[str]) -> list[str]:
    awaited = txn.view(removals.leases_path(removal))
    revoked = []
    for position, ref in enumerate(refs, 1):
        await throttle(position)
        lease_id = await lease_store.read_index(awaited, ref)
        lease = None if lease_id is None else await lease_store.load(txn.view(lease_store.LEASES_PREFIX), lease_id)
        if lease is None or not lease.is_outstanding():
            revoked.append(ref)
    return revoked


async def _stop_awaiting(removal: Removal, refs: Sequence[str], txn: Transaction, progress: Progress) -> Progress:
    for ref in refs:
        txn.delete(f"{removals.leases_path(removal)}/{ref}")
    return progress

"""Counts tokens, leases, entities, what engines report and what needs attention, on the leader, for the usage gauges.

A scrape only reads the latest result. The survey counts storage keys without decrypting them where it can, and pauses
after about a millisecond of work. Counters that every write maintains were rejected: they would make unrelated writes
conflict. Counts are updated from the changed keys. The records that may need
attention are kept for as long as their folder is unchanged.
"""

import asyncio
import math
from collections import Counter
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from dataclasses import dataclass, field

import structlog

from holdfast.cluster.changes import IdlePause
from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.core.attention.fallbacks import (
    ReadFallbacks,
    fallback_scans,
    read_own_fallbacks,
)
from holdfast.core.attention.scan import MountChecks, Scan
from holdfast.core.background.folder_cache import FolderCache
from holdfast.core.background.mount_index import MountIndex
from holdfast.core.background.record_counts import RecordCounts
from holdfast.core.background.token_groups import TokenCensus, TokenGroups
from holdfast.core.identity import identity_prefix
from holdfast.core.leases.store import LEASES_PREFIX
from holdfast.core.mounts.table import Kind
from holdfast.core.plugin import Engine, attention
from holdfast.core.plugin.attention import AttentionContext, Reason
from holdfast.core.plugin.helpers.times import LONGEST_TTL_S
from holdfast.core.plugin.internal.hooks import hooks_by_type
from holdfast.core.plugin.usage import Measure, UsageContext
from holdfast.core.scheduling.throttle import REST_S
from holdfast.core.tokens import tokens_prefix
from holdfast.proto.errors import Unavailable
from holdfast.storage.barrier import Barrier
from holdfast.storage.batch import Record
from holdfast.storage.transaction import Transaction

IDLE_S = 2.0
"""The pause between checks for a due survey, in seconds."""

KEYS_PER_PAUSE = 500
"""How many storage keys are listed between two pauses."""

_LOOKUP_COST = 25
"""The cost of one seek or record, in listed keys."""

log = structlog.stdlib.get_logger(__name__)


@dataclass
class Usage:
    """The result of one survey of all namespaces.

    mounts, local_mounts: the number of all secrets engines and auth methods, and of the local ones, by kind.
    token_groups: counted last, so for a while those of the previous survey.
    reported: the engines' reports, by measure and engine type.
    attention_items: the number of items that `sys/attention` would list, by kind and reason.
    incomplete_mounts: the number of mounts whose report failed.
    finished_at, duration_s: when the survey finished (Unix time), and how long it took.
    """

    tokens: int = 0
    leases: int = 0
    entities: int = 0
    namespaces: int = 0
    mounts: Counter[Kind] = field(default_factory=Counter)
    local_mounts: Counter[Kind] = field(default_factory=Counter)
    token_groups: TokenGroups = field(default_factory=TokenGroups)
    reported: Counter[tuple[Measure, str]] = field(default_factory=Counter)
    attention_items: Counter[tuple[attention.Kind, Reason]] = field(default_factory=Counter)
    incomplete_mounts: int = 0
    finished_at: float = 0.0
    duration_s: float = 0.0


class UsageSurvey:
    """Surveys the cluster when this node becomes the leader, and then at an interval.

    engines, methods: the secrets engines and auth methods, by type.
    default_ttl_s, longest_ttl_s: the system's TTLs.
    barrier: returns the open barrier; raises Sealed.
    interval_s: the pause between surveys; 0 disables them.
    """

    def __init__(
        self,
        consensus: Consensus,
        *,
        engines: Mapping[str, Engine],
        barrier: Callable[[], Barrier],
        index: MountIndex,
        runtime: Runtime,
        interval_s: float,
        methods: Mapping[str, Engine] | None = None,
        default_ttl_s: int = 0,
        longest_ttl_s: int = LONGEST_TTL_S,
        read_fallbacks: ReadFallbacks = read_own_fallbacks,
    ) -> None:
        self._read_fallbacks = read_fallbacks
        self._checks = MountChecks(engines, methods or {}, runtime.explain_purge_hold)
        self._default_ttl_s = default_ttl_s or longest_ttl_s
        self._longest_ttl_s = longest_ttl_s
        self._consensus = consensus
        self._reports = {name: hooks.usage for name, hooks in hooks_by_type(engines).items() if hooks.usage}
        self._barrier = barrier
        self._index = index
        self._cache = FolderCache(consensus, index)
        self._counts = RecordCounts(consensus, index)
        self._census = TokenCensus(consensus, index, barrier)
        self._runtime = runtime
        self._interval_s = interval_s
        self._latest: Usage | None = None
        self._term = 0
        self._due_s = 0.0
        index.on_clear(self._clear)

    @property
    def latest(self) -> Usage | None:
        """The latest result. Only the current leader has one, so that a sum over all nodes is the cluster's total."""
        return self._latest if self._term == self._consensus.leader_term() else None

    async def turn(self) -> float:
        """Run a survey if one is due, and return the pause before the next check. Raises Sealed."""
        term, started_s = self._consensus.leader_term(), self._runtime.monotonic()
        if self._interval_s and term and (self.latest is None or started_s >= self._due_s):
            usage = await self._survey()
            self._barrier()  # a node that was sealed meanwhile reports nothing
            usage.finished_at, usage.duration_s = self._runtime.wall_clock(), self._runtime.monotonic() - started_s
            if (previous := self.latest) is not None:
                usage.token_groups = previous.token_groups
            self._latest, self._term, self._due_s = usage, term, self._runtime.monotonic() + self._interval_s
            # A new leader reads every token for this, so the other gauges do not wait for it.
            tables = await self._index.tables()
            usage.token_groups = await self._census.count(_PacedReader(self._consensus), tables.mounts)
        return IdlePause(IDLE_S, self._due_s - self._runtime.monotonic() if self._interval_s and term else math.inf)

    def _clear(self) -> None:
        self._latest = None

    async def _survey(self) -> Usage:
        tables, reader = await self._index.tables(), _PacedReader(self._consensus)
        usage = Usage(namespaces=len(tables.scopes), leases=await self._count(reader, f"{LEASES_PREFIX}/mount"))
        system = AttentionContext(self._runtime.now(), self._default_ttl_s, self._longest_ttl_s)
        scans = self._checks.cluster_scans(Transaction(reader, self._barrier()), system.now)
        await self._count_items(reader, "leases", scans, usage)
        fallbacks = await self._read_fallbacks("")
        scans = await fallback_scans(Transaction(reader, self._barrier()), system.now, fallbacks)
        await self._count_items(reader, "fallbacks", scans, usage)
        for scope, table in tables.mounts.items():
            usage.tokens += await self._count(reader, f"{tokens_prefix(scope)}/id")
            usage.entities += await self._count(reader, f"{identity_prefix(scope)}/entity")
            for path, mount in table.mounts.items():
                usage.mounts[mount.kind] += 1
                usage.local_mounts[mount.kind] += mount.local
                if mount.kind is Kind.SECRET and mount.type in self._reports:
                    await self._survey_mount(reader, mount.type, mount.records(scope), usage)
                await self._count_items(reader, mount.type, self._checks.scans(system, scope, path, mount), usage)
        self._cache.drop_unused()
        self._counts.drop_unused()
        return usage

    async def _start(self, reader: _PacedReader, scan: Scan) -> AsyncIterator[tuple[str, list[attention.Item]]]:
        txn = Transaction(reader, self._barrier())
        if scan.check.is_candidate is None:
            return scan.run(txn)
        folder = txn.physical(f"{scan.storage_prefix}/{scan.check.path.removesuffix('/')}")
        return scan.run_on(txn, await self._cache.get(folder, scan.number, lambda: scan.find_candidates(txn)))

    async def _count_items(self, reader: _PacedReader, engine_type: str, scans: Sequence[Scan], usage: Usage) -> None:
        problem = ""
        for scan in scans:
            async for _, items in await self._start(reader, scan):
                for item in items:
                    usage.attention_items[item.subject.kind, item.reason] += 1
                    if item.reason is Reason.UNCHECKED:
                        problem = item.last_error
                    elif measure := _measure_of(item):
                        usage.reported[measure, engine_type] += 1
        if problem:
            _note_incomplete(usage, engine_type, problem)

    async def _survey_mount(self, reader: _PacedReader, engine_type: str, prefix: str, usage: Usage) -> None:
        context = UsageContext(self._runtime.now(), lambda folder: self._count(reader, f"{prefix}/{folder}"))
        view = Transaction(reader, self._barrier()).view(prefix)
        try:
            async for measure, amount in self._reports[engine_type](context, view):
                usage.reported[Measure(measure), engine_type] += int(amount)
        except Unavailable:
            raise
        except Exception as error:  # noqa: BLE001  (a plug-in may raise anything, and its message may contain secrets)
            # This includes BadRecord, which is not reported: a long survey has probably read across other writes.
            _note_incomplete(usage, engine_type, type(error).__name__)

    async def _count(self, reader: _PacedReader, folder: str) -> int:
        return await self._counts.count(reader, self._barrier().physical(folder))


def _measure_of(item: attention.Item) -> Measure | None:
    """Return the total that also counts an item."""
    if item.reason is Reason.NOT_ROTATED:
        return Measure.FAILING_ROTATIONS
    if item.subject.kind in (attention.Kind.ISSUER, attention.Kind.CERTIFICATE):
        return Measure.EXPIRED_CERTIFICATES if item.reason is Reason.EXPIRED else Measure.EXPIRING_CERTIFICATES
    return None


def _note_incomplete(usage: Usage, engine_type: str, error: str) -> None:
    usage.incomplete_mounts += 1
    if usage.incomplete_mounts == 1:
        log.warning("usage_report_failed", engine=engine_type, error=error)


class _PacedReader:
    """Reads the local state, and pauses after every KEYS_PER_PAUSE keys or the equivalent in lookups."""

    def __init__(self, consensus: Consensus) -> None:
        self._consensus = consensus
        self._spent = 0

    async def get(self, key: bytes) -> Record | None:
        await self._spend(_LOOKUP_COST)
        return await self._consensus.get(key)

    async def values(self, keys: Sequence[bytes]) -> list[bytes | None]:
        await self._spend(_LOOKUP_COST * len(keys))
        return await self._consensus.values(keys)

    async def children(self, prefix: bytes, after: bytes, limit: int) -> list[tuple[bytes, bool, bool]]:
        page = await self._consensus.children(prefix, after, limit)
        await self._spend(_LOOKUP_COST + sum(_LOOKUP_COST if is_folder else 1 for _, _, is_folder in page))
        return page

    async def _spend(self, cost: int) -> None:
        self._spent += cost
        if self._spent >= KEYS_PER_PAUSE:
            self._spent = 0
            await asyncio.sleep(REST_S)

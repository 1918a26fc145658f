"""Checks whether a secondary could serve if it were promoted. The check stores nothing."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

import structlog

from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.replication.replication import Replication
from holdfast.cluster.runtime import Runtime
from holdfast.core.scheduling.throttle import REST_S
from holdfast.proto.errors import Corruption, Sealed, Uninitialized
from holdfast.server.replication.filter_rules import load_layout
from holdfast.storage.barrier import Barrier
from holdfast.storage.keys import CLEAR_NAMES_END
from holdfast.storage.transaction import Transaction

EVERY_S = 600.0
"""How often an unsealed secondary checks whether it could serve after a promotion, in seconds."""

AUDIT_EVERY_S = 60.0
"""How often a DR secondary, which otherwise records almost nothing, writes a test entry to its audit devices."""

CANNOT_AUDIT = (
    "no audit device works here, so the promoted cluster rejects every request until you repair one or run `holdfast"
    " audit replace`. The promotion itself needs no audit device"
)

POLL_S = 1.0

PAGE_RECORDS, PAGE_BYTES = 200, 512 * 1024
"""How much is decrypted before the event loop gets a turn."""

_REVISION_BYTES = 8

CheckRequirements = Callable[[], Awaitable[tuple[list[str], list[str]]]]

_log = structlog.stdlib.get_logger(__name__)


@dataclass(frozen=True)
class CheckResult:
    """The result of a readiness check. problems: empty if the check passed. checked_at: Unix time."""

    records: int
    undecryptable: int
    problems: tuple[str, ...]
    checked_at: float


class Readiness:
    """Checks on its leader that a secondary could serve if promoted.

    barrier: returns the barrier; raises Sealed.
    can_audit: tests this node's audit devices.
    check_requirements: returns the problems and the warnings about the members' drivers, plugins and HSMs.
    """

    def __init__(
        self,
        replication: Replication,
        raft: RaftNode,
        barrier: Callable[[], Barrier],
        runtime: Runtime,
        can_audit: Callable[[], Awaitable[bool]],
        check_requirements: CheckRequirements,
    ) -> None:
        self.check_requirements = check_requirements
        self._replication = replication
        self._raft = raft
        self._barrier = barrier
        self._runtime = runtime
        self._latest: tuple[object, CheckResult] | None = None
        self._due_s = self._audit_due_s = 0.0
        self._can_audit = can_audit
        self.audit_works = True
        """The result of the latest test of the audit devices."""

    @property
    def result(self) -> CheckResult | None:
        """The result of the latest check that this secondary could serve if promoted.

        None if the leader has changed, or the data was copied from the primary or restored, since that check.
        """
        return self._latest[1] if self._latest is not None and self._latest[0] == self._subject() else None

    @property
    def copied(self) -> bool:
        """Whether this secondary has a complete copy of its present primary's data."""
        following, bookmark = self._replication.state_tracker.following, self._replication.receiver.current
        if following is None or bookmark is None:
            return False
        return bookmark.whole and bookmark.epoch == following.epoch.id

    def problems(self) -> tuple[str, ...]:
        """Return the reasons why this secondary is not known to be promotable; none if it is."""
        following = self._replication.state_tracker.following
        if following is not None and following.superseded is not None:
            return ("another cluster has just been promoted",)
        if not self.copied:
            return ("a copy has not ended",)
        try:
            self._barrier()
        except Sealed, Uninitialized:
            return ("the cluster is sealed",)
        result = self.result
        if result is None:
            return ("the data has not been checked yet",)
        return result.problems if self.audit_works else (*result.problems, CANNOT_AUDIT)

    async def step(self) -> float:
        """Check whether this secondary could serve after a promotion, if that is due. A step of a LeaderLoop."""
        if self._raft.leader_term() and self.copied:
            now_s = self._runtime.monotonic()
            if self.result is None or now_s >= self._due_s:
                await self.check()
            elif now_s >= self._audit_due_s and (self._replication.state_tracker.closed or not self.audit_works):
                await self.test_audit()
        return POLL_S

    async def test_audit(self) -> None:
        """Update `audit_works`. Raises Sealed."""
        self.audit_works = await self._can_audit()
        self._audit_due_s = self._runtime.monotonic() + AUDIT_EVERY_S

    async def check(self) -> CheckResult:
        """Decrypt every record, load the namespace table and all mount tables, and test the audit devices. Raises
        Sealed.
        """
        subject = self._subject()
        if self.copied:
            await self.test_audit()
        records, undecryptable = await self._decrypt_all()
        problems = [f"{undecryptable} of {records} records cannot be decrypted"] if undecryptable else []
        try:
            if "" not in (await load_layout(Transaction(self._raft, self._barrier()), yielding=True)).loaded:
                problems.append("the mount table is missing")
        except Corruption:
            problems.append("a mount table or the namespace table cannot be loaded")
        result = CheckResult(records, undecryptable, tuple(problems), self._runtime.wall_clock())
        if self.copied and subject == self._subject():
            self._latest, self._due_s = (subject, result), self._runtime.monotonic() + EVERY_S
            if problems:
                _log.error("replication_not_promotable", message="; ".join(problems))
        return result

    def _subject(self) -> object:
        """Return a value that changes whenever the last readiness check of this secondary stops applying."""
        bookmark = self._replication.receiver.current
        copy = None if bookmark is None else (bookmark.epoch, bookmark.whole_at, bookmark.restored_at)
        return self._raft.leader_term(), copy

    async def _decrypt_all(self) -> tuple[int, int]:
        """Return how many records there are, and how many of them no key decrypts."""
        records = undecryptable = 0
        cursor = CLEAR_NAMES_END
        while page := self._page_after(cursor):
            failed = [key for key, stored in page if not self._decrypts(key, stored)]
            if failed:  # the keyring may have been replaced a moment ago
                await self._barrier().refresh()
                undecryptable += sum(not self._decrypts(key, self._raft.state.stored(key)) for key in failed)
            records, cursor = records + len(page), page[-1][0]
            await asyncio.sleep(REST_S)
        return records, undecryptable

    def _page_after(self, cursor: bytes) -> list[tuple[bytes, bytes]]:
        page, size = [], 0
        for key, stored in self._raft.state.stored_after(cursor):
            page.append((key, stored))
            size += len(stored)
            if len(page) >= PAGE_RECORDS or size >= PAGE_BYTES:
                break
        return page

    def _decrypts(self, key: bytes, stored: bytes | None) -> bool:
        try:
            if stored is not None:
                self._barrier().decrypt(key, stored[_REVISION_BYTES:])
        except Corruption:
            return False
        return True

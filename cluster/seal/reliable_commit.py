"""Commits a batch and determines with certainty whether it took effect.

A caller that returns keys which exist nowhere else needs a definite outcome. `commit` retries until its deadline:
- The batch carries a request record, so proposing it again returns the first attempt's outcome.
- The caller supplies a check that finds proof in the state once the batch has taken effect.
- After leadership is lost, a read barrier in a later term settles the outcome. A leader confirms a barrier only after
  committing an entry of its own term, and by then an older entry is either in the state or never will be (Raft thesis,
  sections 3.6.2 and 6.4).
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress

from holdfast.cluster.raft.consensus import Conflicted, Consensus, ConsensusStatus, Role
from holdfast.proto.errors import HoldfastError, NoLeader, NotLeader, OutcomeUnknown, Overloaded, Unavailable
from holdfast.storage.batch import Batch

ATTEMPT_TIMEOUT_S = 10.0
"""How long one proposal or read barrier may take."""

RECHECK_S = 0.25
"""The maximum wait between attempts while the outcome is unknown."""

UNKNOWN = "it is not known whether the change took effect"


async def commit(
    consensus: Consensus, batch: Batch, *, in_effect: Callable[[], Awaitable[bool]], news_of: bytes, wait_s: float
) -> bool:
    """Commit a batch with a request id, retrying until its outcome is certain. Return False if a precondition failed.

    in_effect: returns whether the local state proves that the batch took effect. It may raise if the state proves that
        it never will.
    news_of: a storage key that the batch writes. While the outcome is unknown, a change of this key triggers a new
        check.
    wait_s: the maximum time to wait for a definite outcome.

    Raises NotLeader, NoLeader, Overloaded or InvalidArgument if nothing was changed, and OutcomeUnknown otherwise.
    """
    assert batch.request is not None, "a batch that may be proposed twice says so"
    loop = asyncio.get_running_loop()
    deadline = loop.time() + wait_s
    news = _OutcomeWatcher(consensus, news_of)
    appended = False  # whether the batch may be in some log
    try:
        while (remaining_s := deadline - loop.time()) > 0:
            news.clear()
            news.note(consensus.status())  # a batch is appended in the term in which it is proposed, or not at all
            try:
                outcome = await consensus.propose(batch, timeout_s=min(ATTEMPT_TIMEOUT_S, remaining_s))
                # A Duplicate refers to this batch, because its request key is random.
                return not isinstance(outcome, Conflicted) or await in_effect()
            except OutcomeUnknown:
                appended = True
                news.note(consensus.status())
            except NotLeader, Overloaded:
                if not appended:
                    raise
            if await in_effect():
                return True
            if await _superseded(consensus, news.last_term_led, min(ATTEMPT_TIMEOUT_S, remaining_s)):
                if await in_effect():
                    return True
                appended = False  # the batch can never take effect
                raise not_leading(consensus.status())
            with suppress(TimeoutError):
                async with asyncio.timeout(min(RECHECK_S, remaining_s)):
                    await news.arrived()
    except Unavailable:  # this node is stopping and cannot learn the outcome
        if not appended:
            raise
    finally:
        news.close()
    raise OutcomeUnknown(f"{UNKNOWN}: check the status once a leader is elected")


def not_leading(status: ConsensusStatus) -> HoldfastError:
    """Return the error for a leader-only operation on another node. Nothing was changed."""
    if status.leader_id and status.leader_id != status.node_id:
        return NotLeader("this node is not the leader", details={"leader_id": status.leader_id})
    return NoLeader("no leader is known: check that a majority of the nodes are running and can reach each other")


class _OutcomeWatcher:
    """Watches for events that can settle an unknown outcome, and tracks the last term in which this node led."""

    def __init__(self, consensus: Consensus, key: bytes) -> None:
        self.last_term_led = consensus.status().term
        self._key = key
        self._event = asyncio.Event()
        self._unsubscribe = (consensus.on_role_change(self._role_changed), consensus.subscribe(self._applied))

    def note(self, status: ConsensusStatus) -> None:
        if status.role is Role.LEADER:
            self.last_term_led = max(self.last_term_led, status.term)

    def clear(self) -> None:
        self._event.clear()

    async def arrived(self) -> None:
        await self._event.wait()

    def close(self) -> None:
        for unsubscribe in self._unsubscribe:
            unsubscribe()

    def _role_changed(self, status: ConsensusStatus) -> None:
        self.note(status)
        self._event.set()

    def _applied(self, _index: int, keys: Sequence[bytes]) -> None:
        if self._key in keys:
            self._event.set()


async def _superseded(consensus: Consensus, last_term_led: int, timeout_s: float) -> bool:
    """Return whether every entry that this node appended as the leader is now either applied locally or lost.

    That holds once the local state has all committed entries of the terms up to `last_term_led`.
    """
    if consensus.status().term <= last_term_led:
        return False
    try:
        await consensus.read_barrier(timeout_s=timeout_s)
    except NoLeader, Overloaded:
        return False
    return True

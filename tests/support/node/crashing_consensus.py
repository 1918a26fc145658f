"""A LocalConsensus that can simulate a crash just before or after a proposal takes effect."""

from support.node.local_consensus import LocalConsensus

from holdfast.cluster.raft.consensus import Outcome
from holdfast.storage.batch import Batch


class Crash(BaseException):
    """A simulated crash. It is not an Exception, so that the code under test cannot catch it."""


class CrashingConsensus(LocalConsensus):
    """Crashes at a chosen proposal.

    crash_in: the number of proposals before the crash; 0 for the next one, None for never.
    crash_after: whether that proposal still takes effect.
    """

    crash_in: int | None = None
    crash_after = False

    async def propose(
        self, batch: Batch, *, timeout_s: float, stable_at: int | None = None, may_wait: bool = False
    ) -> Outcome:
        if self.crash_in is None:
            return await super().propose(batch, timeout_s=timeout_s, stable_at=stable_at, may_wait=may_wait)
        self.crash_in -= 1
        if self.crash_in >= 0:
            return await super().propose(batch, timeout_s=timeout_s, stable_at=stable_at, may_wait=may_wait)
        if self.crash_after:
            self.apply(batch)
        self.stopped = True
        raise Crash

    def restarted(self) -> CrashingConsensus:
        fresh = super().restarted()
        fresh.__class__ = CrashingConsensus
        assert isinstance(fresh, CrashingConsensus)
        return fresh

"""What a node learns about its cluster after a long pause, when no message that it has received may be recent.

DESIGN.md, "Waking from a pause", has the safety argument.
"""

import math
from contextlib import suppress

from holdfast.cluster.raft.majority_contact import MajorityContact
from holdfast.cluster.raft.reads import Barrier, Barriers
from holdfast.proto.errors import Cancelled, HoldfastError, Overloaded


class Waking:
    """Obtains two proofs that are newer than the latest call of `begin`."""

    def __init__(self, majority: MajorityContact, barriers: Barriers, *, meeting_s: float) -> None:
        self._meeting_s = meeting_s
        self._majority = majority
        self._barriers = barriers
        self._began_s = self._answered_s = -math.inf
        self._barrier: Barrier | None = None
        self.is_active = False
        """Whether `step` has work to do."""
        self.is_current = True
        """Whether this node has applied a commit index that a leader confirmed since then."""
        self._doubted_s = -math.inf
        self._doubted_index = math.inf
        self.is_in_doubt = False
        """Whether a member that has not answered may have been recovered, and no client has written here since."""

    def begin(self, now_s: float) -> None:
        """Discard the earlier proofs, and ask for new ones."""
        self.cancel()
        self._began_s = now_s
        self._answered_s = math.inf
        self._majority.expedite()
        self.is_active = True
        self.is_current = False
        self.doubt(now_s, math.inf)  # until the barrier has passed

    def doubt(self, now_s: float, index: float) -> None:
        """Be in doubt until every member has answered from now on, or a client's write follows the entry `index`."""
        self._doubted_s, self._doubted_index = now_s, index
        self.is_in_doubt = True

    def cancel(self) -> None:
        """Stop asking. A missing proof stays missing."""
        self.is_active = False
        if self._barrier is not None:
            self._barrier.resolve(Cancelled("the node no longer waits for a leader"))

    def is_answered(self, now_s: float) -> bool:
        """Return whether a majority of the current voters has answered a challenge that was sent since then."""
        return self._majority.age_s(now_s) <= now_s - self._began_s

    def has_met_members(self, now_s: float) -> bool:
        """Return whether every member has answered since then, or has had the time to show that it was recovered.

        That time begins with a majority's answer, because the network may return later than the process.
        """
        return now_s - self._answered_s >= self._meeting_s or self._majority.have_all_answered(self._began_s)

    def step(self, now_s: float) -> None:
        """Start the read barrier, which has no timeout, or finish once both proofs have arrived."""
        if self.is_answered(now_s):
            self._answered_s = min(self._answered_s, now_s - self._majority.age_s(now_s))
        if self.is_current:
            self.is_active = not (self.is_answered(now_s) and self.has_met_members(now_s))
        elif self._barrier is None:
            with suppress(Overloaded):  # the next step tries again
                self._barrier = self._barriers.add(self._passed)

    def settle_doubt(self, last_request_index: int) -> None:
        """End the doubt if one of the conditions of `doubt` holds."""
        if last_request_index > self._doubted_index or self._majority.have_all_answered(self._doubted_s):
            self.is_in_doubt = False

    def _passed(self, result: int | HoldfastError) -> None:
        self._barrier = None
        if not isinstance(result, HoldfastError):
            self.is_current = True
            self._doubted_index = result

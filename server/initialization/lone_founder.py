"""Reports a member whose file would let it found a second cluster without asking any other node."""

from holdfast.cluster.raft.consensus import Consensus
from holdfast.server.initialization.survey import Survey
from holdfast.server.service.checks import Check, FailedCheck

EVERY_S = 30.0


class LoneFounderMonitor:
    """Repeats the check, because the membership and the addresses of a DNS name change."""

    def __init__(self, consensus: Consensus, survey: Survey) -> None:
        self._consensus = consensus
        self._survey = survey
        self._lists_only_itself = False

    def failures(self) -> list[FailedCheck]:
        """Return the result of the latest check. Such a file is right for a cluster of one node."""
        if self._lists_only_itself and len(self._consensus.status().peers) > 1:
            return [FailedCheck(Check.JOIN_LIST)]
        return []

    async def step(self) -> float:
        """Check the file's addresses. Return the pause before the next check."""
        self._lists_only_itself = await self._survey.lists_only_itself()
        return EVERY_S

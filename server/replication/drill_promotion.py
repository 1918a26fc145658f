"""Decides whether a promotion begins a drill."""

from holdfast.cluster.drill import in_drill
from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.replication.replication import Replication
from holdfast.proto.errors import FailedPrecondition

DRILL_WARNING = (
    "This cluster was revoked, so the promotion is a drill: it changes no external system and contacts no other"
    " cluster. If it is to replace production, stop the old primary, then run `holdfast operator drill-state end`."
)


class DrillPromotion:
    """Chooses between a drill and production for the promotion of this secondary."""

    def __init__(self, replication: Replication, raft: RaftNode) -> None:
        self._replication = replication
        self._raft = raft

    def decide(self, *, requested: bool | None, force: bool) -> bool:
        """Return whether this secondary is promoted into a drill. Raise FailedPrecondition if it should be and cannot.

        requested: the operator's choice; None for a drill if and only if this cluster knows that it was revoked.
        force: the operator confirms a revocation that this cluster was not told of.
        """
        if not self._replication.state_tracker.secondary:
            return False  # the promotion fails
        if in_drill(self._raft.state):  # a secondary's snapshot was restored for a drill
            if requested is False:
                raise FailedPrecondition("this cluster is already in a drill: promote it, then end the drill")
            return True
        revoked = self._replication.revocations.is_revoked
        if not (revoked if requested is None else requested):
            return False
        if not revoked:
            self._check_may_be_revoked(force=force)
        return True

    def _check_may_be_revoked(self, *, force: bool) -> None:
        progress = self._replication.receiver.progress
        if progress.state in ("following", "copying") and not progress.trouble:
            raise FailedPrecondition(
                "only a revoked secondary can be promoted into a drill, and this one still replicates: run"
                " `holdfast operator replication revoke-secondary` at the primary first"
            )
        if not force:
            raise FailedPrecondition(
                "only a revoked secondary can be promoted into a drill, and this one has not been told of a"
                " revocation: revoke it at the primary. If you have, and the primary cannot reach this cluster,"
                " add force"
            )

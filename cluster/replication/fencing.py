"""Fencing by `stop-writes-after`: when a primary must stop writing, and how long a promotion waits for that.

A primary may write only while every secondary has confirmed contact within `stop-writes-after`. A secondary confirms
contact by echoing the primary's previous response in its next status report, and the primary measures the time from
when it sent that response. A secondary that is being promoted stops reporting, and waits until the limit has passed, so
that the two clusters never accept writes at the same time.

Periodic work, lease revocations and renewals reach an external system before they write, so rejecting their write is
too late. They and the side effects of requests start only in the first half of the limit. A promotion also waits for
that half and for the 15-second deadline of such an operation. A plug-in that ignores that deadline is not covered.

After a promotion the new primary inherits the setting, and must not be stopped by the loss that it recovers from. The
old primary and its other secondaries count only when they have left `announce_to`, and are sent no data until then. The
loss bound applies again when one secondary has caught up (`ReplicationState.awaiting_secondary`). The same holds for a
primary without secondaries, for example after the last was revoked.
"""

from collections.abc import Callable

from holdfast.cluster.replication.records import ReplicationState, Role, Secondary
from holdfast.cluster.replication.source import Source
from holdfast.cluster.replication.state_tracker import ReplicationStateTracker
from holdfast.cluster.runtime import Runtime
from holdfast.proto.errors import FENCED, Unavailable

CLOCK_MARGIN = 1.25
"""A promotion waits for the old primary's `stop-writes-after` limit times this margin, as clocks differ in speed."""

SIDE_EFFECT_S = 15.0
"""The deadline of one operation on an external system, such as revoking a database user, in seconds.

A primary starts such an operation only if every secondary confirmed contact within half of `stop-writes-after`. A
promotion waits long enough for an operation that started at the last moment to end.
"""

SUSPECT_AFTER_S = 5.0
"""How long a secondary, which reports every second, is silent before clients are told to look for a newer primary."""

_SEE_STATUS = (
    "see `holdfast operator replication status`, on both sides. The holders of the unseal keys can lift the fence:"
    " see `holdfast operator replication stop-writes-after -help`"
)


def promotion_delay_s(stop_writes_after_s: int) -> float:
    """Return how long after a secondary's last report its primary may still change data or an external system."""
    if not stop_writes_after_s:
        return 0.0
    return max(stop_writes_after_s * CLOCK_MARGIN, stop_writes_after_s / 2 * CLOCK_MARGIN + SIDE_EFFECT_S)


class Fence:
    """Enforces `stop-writes-after` on a primary's leader: rejects writes once a secondary may have been promoted.

    in_drill: returns whether this cluster is in a drill. Its secondaries are then the original's, and do not fence it.
    """

    def __init__(
        self,
        state_tracker: ReplicationStateTracker,
        source: Source,
        runtime: Runtime,
        in_drill: Callable[[], bool] = lambda: False,
    ) -> None:
        self._in_drill = in_drill
        self._state_tracker = state_tracker
        self._source = source
        self._runtime = runtime

    def check_writes(self) -> None:
        """Raise Unavailable if `stop-writes-after` forbids this primary to write.

        That is the case if a secondary has been silent for longer than the limit, and so may have been promoted, or if
        no secondary is known to have all writes that are older than the limit.
        """
        self._check(lease_fraction=1.0)

    def rejects_writes(self) -> bool:
        """Return whether `check_writes` raises."""
        try:
            self.check_writes()
        except Unavailable:
            return True
        return False

    def check_side_effects(self) -> None:
        """Raise Unavailable unless an operation on an external system would end before any secondary
        can be promoted.
        """
        if self._state_tracker.closed:
            raise Unavailable("this cluster is a DR secondary, and does not change external systems: use the primary")
        self._check(lease_fraction=0.5)

    def may_be_replaced(self) -> bool:
        """Return whether a secondary of this primary is silent, as a promoted one is. It needs no limit to be set."""
        replication_state = self._state_tracker.current
        if replication_state is None or replication_state.role is not Role.PRIMARY:
            return False
        return any(self._silent_s(secondary) > SUSPECT_AFTER_S for secondary in _promotable(replication_state))

    def alone_s(self) -> float:
        """Return how many seconds the most up-to-date secondary may be behind this primary; infinity if none has
        reported.

        If there are DR secondaries, performance secondaries are not considered.
        """
        replication_state = self._state_tracker.current
        known = () if replication_state is None else replication_state.own_replicas() or replication_state.secondaries
        reports = (self._source.heard.get(entry.id) for entry in known)
        safe_s = max((entry.safe_s for entry in reports if entry is not None), default=float("-inf"))
        return self._runtime.monotonic() - safe_s

    def _check(self, lease_fraction: float) -> None:
        replication_state = self._state_tracker.current
        if (
            replication_state is None
            or replication_state.role is not Role.PRIMARY
            or not (limit_s := replication_state.stop_writes_after_s)
            or self._in_drill()
        ):
            return
        bounded = replication_state.can_bound_loss() and not replication_state.awaiting_secondary
        if bounded and self.alone_s() > limit_s:
            raise self._rejection(
                "stop-writes-after has stopped this primary, because no secondary is known to have all writes that are"
                f" older than {limit_s} s: {_SEE_STATUS}"
            )
        for secondary in _promotable(replication_state):
            if self._silent_s(secondary) > limit_s * lease_fraction:
                raise self._rejection(
                    "stop-writes-after has stopped this primary, because a secondary has not reported for"
                    f" {limit_s * lease_fraction:g} s and may be promoted: reconnect it or revoke it; {_SEE_STATUS}"
                )

    def _rejection(self, message: str) -> Unavailable:
        """Return the error. It invites a retry only while a node that has just begun to listen awaits its reports."""
        has_listened = self._runtime.monotonic() - self._source.listening_since_s > SUSPECT_AFTER_S
        return Unavailable(message, details={FENCED: "true"} if has_listened else None)

    def _silent_s(self, secondary: Secondary) -> float:
        """Return the seconds since a secondary last confirmed contact, or since it joined this primary
        if it never has.
        """
        heard = self._source.heard.get(secondary.id)
        renewed_s = float("inf") if heard is None else self._runtime.monotonic() - heard.contact_s
        joined_s = (self._runtime.now_ms() - secondary.since_ms) / 1000
        return renewed_s if joined_s < 0 else min(renewed_s, joined_s)


def _promotable(replication_state: ReplicationState) -> list[Secondary]:
    """Return the secondaries that this primary sends data to, any of which could be promoted in its place.

    The result omits secondaries that have not yet been told of this cluster's own promotion, because they receive no
    data from it until then.
    """
    return [
        secondary for secondary in replication_state.secondaries if secondary.id not in replication_state.announce_to
    ]

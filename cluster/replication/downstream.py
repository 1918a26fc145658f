"""Checks that the primary's record of each secondary's own DR secondaries is current."""

from holdfast.cluster.replication.replication import Replication
from holdfast.proto.errors import FailedPrecondition

REPORT_AGE_MAX_S = 5.0
"""The maximum age, in seconds, of a secondary's status report that counts as recent. One is sent every second."""


def check_dr_secondaries_current(replication: Replication, now_s: float) -> None:
    """Raise FailedPrecondition unless recent reports confirm the recorded DR secondaries of every secondary.

    The primary learns that a secondary revoked its own DR secondary only from its status reports. Without this check, a
    root key rotation would encrypt the new key to the revoked cluster.
    """
    state = replication.state_tracker.current
    for secondary in () if state is None else state.secondaries:
        heard = replication.source.heard.get(secondary.id)
        reported = () if heard is None or now_s - heard.at_s > REPORT_AGE_MAX_S else heard.report.downstream
        if {child.cluster_id for child in secondary.downstream} - {child.cluster_id for child in reported}:
            raise FailedPrecondition(
                f"the secondary {secondary.id} has not confirmed its own secondaries, and may have revoked one: let it"
                " reach this primary and retry in a few seconds, or revoke it"
            )

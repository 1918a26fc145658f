"""The checks of what a member needs for writes, a failover or a backup. They are reported apart from its readiness."""

import enum
from collections.abc import Iterable

import msgspec

from holdfast.server.service.reasons import Explanation


class Check(enum.StrEnum):
    """What a member checks."""

    LINK = "link"
    CALLS = "calls"
    PEER_CERTIFICATE = "peer_certificate"
    API_CERTIFICATE = "api_certificate"
    BACKUP_TARGET = "backup_target"
    JOIN_LIST = "join_list"


class Cause(enum.StrEnum):
    """Why the link to a member fails although that member is running."""

    OUTDATED = "outdated"
    RECOVERED_APART = "recovered_apart"


class FailedCheck(msgspec.Struct, frozen=True, omit_defaults=True):
    """A check that fails. It is shown without a token, so it has no address, path or error message."""

    check: str
    """A `Check`, or one that only the sender's later release has."""
    member: str = ""
    """The other end, for LINK and CALLS."""
    cause: str = ""
    """A `Cause`, if one is known."""

    def explain(self) -> Explanation:
        """Return what the failure means, and what to do."""
        unknown = Explanation(f"fails the check {self.check}", "see its log")
        problem, remedy = _EXPLANATIONS.get(self.cause) or _EXPLANATIONS.get(self.check, unknown)
        return Explanation(problem.replace("{member}", self.member), remedy)


_RENEW = "renew the certificate or its CA and send SIGHUP, or correct the clock"

_EXPLANATIONS: dict[str, Explanation] = {
    Check.LINK: Explanation(
        "has no connection to {member}",
        "start that member, or check DNS and firewalls; `peer_unreachable` in this node's log has the cause",
    ),
    Check.CALLS: Explanation(
        "gets no response to its calls to {member}",
        "check that member, DNS and firewalls; `member_check_failed` in this node's log has the cause",
    ),
    Cause.OUTDATED: Explanation(
        "has no working link to {member}, which has returned from an older image of its disk",
        "run `holdfast status` there, and see docs/operations/damaged-node.md",
    ),
    Cause.RECOVERED_APART: Explanation(
        "has no link to {member}, which is on the other side of a recovery from a lost quorum",
        "keep only one of the two clusters, as in docs/operations/quorum-recovery.md",
    ),
    Check.PEER_CERTIFICATE: Explanation(
        "cannot reconnect to members, because its cluster certificate has expired or is not valid yet", _RENEW
    ),
    Check.API_CERTIFICATE: Explanation("has a listener whose certificate has expired or is not valid yet", _RENEW),
    Check.BACKUP_TARGET: Explanation(
        "cannot write to snapshots.target, so it saves no backups while it leads",
        "see `backup_target_unusable` in its log; under systemd, add a directory to ReadWritePaths",
    ),
    Check.JOIN_LIST: Explanation(
        "could found a second cluster after losing its data, because its file has `initialize` and lists no other node",
        "list all members in cluster.retry_join, or remove the initialize section, and restart it",
    ),
}


def describe_failures(failures: Iterable[FailedCheck]) -> str:
    """Return a sentence for the operator about each failure."""
    return " ".join(failure.explain().sentence for failure in failures)

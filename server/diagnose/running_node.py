"""Reports the running node's own checks. Only it knows the current members, its loaded certificates and its sandbox."""

from collections.abc import Iterator

from holdfast.server.diagnose.finding import Context, Finding, failed, passed
from holdfast.server.service.checks import Check, FailedCheck


def check_running_node(context: Context) -> Iterator[Finding]:
    """Yield a finding for the link to each member, and one for every other check that fails."""
    if not context.running:
        return
    status = context.own_status
    reported_members = {failure.member for failure in status.failed_checks}
    for member, is_connected in status.members.items():
        if member == status.node_id or member in reported_members:
            continue
        if is_connected:
            yield passed(f"peer.{member}.link", f"the node is connected to {member}")
        else:
            yield _judge(FailedCheck(Check.LINK, member))
    yield from map(_judge, status.failed_checks)


def _judge(failure: FailedCheck) -> Finding:
    group = f"peer.{failure.member}" if failure.member else "node"
    explanation = failure.explain()
    return failed(f"{group}.{failure.check}", f"the node {explanation.problem}", explanation.remedy)

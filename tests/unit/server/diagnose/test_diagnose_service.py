"""Diagnostic checks of the nodes' readiness."""

from types import SimpleNamespace

import pytest

from holdfast.server.diagnose.cluster import check_service
from holdfast.server.diagnose.node_status import NodeStatus


@pytest.mark.parametrize(
    ("ready", "reason", "results"),
    [
        (True, "", []),
        (False, "sealed", []),
        (False, "audit_failed", ["fail", "warn"]),
        (True, "disk_low", ["warn", "warn"]),
        (True, "dr_secondary", ["pass", "pass"]),
    ],
)
def test_findings_for_this_node_and_a_peer(ready: bool, reason: str, results: list[str]) -> None:
    status = NodeStatus(ready=ready, reason=reason)
    context = SimpleNamespace(running=True, own_status=status, answers={"node-2": status})
    assert [finding.result for finding in check_service(context)] == results

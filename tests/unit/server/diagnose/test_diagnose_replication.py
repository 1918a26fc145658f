"""Diagnostic checks of the replication status."""

import pytest

from holdfast.server.diagnose.cluster import judge_replication

REPORTS = {
    "node_id": "paris",
    "connection_status": "connected",
    "last_heartbeat": "2026",
    "state": "following",
    "lag_entries": 3,
    "lag_ms": 200,
}
FOLLOWS = {"mode": "secondary", "trouble": "", "whole": True, "activity": "following", "lag_entries": 0, "lag_ms": 10}


@pytest.mark.parametrize(
    ("change", "result", "says"),
    [
        ({}, "pass", "3 entries"),
        ({"connection_status": "disconnected"}, "warn", "is not reporting"),
        ({"lag_ms": None}, "warn", "no complete copy"),
        ({"lag_ms": 90_000}, "warn", "90.0 s"),
        ({"canary_ms": 90_000}, "warn", "no write has reached the secondary for 90 s"),
    ],
)
def test_primary_warns_of_lagging_secondaries(change: dict, result: str, says: str) -> None:
    (finding,) = judge_replication("dr", {"mode": "primary", "secondaries": [REPORTS | change]})
    assert (finding.check, finding.result) == ("replication.paris", result)
    assert says in finding.detail


@pytest.mark.parametrize(
    ("change", "result"), [({}, "pass"), ({"trouble": "node-1: no"}, "warn"), ({"whole": False}, "warn")]
)
def test_unreliable_secondary_warns(change: dict, result: str) -> None:
    (finding,) = judge_replication("dr", FOLLOWS | change)
    assert finding.result == result


def test_cluster_without_replication_has_no_findings() -> None:
    assert not list(judge_replication("dr", {"mode": "disabled"}))

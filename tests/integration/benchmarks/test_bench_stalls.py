"""`holdfast-bench stalls` on a real node. Its figures depend on the machine, so only their presence is checked."""

import json

import pytest
from click.testing import CliRunner

from holdfast.benchmarks.stalls import stalls


@pytest.mark.slow
@pytest.mark.exhaustive
def test_each_request_is_reported_with_its_status_and_stall() -> None:
    arguments = ["--nodes", "1", "--rounds", "1", "--only", "1 MiB of numbers", "--format", "json"]
    result = CliRunner().invoke(stalls, arguments, catch_exceptions=False)
    rows = json.loads(result.stdout)["stalls"]
    assert [(row["token"], row["status"]) for row in rows] == [
        (False, "403"),
        (False, "401"),
        (False, "UNAUTHENTICATED"),
        (True, "200"),
        (True, "200"),
        (True, "OK"),
    ]
    assert all(row["leader_ms"] > 0 and row["follower_ms"] is None for row in rows)

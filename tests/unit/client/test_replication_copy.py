"""The wait for a secondary's copy ends, whatever the sequence of its statuses."""

from collections.abc import Iterable
from typing import Any
from unittest import mock

import pytest

from holdfast.client import replication
from holdfast.proto.errors import FailedPrecondition

POLLS = range(2 * replication.IDLE_POLLS_MAX)


@pytest.fixture(autouse=True)
def poll_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(replication, "POLL_S", 0)


def finish_copy(changes: Iterable[dict[str, Any]]) -> dict[str, Any]:
    """Wait for a copy that shows these statuses, and then succeeds."""
    copying = {"mode": "secondary", "activity": "copying", "trouble": "", "records_received": 0, "ranges_compared": 0}
    statuses = [*changes, {"activity": "following", "whole": True}]
    client = mock.Mock()
    client.logical.read.side_effect = (mock.Mock(data={"dr": copying | status}) for status in statuses)
    return replication.finish_copy(client)


def test_copy_that_stalls_without_an_error_fails() -> None:
    with pytest.raises(FailedPrecondition, match="copying and receives no records"):
        finish_copy({} for _ in POLLS)


def test_ranges_that_each_retry_compares_again_are_not_progress() -> None:
    with pytest.raises(FailedPrecondition, match="connection lost"):
        finish_copy(
            {"activity": "waiting" if poll % 2 else "copying", "trouble": "connection lost", "ranges_compared": poll}
            for poll in range(3 * replication.FAILING_POLLS_MAX)
        )


def test_long_copy_succeeds_after_an_earlier_error() -> None:
    statuses = ({"trouble": "lost", "ranges_compared": poll, "records_received": poll // 200} for poll in POLLS)
    assert finish_copy(statuses)["whole"]

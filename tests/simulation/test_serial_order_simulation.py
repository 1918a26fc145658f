"""Concurrent administrative requests have the result of some serial order."""

import pytest
from support.models.serial_order import WORKLOADS, first_violation, never_successful

from holdfast.storage.transaction import Transaction


@pytest.mark.parametrize("workload", WORKLOADS)
@pytest.mark.parametrize(
    "seeds",
    [range(12), pytest.param(range(12, 400), marks=[pytest.mark.slow, pytest.mark.exhaustive])],
    ids=["few", "many"],
)
def test_concurrent_requests_are_serializable(workload: str, seeds: range) -> None:
    violation = first_violation(workload, seeds)
    assert not violation, violation


@pytest.mark.parametrize("workload", ["oidc", "plugin", "tokens"])
def test_the_check_fails_without_range_preconditions(workload: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Transaction, "check_listings", lambda *_, **__: None)
    assert "no serial order" in first_violation(workload, range(400))


@pytest.mark.parametrize("workload", WORKLOADS)
def test_every_request_of_a_workload_can_succeed(workload: str) -> None:
    assert not never_successful(workload)

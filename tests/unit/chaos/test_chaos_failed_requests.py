"""The checker that allows a workload no failed request."""

from pathlib import Path
from typing import Any

import pytest

from holdfast.chaos.checkers.availability import NoFailedRequest
from holdfast.chaos.checkers.contract import Evidence
from holdfast.chaos.clock import Clock
from holdfast.chaos.history import History


@pytest.mark.parametrize(
    ("process", "outcome", "expected"),
    [
        ("applications-1", "ok", True),
        ("applications-1", "fail", False),
        ("applications-1", "info", False),
        ("applications-1", None, False),
        ("registers-1", "ok", None),
        ("registers-1", "fail", None),
    ],
)
def test_every_kind_of_request_must_occur_and_succeed(process: str, outcome: Any, expected: bool | None) -> None:
    history = History(None, Clock())
    for kind in ("login", "read", "write"):
        history.complete(history.invoke("applications-0", kind), "ok")
    renewal = history.invoke(process, "renew")
    if outcome is not None:
        history.complete(renewal, outcome)
    assert NoFailedRequest().check(history.entries, Evidence(Path(), {})).ok is expected

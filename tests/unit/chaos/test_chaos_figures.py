"""The published chaos figures, on histories whose delays are known."""

from pathlib import Path
from typing import Any

import pytest

from holdfast.chaos import catalogue, report
from holdfast.chaos.checkers.contract import Evidence
from holdfast.chaos.checkers.final_state import Recovers
from holdfast.chaos.checkers.measures import ALWAYS, TIME_TO_SEAL, TIME_TO_SERVE
from holdfast.chaos.checkers.simple import NothingSealed
from holdfast.chaos.history import ACTION, MONITOR, NEMESIS, RUNNER, Entry

NOTHING = Evidence(Path(), {})


class Story(list[Entry]):
    def add(self, at_s: float, process: str, f: str, value: Any = None, **fields: Any) -> None:
        fields.setdefault("type", "info")
        time_ns = round(at_s * 1e9)
        self.append(Entry(index=len(self), time_ns=time_ns, wall_s=at_s, process=process, f=f, value=value, **fields))

    def succeed(self, at_s: float, version: int, f: str = "write", process: str = "client") -> None:
        """Add a request that ends at `at_s`, after 250 ms."""
        self.add(at_s - 0.25, process, f, f"v{version}", type="invoke", key="k")
        self.add(at_s, process, f, f"v{version}", type="ok", key="k", op=len(self) - 1, version=version)

    def heal(self, at_s: float, fault: str) -> None:
        self.add(at_s, NEMESIS, "healing", fault)
        self.add(at_s, NEMESIS, "heal", fault)


def partition(recovery_s: float) -> Story:
    """During a lasting fault, a partition from 10 s to 20 s seals a node after 3 s. The last write is lost."""
    story = Story()
    story.add(0, RUNNER, "phase", "faults")
    story.add(0, MONITOR, "state", {"sealed": False}, node="a")
    story.add(1, NEMESIS, "inject", "distance")
    story.succeed(9, 1)
    story.add(10, NEMESIS, "inject", "partition")
    story.add(11, NEMESIS, "inject", "an operator looks", details={"over": True, ACTION: True})
    story.add(13, MONITOR, "state", {"sealed": True}, node="a")
    story.heal(20, "partition")
    served_s = 20 + recovery_s
    story.add(served_s - 0.5, NEMESIS, "inject", "an operator unseals", details={"over": True, ACTION: True})
    story.succeed(served_s, 2)
    story.add(served_s + 2, RUNNER, "phase", "healing")
    story.heal(served_s + 2, "distance")
    story.succeed(served_s + 2.5, 3)
    story.add(served_s + 3, RUNNER, "phase", "final")
    story.succeed(served_s + 4, 2, "read", "final-0")
    return story


@pytest.mark.parametrize("recovery_s", [1, 80])
def test_every_common_figure_has_its_known_value(recovery_s: float) -> None:
    figures = {figure.name: figure.measure(partition(recovery_s), NOTHING) for figure in ALWAYS}
    assert {name for _, name in report.COLUMNS} <= figures.keys()
    assert figures == {
        "operations": 4,
        "done": 4,
        "failed": 0,
        "unknown": 0,
        "unavailable_s": 11 + recovery_s,
        "time_to_seal_s": 3,
        "time_to_serve_s": recovery_s,
        "lost": 1,
        "stale": 1,
        "p50_ms": 250,
        "p99_ms": 250,
    }


@pytest.mark.parametrize(("name", "limit_s"), [("after-auto", 15), ("after-peers", 24), ("before", 94)])
def test_late_recovery_fails_although_it_ends_within_the_timeline(name: str, limit_s: float) -> None:
    [recovers] = [each for each in catalogue.load(f"incident-seal-{name}").invariants if isinstance(each, Recovers)]
    assert recovers.check(partition(limit_s - 1), NOTHING).ok is True
    assert recovers.check(partition(limit_s + 1), NOTHING).ok is False


def test_recovery_counts_from_earlier_fault_that_prolonged_the_outage() -> None:
    story = Story()
    story.add(1, NEMESIS, "inject", "partition")
    story.add(2, NEMESIS, "inject", "kill")
    story.heal(3, "kill")
    story.heal(30, "partition")
    story.succeed(32, 1)
    assert TIME_TO_SERVE.of(story) == 2


def test_recovery_counts_from_fault_that_needs_no_healing() -> None:
    story = Story()
    story.add(1, NEMESIS, "inject", "step down", details={"over": True})
    story.succeed(5, 1)
    assert TIME_TO_SERVE.of(story) == 4


def test_restarted_node_has_not_sealed_itself() -> None:
    story = Story()
    story.add(0, RUNNER, "phase", "faults")
    story.add(0, MONITOR, "state", {"sealed": False}, node="a")
    story.add(1, NEMESIS, "inject", "kill")
    story.add(2, NEMESIS, "started", node="a")
    story.add(3, MONITOR, "state", {"sealed": True}, node="a")
    assert TIME_TO_SEAL.of(story) is None


@pytest.mark.parametrize(("asked_s", "holds"), [(2, True), (5, False)])
def test_slow_report_proves_a_seal_only_until_it_was_requested(asked_s: int, holds: bool) -> None:
    story = Story()
    story.add(1, MONITOR, "state", {"sealed": True}, node="a")
    story.add(3, "client", "read", type="invoke", node="a")
    story.add(4, "client", "read", type="ok", node="a", op=1)
    story.add(6, MONITOR, "state", {"sealed": True}, node="a", details={"asked_ns": asked_s * 10**9})
    assert NothingSealed().check(story, NOTHING).ok is holds

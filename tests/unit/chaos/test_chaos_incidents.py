"""Incident replays: comparison with the original timeline, statistics and operator actions."""

from types import SimpleNamespace

import pytest

from holdfast.chaos import report
from holdfast.chaos.checkers.contract import Evidence
from holdfast.chaos.history import MONITOR, NEMESIS, RUNNER, Entry
from holdfast.chaos.incident_timeline import (
    Incident,
    TimelineEntry,
    compare_timelines,
    first_rejected,
    first_served,
    healed,
    remark,
    sealed,
    step,
    unsealed_again,
)
from holdfast.chaos.incidents import isolation, operator_steps
from holdfast.chaos.incidents.health import MONITORING
from holdfast.chaos.metrics import samples, total
from holdfast.chaos.nemesis.contract import FaultError
from holdfast.chaos.outcome import Outcome, Result
from holdfast.chaos.scenarios import incident_throttling
from holdfast.chaos.workload.rollout import all_run_at_ns
from holdfast.client import errors


class HistoryBuilder:
    """Builds a history."""

    def __init__(self) -> None:
        self.entries: list[Entry] = []

    def note(self, time_s: float, process: str, f: str, **more) -> Entry:
        entry = Entry(
            index=len(self.entries),
            time_ns=int(time_s * 1e9),
            wall_s=0.0,
            process=process,
            **{"type": "info", "f": f, **more},
        )
        self.entries.append(entry)
        return entry

    def does(self, time_s: float, name: str, **details) -> None:
        self.note(time_s, NEMESIS, "inject", value=name, details=details)

    def state(self, time_s: float, node: str, *, sealed: bool | None) -> None:
        self.note(time_s, MONITOR, "state", node=node, value={"role": "follower", "sealed": sealed})

    def asks(self, begin_s: float, end_s: float, f: str, outcome: str, error: str = "", **more) -> None:
        process = more.pop("process", "client")
        invoke = self.note(begin_s, process, f, type="invoke", **more)
        self.note(end_s, process, f, type=outcome, op=invoke.index, error=error, **more)


def outage() -> HistoryBuilder:
    """The faults begin at 10 s, two nodes seal, an operator unseals them, and service resumes."""
    story = HistoryBuilder()
    story.note(10, RUNNER, "phase", value="faults")
    for node in ("node-1", "node-2"):
        story.state(10.5, node, sealed=False)
    story.does(11, "cut", person="nobody")
    story.asks(11, 11.5, "write", "fail", "Conflict")
    story.asks(11, 12, "write", "fail", "Sealed")
    story.asks(12, 12.5, "read", "info", "OutcomeUnknown")
    story.state(13, "node-1", sealed=True)
    story.state(14, "node-2", sealed=True)
    story.asks(14, 21, "write", "ok")
    story.note(20, NEMESIS, "heal", value="cut")
    story.does(22, "holder 1 gives a share", person="holder 1", inputs=2, said="1 of 3")
    story.state(23, "node-1", sealed=False)
    story.state(24, "node-2", sealed=False)
    story.asks(24, 25, "write", "ok")
    return story


def test_timeline_is_compared_with_original_incident_in_scaled_time() -> None:
    back = healed("cut", "the network is back")
    incident = Incident(
        "There",
        "23:59",
        (
            TimelineEntry("23:59", "it begins", step("cut", "cut")),
            TimelineEntry("00:01", "it seals", sealed(1, "one has")),
            TimelineEntry("", "", sealed(2, "both have")),
            TimelineEntry("00:02", "applications fail", first_rejected("cut", "with {error}")),
            TimelineEntry("00:03", "somebody comes", step("holder 1 gives a share")),
            TimelineEntry("00:04", "it is unsealed", unsealed_again("both are")),
            TimelineEntry("00:05", "it serves", first_served(back, "the first write")),
            TimelineEntry("00:06", "it never happens", step("never")),
            TimelineEntry("00:07", "it is over", remark("so it is")),
        ),
    )
    rows = compare_timelines(incident, outage().entries, 60)
    assert [(row.here, row.here_clock, row.scenario_s, row.real_s) for row in rows] == [
        ("cut", "00:00:00", 60, 1),
        ("one has", "00:02:00", 180, 3),
        ("both have", "00:03:00", 240, 4),
        ("with Sealed", "00:01:00", 120, 2),
        ("holder 1 gives a share: 1 of 3", "00:11:00", 720, 12),
        ("both are", "00:13:00", 840, 14),
        ("the first write", "00:14:00", 900, 15),
        ("did not happen", "", None, None),
        ("so it is", "", None, None),
    ]
    made = Outcome(
        scenario="incident",
        summary="It.",
        result=Result.PASS,
        seed=1,
        nodes=2,
        minutes=None,
        time_scale=60.0,
        model=incident.title,
        told=rows,
    )
    page = report.page(made, outage().entries, picture=False)
    assert "## There, and this run" in page
    assert "| 00:01 | it seals | 00:02:00 | one has | 180 | 3.0 |" in page
    assert "| 00:06 | it never happens |  | did not happen |  |  |" in page


def test_run_without_injected_faults_still_has_table() -> None:
    rows = compare_timelines(
        Incident("There", "00:00", (TimelineEntry("00:00", "it", remark("so")), TimelineEntry("", "", step("a")))),
        [],
        1,
    )
    assert [row.here for row in rows] == ["did not happen", "did not happen"]


def test_operator_and_failed_request_statistics() -> None:
    entries, none = outage().entries, Evidence(SimpleNamespace(), {})
    assert operator_steps.RUNBOOK_STEPS.measure(entries, none) == 2
    assert operator_steps.SHARE_INPUTS.measure(entries, none) == 2
    assert operator_steps.PEOPLE.measure(entries, none) == "nobody, holder 1"
    assert operator_steps.PEOPLE.measure([], none) == "none"
    cut = step("cut")
    assert operator_steps.between_s("x", cut, sealed(1, "")).measure(entries, none) == 2.0
    assert operator_steps.between_s("x", cut, step("never")).measure(entries, none) is None
    assert operator_steps.failed_requests(cut, frozenset({"write"})).measure(entries, none) == 2


def test_a_mistyped_share_differs_in_one_character() -> None:
    for share in ("hfshare1_AAAAAAAA", "hfshare1_BCDEFGHI"):
        wrong = operator_steps.mistyped(share)
        assert sum(a != b for a, b in zip(share, wrong, strict=True)) == 1


class Sys:
    """A fake unseal API that accepts the configured shares."""

    def __init__(self, takes: bool) -> None:
        self.takes = takes
        self.given: list[str] = []

    def __enter__(self) -> SimpleNamespace:
        return SimpleNamespace(sys=self)

    def __exit__(self, *_: object) -> None:
        pass

    def unseal(self, share: str) -> SimpleNamespace:
        self.given.append(share)
        if not self.takes:
            raise errors.ShareRejected("mistyped")
        return SimpleNamespace(sealed=True, progress=1, threshold=3)


def give(holder: int, *, takes: bool, wrong: bool):
    world = SimpleNamespace(
        cluster=SimpleNamespace(shares=["share-one", "share-two"], client=lambda *_, **__: Sys(takes))
    )
    return operator_steps.submits_share(holder, "node-1", "node-2", wrong=wrong).inject(world).details


def test_share_submissions_are_reported_without_shares() -> None:
    told = give(2, takes=True, wrong=False)
    assert told == {"person": "share holder 2", "inputs": 2, "said": "node-1: 1 of 3; node-2: 1 of 3", "action": True}
    assert give(1, takes=False, wrong=True)["said"] == "node-1: rejected as mistyped; node-2: rejected as mistyped"


@pytest.mark.parametrize(("takes", "wrong"), [(True, True), (False, False)])
def test_rejected_valid_share_or_accepted_invalid_share_fails_run(takes: bool, wrong: bool) -> None:
    with pytest.raises(FaultError):
        give(1, takes=takes, wrong=wrong)


def test_service_starts_are_counted_with_rejection_reasons() -> None:
    story = HistoryBuilder()
    story.does(1, incident_throttling.BEGINS)
    for name in ("service-1", "service-2"):
        story.asks(1, 3, "start", "fail", "RolledBack", key=name, details={"refused": {"Overloaded": 4}})
    assert all_run_at_ns(story.entries) is None
    story.asks(4, 5, "start", "ok", key="service-1", details={"refused": {}})
    story.asks(4, 6, "start", "ok", key="service-2", details={"refused": {"Unavailable": 1}})
    story.asks(4, 6, "read", "fail", "Overloaded", process="bystanders-0")
    entries = story.entries
    assert incident_throttling.failed_to_start(entries) == 2
    assert incident_throttling.all_run_s(entries) == 5.0
    assert incident_throttling.service_errors(entries) == "Overloaded 8, Unavailable 1"
    assert incident_throttling.bystanders_rejected(entries) == "Overloaded 1"
    none = Evidence(SimpleNamespace(), {})
    assert incident_throttling.EverythingStarts(at_once=False).check(entries, none).ok
    assert not incident_throttling.EverythingStarts(at_once=True).check(entries, none).ok
    assert incident_throttling.EverythingStarts(at_once=True).check(entries[:5], none).ok is False


def test_outage_and_alert_times() -> None:
    story = HistoryBuilder()
    story.does(1, "cut")
    story.asks(1, 2, "audited", "fail", "PermissionDenied")
    story.asks(2, 3, "audited", "fail", "PermissionDenied")
    story.note(4, MONITORING, "alarm", value="x", details={"why": "PermissionDenied"})
    story.asks(5, 6, "audited", "ok")
    story.asks(6, 7, "audited", "fail", "Unavailable")
    story.asks(7, 8, "audited", "ok")
    assert isolation.total_outage_s(story.entries) == 5.0
    assert isolation.longest_outage_s(story.entries) == 4.0
    found = isolation.alarm("alarm ({why})", after=step("cut"))(story.entries)
    assert found == ("alarm (PermissionDenied)", 4_000_000_000)
    assert isolation.alarm("", after=step("never"))(story.entries) is None


def test_metrics_page_is_parsed() -> None:
    page = '# TYPE a counter\na{q="x"} 3\na{q="y"} 4\nab 5\n'
    assert samples(page) == {'a{q="x"}': 3.0, 'a{q="y"}': 4.0, "ab": 5.0}
    assert total(samples(page), "a") == 7.0

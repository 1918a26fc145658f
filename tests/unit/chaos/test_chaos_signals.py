"""The checkers of readiness, failure tolerance and alerts, on constructed histories."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import pytest

from holdfast.chaos import alert_rules
from holdfast.chaos.checkers.alerts import SCRAPES, AlertsMatchOutages
from holdfast.chaos.checkers.contract import Evidence
from holdfast.chaos.checkers.signals import PROBE, SIGNALS, Read, ReadinessMatchesService, ToleranceHolds
from holdfast.chaos.history import NEMESIS, Entry, Kind

NOTHING = Evidence(Path(), {})
NOW_S = 1_800_000_000
EXPIRY = 'holdfast_certificate_expiry_timestamp_seconds{port="api"}'
HEALTHY = {
    "up": 1,
    "holdfast_build_info": 1,
    "holdfast_sealed": 0,
    "holdfast_leader_known": 1,
    "holdfast_ready": 1,
    EXPIRY: NOW_S + 90 * 86400,
}
UNREADY = HEALTHY | {"holdfast_ready": 0}


def entry(time_s: float, process: str, f: str, kind: Kind = "info", **fields: Any) -> Entry:
    return Entry(index=0, time_ns=int(time_s * 1e9), wall_s=0, process=process, type=kind, f=f, **fields)


def probes(times_s: Sequence[int], read: Read, reason: str = "") -> list[Entry]:
    value = {"ready": reason in ("", "dr_secondary"), "reason": reason, "read": read.value}
    return [entry(time_s, SIGNALS, PROBE, node="a", value=value) for time_s in times_s]


FAULT = entry(0, NEMESIS, "inject")
READ_OUTAGE = [FAULT, *probes(range(20), Read.FAILED, "audit_failed")]
WRITE_OUTAGE = [FAULT, *(entry(time_s, "client", "write", "fail", op=0) for time_s in range(20))]


@pytest.mark.parametrize(
    ("entries", "expected"),
    [
        pytest.param(probes(range(7), Read.FAILED), False, id="ready and rejecting"),
        pytest.param(probes(range(6), Read.FAILED), True, id="within the delay"),
        pytest.param(probes(range(17), Read.TIMED_OUT), False, id="ready and hanging"),
        pytest.param(probes(range(16), Read.TIMED_OUT), True, id="within the delay for hangs"),
        pytest.param(probes([0, 1, 60], Read.FAILED), True, id="stalled machine"),
        pytest.param(probes(range(7), Read.SERVED, "audit_failed"), False, id="unready and serving"),
        pytest.param(probes(range(30), Read.FAILED, "sealed"), True, id="unready and rejecting"),
        pytest.param(probes(range(30), Read.SERVED, "stopping"), True, id="draining"),
        pytest.param(probes(range(30), Read.FAILED, "dr_secondary"), True, id="DR secondary"),
        pytest.param(probes(range(30), Read.DENIED), None, id="only denials"),
        pytest.param([], None, id="no probes"),
    ],
)
def test_readiness_is_compared_with_reads(entries: list[Entry], expected: bool | None) -> None:
    assert ReadinessMatchesService().check(entries, NOTHING).ok is expected


@pytest.mark.parametrize(
    ("target", "is_healed", "expected"), [("a", False, True), ("b", False, False), ("a", True, False)]
)
def test_unready_node_may_forward_reads_only_while_its_disk_hangs(target: str, is_healed: bool, expected: bool) -> None:
    entries = [entry(0, NEMESIS, "inject", value="stall", details={"targets": [target], "sync_delay_ms": 60_000})]
    if is_healed:
        entries.append(entry(0, NEMESIS, "heal", value="stall"))
    entries += probes(range(9), Read.SERVED, "catching_up")
    assert ReadinessMatchesService().check(entries, NOTHING).ok is expected


@pytest.mark.parametrize(("node", "expected"), [("a", True), ("b", False)])
def test_workload_read_counts_only_for_the_node_that_served_it(node: str, expected: bool) -> None:
    entries = probes(range(9), Read.FAILED)
    entries.insert(4, entry(3.5, "client", "read", "ok", node=node))
    assert ReadinessMatchesService().check(entries, NOTHING).ok is expected


@pytest.mark.parametrize(("tolerance", "served", "expected"), [(1, True, True), (2, False, False), (0, True, False)])
def test_tolerance_is_neither_overstated_nor_understated(tolerance: int, served: bool, expected: bool) -> None:
    trial = entry(0, NEMESIS, "inject", details={"tolerance": tolerance, "expected": 1, "served": served})
    assert ToleranceHolds().check([trial], NOTHING).ok is expected


def check_alerts(entries: Sequence[Entry], **changed: Mapping[str, float]) -> bool | None:
    """Check a recording of the nodes a and b, which have the `changed` samples from its third second."""
    scrapes = [
        alert_rules.Scrape(time_s, NOW_S + time_s, "job", node, changed.get(node, HEALTHY) if time_s > 1 else HEALTHY)
        for time_s in range(20)
        for node in "ab"
    ]
    return AlertsMatchOutages().check(entries, Evidence(Path(), {}, {SCRAPES: scrapes})).ok


@pytest.mark.requires("promtool")
def test_read_outage_needs_an_alert_about_its_node() -> None:
    assert check_alerts(READ_OUTAGE, a=UNREADY) is True
    assert check_alerts(READ_OUTAGE, a={"up": 0}) is True
    assert check_alerts(READ_OUTAGE, b=UNREADY) is False


@pytest.mark.requires("promtool")
def test_write_outage_needs_a_critical_alert() -> None:
    assert check_alerts(WRITE_OUTAGE, a=HEALTHY | {'holdfast_service_reason{reason="fenced"}': 1}) is True
    assert check_alerts(WRITE_OUTAGE, a=UNREADY) is False


@pytest.mark.requires("promtool")
def test_alert_without_a_fault_fails_the_run() -> None:
    assert check_alerts([]) is True
    assert check_alerts([], a=HEALTHY | {EXPIRY: NOW_S + 86400}) is False


@pytest.mark.requires("promtool")
def test_alert_without_a_runbook_reports_no_outage(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    rules = tmp_path / "alerts.yaml"
    rules.write_text(alert_rules.RULES.read_text().replace("runbook:", "note:"))
    monkeypatch.setattr(alert_rules, "RULES", rules)
    assert check_alerts(READ_OUTAGE, a=UNREADY) is False


@pytest.mark.requires("promtool")
def test_promtool_failure_is_not_mistaken_for_silence() -> None:
    with pytest.raises(alert_rules.PromtoolError):
        check_alerts([], a={"not a metric": 1})

"""Each checker on histories that are known to be good and on ones that are known to be bad."""

import contextlib
import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from holdfast.chaos.checkers.availability import RejectsWrites, ServesThrough
from holdfast.chaos.checkers.contract import Checker, Evidence, NodeEvidence, Verdict
from holdfast.chaos.checkers.final_state import (
    EverythingAudited,
    NothingReadable,
    NoUnexpectedEnd,
    Recovers,
    ReplicasAgree,
)
from holdfast.chaos.checkers.leases import LeasesKeepTime
from holdfast.chaos.checkers.linearizable import Linearizable
from holdfast.chaos.checkers.measures import ALWAYS, TIME_TO_SEAL, UNAVAILABLE
from holdfast.chaos.checkers.simple import NothingLost, NothingSealed, NothingStale, RevokedStaysRevoked
from holdfast.chaos.history import Entry
from holdfast.chaos.hosts.capture import Capture

NOTHING = Evidence(Path(), {})


class HistoryBuilder:
    """Builds a history. Times are in seconds."""

    def __init__(self) -> None:
        self.entries: list[Entry] = []

    def op(
        self,
        f: str,
        began: float,
        ended: float | None,
        *,
        outcome: str = "ok",
        process: str = "c",
        node: str = "a",
        key: str = "k",
        value: Any = None,
        version: int | None = None,
        expected: int | None = None,
        error: str = "",
        **details: Any,
    ) -> HistoryBuilder:
        """An operation; `ended` None leaves it open."""
        invoke = len(self.entries)
        asked = None if f in ("read", "probe") else value
        self._add(began, process, "invoke", f, node=node, key=key, value=asked, version=expected)
        if ended is not None:
            self._add(
                ended,
                process,
                outcome,
                f,
                op=invoke,
                node=node,
                key=key,
                value=value,
                version=version,
                error=error,
                details=details,
            )
        return self

    def state(
        self, at: float, node: str, *, sealed: bool = False, role: str = "follower", term: int = 1
    ) -> HistoryBuilder:
        value = {"role": role, "sealed": sealed, "term": term}
        return self._add(at, "monitor", "info", "state", node=node, value=value)

    def phase(self, at: float, name: str) -> HistoryBuilder:
        return self._add(at, "runner", "info", "phase", value=name)

    def fault(self, at: float, name: str) -> HistoryBuilder:
        return self._add(at, "nemesis", "info", "inject", value=name)

    def healing(self, at: float, name: str) -> HistoryBuilder:
        return self._add(at, "nemesis", "info", "healing", value=name)

    def _add(self, at: float, process: str, kind: Any, f: str, **fields: Any) -> HistoryBuilder:
        self.entries.append(
            Entry(index=len(self.entries), time_ns=int(at * 1e9), wall_s=at, process=process, type=kind, f=f, **fields)
        )
        return self

    def judged(self, checker: Checker, evidence: Evidence = NOTHING) -> bool | None:
        return self.verdict(checker, evidence).ok

    def verdict(self, checker: Checker, evidence: Evidence = NOTHING) -> Verdict:
        verdict = checker.check(self.entries, evidence)
        json.dumps(dict(verdict.details))  # a report can hold it
        assert verdict.checker == checker.name
        return verdict


def good() -> HistoryBuilder:
    return (
        HistoryBuilder()
        .op("write", 0, 1, value="x1", version=1)
        .op("read", 2, 3, value="x1", version=1)
        .op("cas", 4, 5, value="x2", expected=1, version=2)
        .op("cas", 4, 6, value="x3", expected=1, outcome="fail")
        .op("write", 7, None, value="x4")
        .op("read", 8, 9, value="x4", version=3)
        .op("read", 10, 11, value="x4", version=3, process="final-a")
    )


@pytest.mark.parametrize("checker", [Linearizable(), NothingLost(), NothingStale()])
def test_a_good_history_passes(checker: Checker) -> None:
    assert good().judged(checker) is True


@pytest.mark.parametrize("checker", [Linearizable(), NothingLost(), NothingStale(), RevokedStaysRevoked()])
def test_empty_history_does_not_pass(checker: Checker) -> None:
    assert HistoryBuilder().judged(checker) is None


BAD: dict[str, Callable[[HistoryBuilder], HistoryBuilder]] = {
    "a read of an old version after a newer one was acknowledged": lambda told: told.op(
        "read", 12, 13, value="x2", version=2
    ),
    "a read of what certainly failed": lambda told: told.op("read", 12, 13, value="x3", version=4),
    "a read of what nobody wrote": lambda told: told.op("read", 12, 13, value="x9", version=4),
    "two values of one version": lambda told: told.op("read", 12, 13, value="x1", version=3),
    "nothing where there was something": lambda told: told.op("read", 12, 13, value=None, version=0),
    "a version that was told twice": lambda told: told.op("write", 12, 13, value="x5", version=2),
    "a cas on a version that was not the newest": lambda told: told.op(
        "cas", 12, 13, value="x5", expected=2, version=4
    ),
    "a version that nobody can have written": lambda told: told.op("write", 12, 13, value="x5", version=5),
    "a write below a version that was known": lambda told: told.op("write", 12, 13, value="x5", version=0),
}


@pytest.mark.parametrize("what", BAD)
def test_non_linearizable_register_is_detected(what: str) -> None:
    verdict = BAD[what](good()).verdict(Linearizable())
    assert verdict.ok is False
    assert verdict.details["k"]["entries"]


def test_read_before_its_write_is_not_linearizable() -> None:
    assert (
        HistoryBuilder()
        .op("read", 0, 1, value="x", version=1)
        .op("write", 2, 3, value="x", version=1)
        .judged(Linearizable())
        is False
    )


def test_writes_with_unknown_outcome_may_or_may_not_have_happened() -> None:
    told = HistoryBuilder().op("write", 0, None, value="a").op("cas", 0, 1, value="b", expected=1, outcome="info")
    assert told.op("write", 5, 6, value="c", version=1).judged(Linearizable()) is True
    told = HistoryBuilder().op("write", 0, None, value="a").op("write", 5, 6, value="c", version=2)
    assert told.judged(Linearizable()) is True, "the first may have been version 1"
    assert told.op("write", 7, 8, value="d", version=4).judged(Linearizable()) is False, "and cannot be version 3 too"


def test_write_with_unknown_outcome_cannot_apply_before_invocation() -> None:
    told = HistoryBuilder().op("write", 0, 1, value="c", version=2).op("write", 5, None, value="a")
    assert told.judged(Linearizable()) is False


def test_write_missing_from_final_read_is_lost() -> None:
    told = HistoryBuilder().op("write", 0, 1, value="x1", version=1).op("write", 2, 3, value="x2", version=2)
    assert told.op("read", 4, 5, value="x1", version=1, process="final-a").judged(NothingLost()) is False


def test_overwritten_version_is_reported_as_lost_write() -> None:
    told = HistoryBuilder().op("write", 0, 1, value="x1", version=1)
    assert told.op("read", 4, 5, value="y", version=1, process="final-a").judged(NothingLost()) is False


def test_loss_check_is_inconclusive_without_final_reads() -> None:
    assert HistoryBuilder().op("write", 0, 1, value="x1", version=1).judged(NothingLost()) is None


def test_stale_read_is_detected_across_clients() -> None:
    told = (
        HistoryBuilder()
        .op("write", 0, 1, value="x1", version=1, process="one")
        .op("write", 2, 3, value="x2", version=2)
    )
    assert told.op("read", 4, 5, value="x1", version=1, process="two").judged(NothingStale()) is False


def test_read_concurrent_with_write_is_not_stale() -> None:
    told = HistoryBuilder().op("write", 0, 1, value="x1", version=1).op("write", 2, 9, value="x2", version=2)
    assert told.op("read", 4, 5, value="x1", version=1, process="two").judged(NothingStale()) is True


def test_response_from_sealed_node_is_detected() -> None:
    def told(began: float, ended: float) -> HistoryBuilder:
        told = HistoryBuilder().state(0, "a", sealed=False).state(2, "a", sealed=True)
        return told.op("read", began, ended, value=None, version=0).state(6, "a", sealed=True)

    assert told(3, 4).judged(NothingSealed()) is False
    assert told(1, 4).judged(NothingSealed()) is True, "it may have been answered before"
    unsealed = HistoryBuilder().state(2, "a", sealed=True).op("read", 3, 4, version=0).state(6, "a", sealed=False)
    assert unsealed.judged(NothingSealed()) is True, "it may have been unsealed before"
    other = HistoryBuilder().state(2, "a", sealed=True).op("read", 3, 4, version=0, node="b").state(6, "a", sealed=True)
    assert other.judged(NothingSealed()) is True


def test_accepted_revoked_token_is_detected() -> None:
    told = HistoryBuilder().op("use", 0, 1, key="t").op("revoke", 2, 3, key="t").op("use", 2.5, 4, key="t")
    assert told.judged(RevokedStaysRevoked()) is True, "it began before the revocation was acknowledged"
    assert told.op("use", 5, 6, key="t", outcome="fail").judged(RevokedStaysRevoked()) is True
    assert told.op("use", 7, 8, key="other").judged(RevokedStaysRevoked()) is True
    assert told.op("use", 9, 10, key="t").judged(RevokedStaysRevoked()) is False


def test_token_may_be_accepted_after_revocation_with_unknown_outcome() -> None:
    told = (
        HistoryBuilder()
        .op("revoke", 0, 1, key="s")
        .op("revoke", 2, 3, key="t", outcome="info")
        .op("use", 4, 5, key="t")
    )
    assert told.judged(RevokedStaysRevoked()) is True


def lease(ttl_s: float = 10) -> HistoryBuilder:
    return HistoryBuilder().op("lease", 0, 1, key="l", ttl_s=ttl_s)


def test_late_and_early_lease_expiry_are_detected() -> None:
    checker = LeasesKeepTime(bound_s=2)
    assert lease().op("probe", 9, 9.5, key="l", value=True).judged(checker) is True
    assert lease().op("probe", 12.5, 12.6, key="l", value=True).judged(checker) is True, "within the bound"
    assert lease().op("probe", 13.5, 14, key="l", value=True).judged(checker) is False
    assert lease().op("probe", 10.5, 11, key="l", value=False).judged(checker) is True
    assert lease().op("probe", 9, 9.5, key="l", value=False).judged(checker) is False, "lost"


def test_lease_check_excludes_leaderless_time_and_grace_period() -> None:
    checker = LeasesKeepTime(bound_s=2, grace_s=3)

    def led(*spans: tuple[int, int, int]) -> HistoryBuilder:
        told = lease()
        for begin, end, term in spans:
            for second in range(begin, end + 1):
                told.state(second, "a", role="leader", term=term)
        return told

    alive: dict[str, Any] = {"key": "l", "value": True}
    assert led((0, 20, 1)).op("probe", 13.5, 14, **alive).judged(checker) is False
    assert led((0, 9, 1), (20, 40, 2)).op("probe", 24, 25, **alive).judged(checker) is True, "nobody led, and the grace"
    assert led((0, 9, 1), (20, 40, 2)).op("probe", 26, 27, **alive).judged(checker) is False
    assert led((0, 12, 1), (13, 40, 2)).op("probe", 17, 18, **alive).judged(checker) is True, "a new term, a new grace"


def test_renewed_and_revoked_leases() -> None:
    checker = LeasesKeepTime(bound_s=2)
    renewed = lease().op("renew", 5, 6, key="l", ttl_s=10)
    assert renewed.op("probe", 14, 14.5, key="l", value=True).judged(checker) is True
    assert (
        lease().op("renew", 5, 6, key="l", ttl_s=10).op("probe", 14, 14.5, key="l", value=False).judged(checker)
        is False
    )
    ended = lease().op("end", 2, 3, key="l")
    assert ended.op("probe", 4, 4.5, key="l", value=False).judged(checker) is True
    assert lease().op("end", 2, 3, key="l").op("probe", 6, 6.5, key="l", value=True).judged(checker) is False
    unknown = lease().op("renew", 5, 6, key="l", outcome="info").op("probe", 90, 91, key="l", value=True)
    assert unknown.judged(checker) is True


def node(folder: Path, name: str, **fields: Any) -> NodeEvidence:
    directory = folder / name
    (directory / "data").mkdir(parents=True, exist_ok=True)
    return NodeEvidence(name, directory, directory / "data", directory / "node.log", **fields)


def test_divergent_replicas_are_detected_and_unresponsive_ones_are_inconclusive(tmp_path: Path) -> None:
    def evidence(*states: dict[str, Any]) -> Evidence:
        return Evidence(tmp_path, {f"n{i}": node(tmp_path, f"n{i}", replica=s) for i, s in enumerate(states)})

    same, other = {"applied_index": 9, "state_digest": "aa"}, {"applied_index": 9, "state_digest": "bb"}
    assert HistoryBuilder().judged(ReplicasAgree(), evidence(same, same)) is True
    assert HistoryBuilder().judged(ReplicasAgree(), evidence(same, other)) is False
    assert HistoryBuilder().judged(ReplicasAgree(), evidence(same, {})) is None


def test_unexpected_exits_are_detected(tmp_path: Path) -> None:
    evidence = Evidence(tmp_path, {"a": node(tmp_path, "a"), "b": node(tmp_path, "b", exit_codes=[70])})
    assert HistoryBuilder().judged(NoUnexpectedEnd(), evidence) is False
    assert HistoryBuilder().judged(NoUnexpectedEnd(allowed=frozenset("b")), evidence) is True


@pytest.mark.parametrize("where", ["a/data/deep/000001.log", "a/node.log", "wire.bin"])
def test_plaintext_marker_is_detected_in_every_location(tmp_path: Path, where: str) -> None:
    wire = tmp_path / "wire.bin"
    wire.write_bytes(b"noise")
    facts = {"plaintext_markers": ["marker-77"], "captures": [str(wire)]}
    evidence = Evidence(tmp_path, {"a": node(tmp_path, "a")}, facts)
    assert HistoryBuilder().judged(NothingReadable(), evidence) is True
    (tmp_path / where).parent.mkdir(parents=True, exist_ok=True)
    (tmp_path / where).write_bytes(b"x" * 5_000_000 + b"marker-77" + b"x")
    assert HistoryBuilder().judged(NothingReadable(), evidence) is False


def test_empty_packet_capture_is_inconclusive(tmp_path: Path) -> None:
    wire = tmp_path / "wire.bin"
    wire.touch()
    facts = {"plaintext_markers": ["marker-77"], "captures": [str(wire)]}
    assert HistoryBuilder().judged(NothingReadable(), Evidence(tmp_path, {"a": node(tmp_path, "a")}, facts)) is None


def test_capture_size_is_bounded(tmp_path: Path) -> None:
    with contextlib.closing(Capture(tmp_path / "wire", bytes_max=10)) as capture:
        for piece in (b"seven77", b"seven77", b"seven77"):
            capture.add(piece)
    assert (tmp_path / "wire").read_bytes() == b"seven77sev"


@pytest.mark.parametrize(
    ("began", "ended", "outcome", "expected"),
    [(6, 9, "ok", True), (4, 9, "ok", False), (6, 14, "ok", False), (6, 9, "fail", False)],
)
def test_long_outage_during_fault_is_detected(began: float, ended: float, outcome: str, expected: bool) -> None:
    told = HistoryBuilder().fault(5, "it hangs").op("write", began, ended, outcome=outcome, value="x", version=1)
    told.healing(20, "it hangs").op("write", 21, 22, value="y", version=2)
    assert told.judged(ServesThrough("it hangs", within_s=8)) is expected
    assert told.judged(ServesThrough("something else", within_s=8)) is None


@pytest.mark.parametrize(("again", "pause_s", "expected"), [(11, 5, True), (13, 5, False), (13, None, True)])
def test_service_pause_during_fault_is_detected(again: float, pause_s: float | None, expected: bool) -> None:
    told = HistoryBuilder().fault(5, "it hangs")
    for began in (6, again, 16):
        told.op("read", began, began + 0.5, value="x", version=1)
    told.healing(20, "it hangs")
    assert told.judged(ServesThrough("it hangs", 8, pause_s, served=("read",))) is expected
    assert told.judged(ServesThrough("it hangs", 8, pause_s)) is False, "nothing was written"


@pytest.mark.parametrize(
    ("outcome", "error", "expected"), [("fail", "NoSpace", True), ("fail", "Sealed", False), ("ok", "", False)]
)
def test_missing_write_rejection_is_detected(outcome: str, error: str, expected: bool) -> None:
    told = HistoryBuilder().fault(5, "full").op("write", 6, 7, value="x", version=1)  # the node need not know yet
    assert told.judged(RejectsWrites("full", "NoSpace", after_s=4)) is None
    told.op("write", 10, 11, outcome=outcome, value="y", version=2, error=error).healing(20, "full")
    assert told.judged(RejectsWrites("full", "NoSpace", after_s=4)) is expected


def test_plaintext_check_is_inconclusive_without_markers(tmp_path: Path) -> None:
    assert HistoryBuilder().judged(NothingReadable(), Evidence(tmp_path, {"a": node(tmp_path, "a")})) is None


def test_plaintext_marker_is_detected_across_chunk_boundary(tmp_path: Path) -> None:
    evidence = Evidence(tmp_path, {"a": node(tmp_path, "a")}, {"plaintext_markers": ["marker-77"]})
    (tmp_path / "a" / "data" / "f").write_bytes(b"x" * (4 * 1024 * 1024 - 4) + b"marker-77")
    assert HistoryBuilder().judged(NothingReadable(), evidence) is False


def test_response_without_audit_entry_is_detected(tmp_path: Path) -> None:
    log = tmp_path / "audit.log"
    line = {"type": "response", "request": {"path": "secret/data/one"}}
    log.write_text(json.dumps(line) + "\n" + '{"type": "resp')
    (tmp_path / "audit.log.1").write_text(json.dumps(line | {"request": {"path": "secret/data/two"}}) + "\n")
    evidence = Evidence(tmp_path, {}, {"audit_files": [str(log)]})
    told = HistoryBuilder().op("audited", 0, 1, key="secret/data/one").op("audited", 0, 1, key="secret/data/two")
    assert told.judged(EverythingAudited(), evidence) is True
    assert (
        told.op("audited", 2, 3, key="secret/data/three", outcome="info").judged(EverythingAudited(), evidence) is True
    )
    assert told.op("audited", 2, 3, key="secret/data/three").judged(EverythingAudited(), evidence) is False


def test_recovery_time_runs_from_heal_to_first_later_write() -> None:
    told = (
        HistoryBuilder()
        .op("write", 0, 6, value="x1", version=1)
        .phase(5, "healing")
        .op("write", 5.5, 7, value="y", version=2)
    )
    assert told.judged(Recovers(within_s=2.5)) is True
    assert told.judged(Recovers(within_s=1.5)) is False
    assert HistoryBuilder().phase(5, "healing").judged(Recovers(within_s=99)) is False


def test_run_metrics_are_computed() -> None:
    told = HistoryBuilder().phase(0, "faults").op("write", 0, 1, value="x1", version=1).fault(2, "isolate leader")
    told.state(3, "a")
    told.state(4.5, "a", sealed=True).op("write", 8, 9, value="x2", version=2).phase(10, "healing").phase(11, "final")
    assert UNAVAILABLE.of(told.entries) == 8.0
    assert TIME_TO_SEAL.of(told.entries) == 2.5
    figures = {measure.name: measure.measure(told.entries, NOTHING) for measure in ALWAYS}
    assert (figures["operations"], figures["done"], figures["lost"], figures["stale"]) == (2, 2, 0, 0)
    assert figures["p99_ms"] == 1000.0

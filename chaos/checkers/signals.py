"""Checks that readiness and the failure tolerance agree with what clients experienced."""

import enum
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from itertools import groupby
from typing import NamedTuple

from holdfast.chaos.checkers.contract import Evidence, Verdict
from holdfast.chaos.checkers.simple import verdict
from holdfast.chaos.history import NEMESIS, Entry

SIGNALS = "signals"
PROBE = "probe"
"""The process and `f` of a health check followed by a read: value = {"ready", "reason", "read"}."""

DELAY_S = 5.0
"""How long readiness may contradict the responses to reads."""

HANG_DELAY_S = 15.0
"""How long a node may stay ready while reads time out. A follower waits for 10 s before it reports its lag."""

PROBES_MIN = 5
"""The fewest probes that show a lasting condition. Time alone would blame a node for a stall of the machine."""


class Read(enum.StrEnum):
    """The outcome of a probe's read."""

    SERVED = "served"
    DENIED = "denied"
    """A network rule, a quota or load shedding rejected this client, which says nothing about readiness."""
    FAILED = "failed"
    TIMED_OUT = "timed out"


class Probe(NamedTuple):
    """A node's health check, and the read that followed it."""

    node: str
    time_s: float
    ready: bool
    reason: str
    read: Read
    served_workload: bool
    """Whether the node has served a workload's read since the previous probe."""
    has_stalled_disk: bool

    @property
    def may_serve_unready(self) -> bool:
        """Whether the node is right to fail its check although it serves this read.

        A stopping node serves until the load balancers have noticed. A follower whose disk hangs forwards this read,
        but cannot serve watches, `sys/` or reads without a token.
        """
        return self.reason == "stopping" or (self.reason == "catching_up" and self.has_stalled_disk)

    @property
    def is_outage(self) -> bool:
        """Whether the node served nothing, although its role requires it."""
        unserved = self.read in (Read.FAILED, Read.TIMED_OUT) and not self.served_workload
        return unserved and self.reason != "dr_secondary"


def probes_by_node(entries: Sequence[Entry]) -> dict[str, list[Probe]]:
    """Return each node's probes, in order."""
    probes: dict[str, list[Probe]] = defaultdict(list)
    serving: set[str] = set()
    stalled: dict[str, list[str]] = {}
    for entry in entries:
        if (entry.type, entry.f) == ("ok", "read"):
            serving.add(entry.node)
        elif (entry.process, entry.f) == (NEMESIS, "inject"):
            if entry.details.get("sync_delay_ms", 0) > HANG_DELAY_S * 1000:
                stalled[entry.value] = entry.details["targets"]
        elif (entry.process, entry.f) == (NEMESIS, "heal"):
            stalled.pop(entry.value, None)
        elif (entry.process, entry.f) == (SIGNALS, PROBE):
            probe = Probe(
                entry.node,
                entry.time_s,
                **entry.value,
                served_workload=entry.node in serving,
                has_stalled_disk=any(entry.node in targets for targets in stalled.values()),
            )
            probes[entry.node].append(probe)
            serving.discard(entry.node)
    return probes


def find_streaks(probes: Sequence[Probe], matches: Callable[[Probe], bool], min_s: float) -> Iterator[list[Probe]]:
    """Yield each series of at least PROBES_MIN consecutive matching probes that lasts longer than `min_s`."""
    for matched, group in groupby(probes, matches):
        streak = list(group)
        if matched and len(streak) >= PROBES_MIN and streak[-1].time_s - streak[0].time_s > min_s:
            yield streak


_CONTRADICTIONS: dict[str, tuple[Callable[[Probe], bool], float]] = {
    "ready, but rejected every read": (
        lambda probe: probe.ready and probe.is_outage and probe.read == Read.FAILED,
        DELAY_S,
    ),
    "ready, but served no read": (lambda probe: probe.ready and probe.is_outage, HANG_DELAY_S),
    "not ready, but served reads": (
        lambda probe: not probe.ready and probe.read == Read.SERVED and not probe.may_serve_unready,
        DELAY_S,
    ),
}


@dataclass(frozen=True)
class ReadinessMatchesService:
    """Checks that a node passes its health check exactly while it serves reads, apart from the delays above."""

    name: str = "readiness-matches-service"

    def check(self, entries: Sequence[Entry], evidence: Evidence) -> Verdict:  # noqa: ARG002
        nodes = probes_by_node(entries)
        violations = [
            {
                "node": node,
                "problem": problem,
                "reason": streak[-1].reason,
                "from_s": round(streak[0].time_s, 1),
                "until_s": round(streak[-1].time_s, 1),
            }
            for node, probes in nodes.items()
            for problem, (matches, delay_s) in _CONTRADICTIONS.items()
            for streak in find_streaks(probes, matches, delay_s)
        ]
        judged = [probe for probes in nodes.values() for probe in probes if probe.read != Read.DENIED]
        unready = sum(not probe.ready for probe in judged)
        return verdict(
            self.name,
            violations,
            f"readiness followed the service in {len(judged)} health checks, of which {unready} failed",
            "times, a node's health check contradicted its service",
            len(judged),
        )


@dataclass(frozen=True)
class ToleranceHolds:
    """Checks the trials of `nemesis/tolerance.py`: service survived the loss of as many nodes as were said to be spare.

    A tolerance of 0 always survives, so a report below what the nodes' states allow is also a violation.
    """

    name: str = "tolerance-holds"

    def check(self, entries: Sequence[Entry], evidence: Evidence) -> Verdict:  # noqa: ARG002
        trials = [entry.details for entry in entries if entry.process == NEMESIS and "tolerance" in entry.details]
        losses = ", ".join(str(trial["tolerance"]) for trial in trials)
        return verdict(
            self.name,
            [trial for trial in trials if not trial["served"] or trial["tolerance"] < trial["expected"]],
            f"service continued after losing {losses} nodes, as reported",
            "reported failure tolerances were wrong",
            len(trials),
        )

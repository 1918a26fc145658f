"""Checks the shipped alert rules against the outages that clients experienced."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import dropwhile, groupby
from typing import NamedTuple

from holdfast.chaos import alert_rules
from holdfast.chaos.checkers.availability import WRITES
from holdfast.chaos.checkers.contract import Evidence, Verdict
from holdfast.chaos.checkers.signals import PROBES_MIN, find_streaks, probes_by_node
from holdfast.chaos.checkers.simple import verdict
from holdfast.chaos.history import NEMESIS, Entry

SCRAPES = "scrapes"
"""The key in `facts` for the list of `alert_rules.Scrape`."""

LASTING_S = 15.0
"""An outage that is longer must fire an alert."""

BUSY_MACHINE_ALERT = "HoldfastEventLoopStalls"
"""In slow motion one stall fires it, so it neither reports an outage nor fails a quiet run."""


class Outage(NamedTuple):
    """A period in which a node served no read or, if `node` is empty, the cluster accepted no write."""

    node: str
    from_s: float
    until_s: float

    def is_reported_by(self, labels: Mapping[str, str]) -> bool:
        """Return whether an alert with these labels leads an operator to this outage."""
        if labels["alertname"] == BUSY_MACHINE_ALERT:
            return False
        if not self.node:
            return labels["severity"] == "critical" or "quota" in labels
        names_node = self.node in (labels.get("instance"), labels.get("node_id"))
        return names_node or labels["alertname"] == "HoldfastClusterUnavailable"


@dataclass(frozen=True)
class AlertsMatchOutages:
    """Checks that each lasting outage fires an alert with a runbook, and that a run without faults fires no alert."""

    name: str = "alerts-match-outages"

    def check(self, entries: Sequence[Entry], evidence: Evidence) -> Verdict:
        scrapes = evidence.facts.get(SCRAPES, ())
        if not any(scrape.samples["up"] for scrape in scrapes):
            return Verdict(self.name, None, "no metrics were recorded")
        outages = [*_find_read_outages(entries), *_find_write_outages(entries)]
        windows = [(outage.from_s, outage.until_s) for outage in outages]
        in_run, *in_outages = alert_rules.find_firing(scrapes, [(0, scrapes[-1].time_s), *windows])
        with_runbook = {name for name, rule in alert_rules.load_rules().items() if rule["annotations"].get("runbook")}
        violations: list[object] = [
            {"problem": "no alert with a runbook reported this outage", **outage._asdict()}
            for outage, alerts in zip(outages, in_outages, strict=True)
            if not any(outage.is_reported_by(labels) and labels["alertname"] in with_runbook for labels in alerts)
        ]
        fired = sorted({labels["alertname"] for labels in in_run})
        if not any((entry.process, entry.f) == (NEMESIS, "inject") for entry in entries):
            violations += [
                {"problem": "fired without a fault", "alert": name} for name in fired if name != BUSY_MACHINE_ALERT
            ]
        return verdict(
            self.name,
            violations,
            f"{len(outages)} lasting outages, none without an alert; fired: {', '.join(fired) or 'none'}",
            "alerts were missing or false",
            len(scrapes),
        )


def _find_read_outages(entries: Sequence[Entry]) -> Iterator[Outage]:
    for node, probes in probes_by_node(entries).items():
        since_joining = list(dropwhile(lambda probe: probe.reason in ("no response", "uninitialized"), probes))
        for streak in find_streaks(since_joining, lambda probe: probe.is_outage, LASTING_S):
            yield Outage(node, streak[0].time_s, streak[-1].time_s)


def _find_write_outages(entries: Sequence[Entry]) -> Iterator[Outage]:
    writes = [entry for entry in entries if entry.f in WRITES and entry.op is not None]
    for succeeded, group in groupby(writes, lambda entry: entry.type == "ok"):
        streak = list(group)
        seconds = {int(entry.time_s) for entry in streak}  # a stall of the machine fails many writes at once
        if not succeeded and len(seconds) >= PROBES_MIN and streak[-1].time_s - streak[0].time_s > LASTING_S:
            yield Outage("", streak[0].time_s, streak[-1].time_s)

"""Replays the incident at DoorDash (March 2022), in which a rate limit on secret reads blocked a deployment.

A two-core machine cannot serve 10,000 reads per minute at 60 times real speed, so both the load and the limit are
scaled down. As in the original, demand at startup is many times the limit.
"""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from holdfast.chaos.checkers.contract import Checker, Evidence, Measure, Verdict
from holdfast.chaos.checkers.final_state import Recovers, ReplicasAgree
from holdfast.chaos.checkers.linearizable import Linearizable
from holdfast.chaos.checkers.measures import Figure, latency_ms
from holdfast.chaos.checkers.simple import NothingLost, NothingStale
from holdfast.chaos.history import Entry
from holdfast.chaos.incident_timeline import Finder, Incident, Moment, TimelineEntry, remark, step
from holdfast.chaos.scenario import Scenario, Step, at, do
from holdfast.chaos.workload.registers import Registers
from holdfast.chaos.workload.rollout import REJECTIONS, Rollout, all_run_at_ns, starts

MINUTE_S = 60.0
TIME_SCALE = 90.0
RATE = 20
"""The rate limit of each node, in requests per second."""

FOR_EVERYBODY: Mapping[str, Any] = {"path": "", "rate": RATE, "group_by": "none"}
"""One account-wide limit, as in the original system: running services share it with starting services."""

FOR_THE_ROLLOUT: Mapping[str, Any] = {"path": "secret/data/rollout", "rate": RATE, "group_by": "none"}
"""A rate limit with the account-wide rate that covers only the secrets that starting services read."""

BEGINS, ROLLBACK, AGAIN = "the deployment starts", "the rollback", "the deployment starts again"


def bystanders() -> Registers:
    """Return a workload of already running services that send a few requests per second."""
    return Registers(keys=4, clients=3, rate=8.0, prefix="bystanders", name="bystanders")


def first_start_rejected(entries: Sequence[Entry]) -> Moment | None:
    """Find the first service start that failed."""
    for entry in starts(entries):
        if entry.type != "ok":
            return Moment("services have not started by the time of the rollback", entry.time_ns)
    return Moment("no service failed to start")


def all_run(entries: Sequence[Entry]) -> Moment | None:
    """Find the time at which the last service started."""
    at_ns = all_run_at_ns(entries)
    return None if at_ns is None else Moment("the last service has started", at_ns)


def incident(*, caching: Finder, again: Finder) -> Incident:
    """Return the real incident's timeline, for comparison with a run.

    caching: finds the run's counterpart of the introduction of a cache for secrets.
    again: finds its counterpart of the successful second deployment.
    """
    return Incident(
        "Throttling of AWS Secrets Manager at DoorDash, March 2022",
        "14:00",
        (
            TimelineEntry("14:00", "large deployment starts across 500 services", step(BEGINS)),
            TimelineEntry(
                "14:05",
                "secret retrieval rate increases to 10K/minute",
                remark("all services request secrets concurrently"),
            ),
            TimelineEntry("14:10", "requests are throttled", remark("from the first second on: see the measures")),
            TimelineEntry("14:15", "applications fail to start", first_start_rejected),
            TimelineEntry("14:20", "deployment rollback initiated", step(ROLLBACK)),
            TimelineEntry("14:45", "caching layer implemented for secrets", caching),
            TimelineEntry("15:30", "deployment restarted successfully", again),
            TimelineEntry("", "", all_run),
        ),
    )


def failed_to_start(entries: Sequence[Entry]) -> int:
    """Return the number of services that failed to start."""
    return sum(entry.type != "ok" for entry in starts(entries))


def all_run_s(entries: Sequence[Entry]) -> float | None:
    """Return the real seconds from the start of the first deployment until every service had started."""
    began, at_ns = step(BEGINS)(entries), all_run_at_ns(entries)
    if began is None or began.time_ns is None or at_ns is None:
        return None
    return round((at_ns - began.time_ns) / 1e9, 2)


def service_errors(entries: Sequence[Entry]) -> str:
    """Return the errors that services saw after their clients' own retries, with counts."""
    counts: Counter[str] = Counter()
    for entry in starts(entries):
        counts.update(entry.details.get("refused", {}))
    return ", ".join(f"{name} {count}" for name, count in counts.most_common()) or "none"


def _of_bystanders(of: Callable[[Sequence[Entry]], Any]) -> Callable[[Sequence[Entry]], Any]:
    return lambda entries: of([entry for entry in entries if entry.process.startswith("bystanders")])


def bystanders_rejected(entries: Sequence[Entry]) -> str:
    """Return the failed requests of running services, counted by error class."""
    counts = Counter(
        e.error for e in entries if e.process.startswith("bystanders") and e.error not in ("", "Conflict", "NotFound")
    )
    return ", ".join(f"{name} {count}" for name, count in counts.most_common()) or "none"


@dataclass(frozen=True)
class RateLimitRejections:
    """Reports how many requests the nodes' rate limits rejected."""

    name: str = "refused_by_rate_limit"

    def measure(self, entries: Sequence[Entry], evidence: Evidence) -> float | int | str | None:  # noqa: ARG002
        count = evidence.facts.get(REJECTIONS)
        return None if count is None else int(count)


@dataclass(frozen=True)
class EverythingStarts:
    """Checks that every service eventually starts; with `at_once`, in the first deployment."""

    at_once: bool
    name: str = "every-service-runs"

    def check(self, entries: Sequence[Entry], evidence: Evidence) -> Verdict:  # noqa: ARG002
        failed = failed_to_start(entries)
        count = sum(entry.type == "ok" for entry in starts(entries))
        if all_run_at_ns(entries) is None:
            return Verdict(self.name, False, f"only {count} services started")
        return Verdict(
            self.name, not (failed and self.at_once), f"{count} services started; {failed} earlier starts failed"
        )


def invariants(*, at_once: bool) -> Sequence[Checker]:
    """Return the checkers that a rate limiting scenario must pass."""
    return (
        EverythingStarts(at_once),
        Linearizable(),
        NothingLost(),
        NothingStale(),
        ReplicasAgree(),
        Recovers(within_s=15),
    )


MEASURES: Sequence[Measure] = (
    Figure("services_failed_to_start", failed_to_start),
    Figure("all_services_run_s", all_run_s),
    RateLimitRejections(),
    Figure("refusals_felt_by_services", service_errors),
    Figure("bystanders_refused", bystanders_rejected),
    Figure("bystanders_p50_ms", _of_bystanders(latency_ms(0.50))),
    Figure("bystanders_p99_ms", _of_bystanders(latency_ms(0.99))),
)


def _deployment(name: str, summary: str, rollout: Rollout, *steps: Step, minutes: int, **more: Any) -> Scenario:
    return Scenario(
        name=f"incident-throttling-{name}",
        summary=summary,
        workload=[bystanders(), rollout],
        timeline=steps,
        duration_s=minutes * MINUTE_S,
        time_scale=TIME_SCALE,
        measures=MEASURES,
        tags=frozenset({"incident"}),
        **more,
    )


NAIVE, PATIENT = Rollout(FOR_EVERYBODY), Rollout(FOR_THE_ROLLOUT)

SCENARIOS = [
    _deployment(
        "before",
        "500 services with naive clients start together and exceed a global rate limit.",
        NAIVE,
        at(0, do(BEGINS, NAIVE.begin("naive"))),
        at(20 * MINUTE_S, do(ROLLBACK, NAIVE.roll_back)),
        at(90 * MINUTE_S, do(AGAIN, NAIVE.begin("patient"))),
        minutes=125,
        invariants=invariants(at_once=False),
        incident=incident(caching=remark("assumed to take 45 minutes of work"), again=step(AGAIN)),
    ),
    # These clients honour the server's retry delay, coalesce concurrent requests and cache the results.
    _deployment(
        "after",
        "500 services with backoff and caching start together under the same rate limit.",
        PATIENT,
        at(0, do(BEGINS, PATIENT.begin("patient"))),
        at(36 * MINUTE_S, do(ROLLBACK, PATIENT.roll_back)),
        minutes=40,
        invariants=invariants(at_once=True),
        incident=incident(caching=remark("part of the client"), again=remark("not needed")),
    ),
]

"""How much of each application's traffic the rehearsal has executed, only authorized, or not covered."""

import enum
from collections import defaultdict
from dataclasses import dataclass, field
from typing import NamedTuple

from holdfast.client.migration.rehearsal.uses import Use, find_use
from holdfast.client.migration.replay.comparison import Observation
from holdfast.client.migration.replay.entries import Verdict
from holdfast.client.migration.replay.report import UNKNOWN

GROUPS_MAX = 100_000
"""Beyond this many groups of requests, further ones count as "other applications"."""

SECRETS_MAX = 10_000
"""The number of logged KV paths that are read on the node."""

USES_MAX = 32
"""The number of different requests that are repeated for each role or key."""

PATHS_MAX = 100

COLUMNS = ("Application", "Coverage", "Executed", "Only Authorized", "Not Covered", "Different")


class Status(enum.StrEnum):
    """What the rehearsal knows about a request, a role or an application."""

    EXECUTED = "executed"
    """It is authorized as in Vault, and the node has used its role or key, read its secret, or renewed its token."""
    AUTHORIZED = "authorized"
    """The policies decide as in Vault. Nothing else was tried."""
    NOT_COVERED = "not_covered"
    DIFFERENT = "different"
    """A finding predicts another result than in Vault."""

    @property
    def label(self) -> str:
        """The words for a reader."""
        return "only authorized" if self is Status.AUTHORIZED else self.value.replace("_", " ")


class Outcome(NamedTuple):
    """A status, and the reason if it is not "executed"."""

    status: Status
    reason: str = ""


EXTERNAL = Outcome(Status.NOT_COVERED, "it needs another system, or a credential that only its clients have")


class Route(NamedTuple):
    """What a group of requests shares."""

    operation: str
    mount: str
    route: str
    outcome: Outcome


@dataclass
class Requests:
    """A number of requests, and the first of their paths."""

    count: int = 0
    paths: set[str] = field(default_factory=set)

    def add(self, count: int, *paths: str) -> None:
        """Count further requests."""
        self.count += count
        self.paths.update(paths[: PATHS_MAX - len(self.paths)])


@dataclass(frozen=True)
class Application:
    """One row of the report."""

    name: str
    requests: dict[Route, Requests]

    def count(self, status: Status) -> int:
        """Return the number of its requests that have a status."""
        return sum(group.count for route, group in self.requests.items() if route.outcome.status is status)

    @property
    def row(self) -> tuple[str, ...]:
        """Its cells under COLUMNS."""
        return self.name, self.status.label, *(f"{self.count(status):,}" for status in Status)

    @property
    def status(self) -> Status:
        """The weakest status of its requests. One with a difference does not count as executed."""
        if self.count(Status.NOT_COVERED) or not (self.count(Status.EXECUTED) or self.count(Status.AUTHORIZED)):
            return Status.NOT_COVERED
        return Status.AUTHORIZED if self.count(Status.AUTHORIZED) or self.count(Status.DIFFERENT) else Status.EXECUTED


class Coverage:
    """Joins the requests of the replay with the outcomes of the execution."""

    def __init__(self) -> None:
        self.roles: dict[str, Outcome] = {}
        """By the path of each role and key."""
        self.uses: dict[str, dict[Use, Outcome]] = defaultdict(dict)
        """By the path of each role and key, and by the logged requests for it."""
        self.secrets: dict[str, Outcome] = {}
        """By the path of each logged KV read."""
        self.logins: set[str] = set()
        """The path of each role and user with which an application can log in."""
        self._groups: dict[tuple[str, Route, str, Use | None], Requests] = defaultdict(Requests)
        """By application, route, and the role or secret and the use whose outcomes apply."""

    @property
    def used_roles(self) -> set[str]:
        """The paths of the roles, keys and secrets with which Vault served a logged request."""
        return {target for _, _, target, _ in self._groups}

    def observe(self, seen: Observation) -> None:
        """Count one logged request."""
        call = seen.entry.call
        path = call.namespace + call.path
        outcome = _classify(seen)
        target = seen.role if outcome.status is Status.AUTHORIZED else ""
        use = find_use(seen) if target else None
        if use and len(self.uses[target]) < USES_MAX:
            self.uses[target][use] = outcome
        is_kv_read = call.operation == "read" and seen.decision.route.startswith("kv:") and seen.entry.has_result
        if is_kv_read and outcome.status is Status.AUTHORIZED:
            if len(self.secrets) < SECRETS_MAX:
                self.secrets[path] = outcome
            target = path if path in self.secrets else ""
        mount = seen.decision.mount and call.namespace + seen.decision.mount
        key = seen.application, Route(call.operation, mount, seen.decision.route, outcome), target, use
        if key not in self._groups and len(self._groups) >= GROUPS_MAX:
            key = "other applications", Route("", "", "", Outcome(Status.NOT_COVERED, "the report is full")), "", None
        self._groups[key].add(1, path)

    def list_applications(self) -> list[Application]:
        """Return the applications, the least covered first. A login role that no request used counts as one."""
        by_name: dict[str, dict[Route, Requests]] = defaultdict(lambda: defaultdict(Requests))
        for (name, route, target, use), group in self._groups.items():
            outcome = self.secrets.get(target) or self.roles.get(target) or route.outcome
            if use and outcome.status is Status.EXECUTED:
                outcome = self.uses[target].get(use, route.outcome)
            if target and outcome.status is Status.NOT_COVERED:  # the replay has authorized the request
                outcome = outcome._replace(status=Status.AUTHORIZED)
            by_name[name][route._replace(outcome=outcome)].add(group.count, *sorted(group.paths))
        for path in self.logins - self.used_roles:
            by_name.setdefault(path, {})
        order = (Status.NOT_COVERED, Status.AUTHORIZED, Status.EXECUTED)
        applications = (Application(name, dict(requests)) for name, requests in by_name.items())
        return sorted(applications, key=lambda one: (not one.requests, order.index(one.status), one.name))


def _classify(seen: Observation) -> Outcome:
    if seen.kind:
        return Outcome(Status.NOT_COVERED if seen.kind == UNKNOWN else Status.DIFFERENT, seen.detail)
    if seen.entry.call.batch and seen.entry.verdict is Verdict.SERVED and not seen.decision.is_public:
        return Outcome(Status.DIFFERENT, "its batch token is denied until the application logs in again")
    if seen.decision.ttl_s is not None:
        return Outcome(Status.EXECUTED)
    return Outcome(Status.AUTHORIZED, "the request was not repeated")

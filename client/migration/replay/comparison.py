"""Compares Vault's verdicts with the cluster's decisions, and groups the differences by application and cause."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from datetime import datetime
from typing import NamedTuple

from holdfast.client.migration.replay.changes import Changes, Subject
from holdfast.client.migration.replay.dry_run import Decision
from holdfast.client.migration.replay.entries import Entry, Verdict
from holdfast.client.migration.replay.fixes import suggest_fix
from holdfast.client.migration.replay.inventory import Inventory
from holdfast.client.migration.replay.report import ALLOWED, DENIED, KINDS, UNKNOWN, UNSUPPORTED, Report, RequestGroup
from holdfast.client.migration.replay.roles import find_used_role

GROUPS_MAX = 20_000
"""Beyond this many groups of differences, further ones are counted by their kind and cause alone."""

_EXAMPLES_MAX = 3
_BUILT_IN = ("sys/", "identity/", "cubbyhole/")
_AFTER_AUTHORIZATION = ("renewal", "external", "certificate")
_RENEWALS = ("auth/token/renew-self", "auth/token/renew-accessor")
_IDENTITY_TOKEN = "identity/oidc/token/"  # noqa: S105 - a path
_DEVICE_TEST = "sys/audit/test"
"""The path of the entry that Vault itself writes to a new audit device."""


class Observation(NamedTuple):
    """The result of the comparison for one request."""

    application: str
    entry: Entry
    decision: Decision
    role: str = ""
    """The path of the role or key that Vault used to serve it."""
    kind: str = ""
    """One of KINDS, or empty if it is authorized as in Vault."""
    detail: str = ""


Observer = Callable[[Observation], None]


class _Difference(NamedTuple):
    """How a request's result differs. subjects: what might have changed between the request and the snapshot."""

    kind: str
    cause: str
    detail: str
    subjects: tuple[Subject, ...] = ()


class _Heading(NamedTuple):
    """What the requests of one finding share."""

    kind: str
    application: str
    cause: str
    operation: str
    route: str
    mount: str
    rule: str
    detail: str
    fix: str


@dataclass
class _Requests:
    first: datetime
    last: datetime
    count: int = 0
    paths: list[str] = field(default_factory=list)
    """The alphabetically first examples, which do not depend on the order of the files."""

    def add(self, other: _Requests) -> None:
        self.first, self.last = min(self.first, other.first), max(self.last, other.last)
        self.count += other.count
        self.paths = sorted({*self.paths, *other.paths})[:_EXAMPLES_MAX]


class Comparison:
    """Collects the differences and the coverage of a replay, and completes its report."""

    def __init__(self, inventory: Inventory, changes: Changes, report: Report, observe: Observer | None = None) -> None:
        self._observe = observe
        self._inventory = inventory
        self._changes = changes
        self._report = report
        self._groups: dict[tuple[_Heading, tuple[Subject, ...]], _Requests] = {}
        self._used_mounts: set[str] = set()
        self._used_roles: set[str] = set()
        self._batch_applications: set[str] = set()
        self._stored_roles = {role.lower(): role for role in inventory.roles}
        self._used_grants: set[tuple[str, str]] = set()
        """The rule and the capability of each request that both sides authorize."""
        self._wider_grants: dict[_Heading, Decision] = {}
        """The decision behind each finding whose fix would remove a capability."""

    def add(self, entry: Entry, decision: Decision) -> None:
        """Compare one request."""
        self._report.stored_token_requests += decision.is_stored_token
        self._report.is_recognized |= (
            bool(entry.call.accessor) or entry.mount_accessor in self._inventory.mount_accessors
        )
        if entry.call.batch and entry.verdict is Verdict.SERVED and len(self._batch_applications) < GROUPS_MAX:
            self._batch_applications.add(_name_application(entry))
        if entry.verdict is not Verdict.DENIED:
            self._used_grants.add((decision.rule, decision.operation))
        if decision.is_public and entry.verdict in (Verdict.FAILED, Verdict.DENIED):
            self.skip(entry)  # the handler checks a credential
            return
        role = self._note_coverage(entry, decision) if entry.verdict is Verdict.SERVED else ""
        missing_role = "" if role in self._inventory.roles else role
        if (difference := self._compare(entry, decision, missing_role) or _compare_size(entry)) is None:
            self._report.same += 1
        else:
            self._record(entry, decision, difference)
        if self._observe is not None:
            seen = Observation(_name_application(entry), entry, decision, role or _find_identity_role(entry))
            may_deny = decision.outcome in (DENIED, UNKNOWN) and decision.cause not in _AFTER_AUTHORIZATION
            if may_deny and entry.verdict is Verdict.FAILED:  # no finding, because it fails either way
                seen = seen._replace(kind=decision.outcome, detail=f"it failed in Vault, and {decision.detail}")
            self._observe(seen._replace(kind=difference.kind, detail=difference.detail) if difference else seen)

    def skip(self, entry: Entry) -> None:
        """Count a request that cannot be compared."""
        self._report.not_compared += 1
        if self._observe is not None and (entry.is_response or entry.call.path != _DEVICE_TEST):
            detail = "the log lacks its credential or Vault's decision"
            self._observe(Observation(_name_application(entry), entry, Decision(UNKNOWN), kind=UNKNOWN, detail=detail))

    def finish(self) -> None:
        """Add the findings and the coverage to the report."""
        merged: dict[_Heading, _Requests] = {}
        for (own, subjects), requests in self._groups.items():
            heading = own
            if (grant := self._wider_grants.get(own)) and (grant.rule, grant.operation) in self._used_grants:
                heading = own._replace(fix=suggest_fix(ALLOWED, "policy_in_use", grant))
            if (changed := self._changes.find(subjects, requests.first, requests.last)) is not None:
                detail = f"{changed} changed between the requests and the snapshot"
                fix = suggest_fix(UNKNOWN, "changed", Decision(UNKNOWN))
                heading = own._replace(kind=UNKNOWN, cause="changed", rule="", detail=detail, fix=fix)
            merged.setdefault(heading, _Requests(requests.first, requests.last)).add(requests)
        self._report.findings = [
            RequestGroup(
                **heading._asdict(),
                requests=requests.count,
                paths=tuple(requests.paths),
                first_time=format_time(requests.first),
                last_time=format_time(requests.last),
            )
            for heading, requests in sorted(merged.items(), key=lambda item: (KINDS.index(item[0].kind), item[0]))
        ]
        self._report.batch_applications = sorted(self._batch_applications)
        self._report.covered_mounts = len(self._used_mounts)
        uncovered = self._report.uncovered_mounts = sorted(self._inventory.mounts.keys() - self._used_mounts)
        prefixes = tuple(uncovered)
        self._report.uncovered_roles = sorted(
            role
            for role in self._inventory.roles
            if role.lower() not in self._used_roles and not role.startswith(prefixes)
        )

    def _note_coverage(self, entry: Entry, decision: Decision) -> str:
        """Note the mount and the role that a served request used. Return the role's path, if there is one."""
        mount = entry.call.namespace + decision.mount
        if (mount_type := self._inventory.mounts.get(mount)) is None:
            return ""
        self._used_mounts.add(mount)
        path = entry.call.path.removeprefix(decision.mount)
        if not (role := entry.has_result and find_used_role(mount_type, path, entry.role)):
            return ""
        role = mount + role
        if (stored := self._stored_roles.get(role.lower())) is None:
            return role
        self._used_roles.add(role.lower())
        return role if role in self._inventory.roles else stored

    def _compare(self, entry: Entry, decision: Decision, missing_role: str) -> _Difference | None:
        call, verdict, outcome = entry.call, entry.verdict, decision.outcome
        if verdict is Verdict.FAILED:
            if decision.ttl_s is None:
                return None  # at most the error differs
            return _Difference(ALLOWED, "renewal", "Vault rejected the renewal", _role_subjects(entry, entry.role))
        if verdict is Verdict.SERVED and not decision.route:
            return self._describe_missing_route(entry, decision)
        is_authorized = outcome == ALLOWED or decision.cause in _AFTER_AUTHORIZATION
        if outcome == UNKNOWN and (verdict is Verdict.SERVED or not is_authorized):
            return _Difference(UNKNOWN, decision.cause, decision.detail)
        if verdict is Verdict.DENIED:
            return _with_policies(entry, decision, _describe_grant(entry, decision)) if is_authorized else None
        if outcome == ALLOWED:
            if not missing_role:
                return None
            subjects = _role_subjects(entry, missing_role.rpartition("/")[2])
            return _Difference(UNSUPPORTED, "role", f"the cluster has no {missing_role}", subjects)
        if is_authorized or outcome == UNSUPPORTED:
            subjects = _role_subjects(entry, entry.role) if call.path in _RENEWALS else _mount_subjects(entry)
            return (
                _Difference(outcome, decision.cause, decision.detail, subjects) if verdict is Verdict.SERVED else None
            )
        return _with_policies(entry, decision, _Difference(DENIED, decision.cause, decision.detail))

    def _describe_missing_route(self, entry: Entry, decision: Decision) -> _Difference:
        if entry.call.path.startswith("sys/raw/") and entry.call.policies == ("root",):
            return _Difference(UNKNOWN, "raw", "a root token used sys/raw, as a rollback does, and Holdfast lacks it")
        if entry.call.path.startswith(_BUILT_IN) or not self._inventory.mounts.keys().isdisjoint(_prefixes(entry)):
            detail = decision.detail if decision.outcome == UNSUPPORTED else "Holdfast does not have this path"
            return _Difference(UNSUPPORTED, "path", detail, _mount_subjects(entry))
        return _Difference(UNSUPPORTED, "mount", "the cluster has no mount at this path", _mount_subjects(entry))

    def _record(self, entry: Entry, decision: Decision, difference: _Difference) -> None:
        call, (kind, cause, detail, subjects) = entry.call, difference
        if not (route := decision.route):
            route = _mount_point(entry)
            route += "" if cause == "mount" else call.path.removeprefix(route).partition("/")[0]
        fix = suggest_fix(kind, cause, decision)
        application, mount = _name_application(entry), decision.mount and call.namespace + decision.mount
        rule = decision.rule if kind in (DENIED, ALLOWED) else ""
        key = _Heading(kind, application, cause, call.operation, route, mount, rule, detail, fix), subjects
        if key not in self._groups and len(self._groups) >= GROUPS_MAX:
            fix = "Fix the other findings, and replay the log again."
            key = _Heading(kind, "other applications", cause, call.operation, "", "", "", cause, fix), ()
        elif (kind, cause) == (ALLOWED, "policy"):
            self._wider_grants[key[0]] = decision
        request = _Requests(entry.time, entry.time, 1, [call.namespace + call.path])
        self._groups.setdefault(key, _Requests(entry.time, entry.time)).add(request)


def format_time(time: datetime) -> str:
    """Return a time in UTC as RFC 3339, in whole seconds."""
    return time.isoformat(timespec="seconds").replace("+00:00", "Z")


def _compare_size(entry: Entry) -> _Difference | None:
    if entry.excess is None or entry.verdict is not Verdict.SERVED:
        return None
    return _Difference(UNSUPPORTED if entry.excess.is_certain else UNKNOWN, "size", entry.excess.detail)


def _find_identity_role(entry: Entry) -> str:
    call = entry.call
    if entry.verdict is not Verdict.SERVED or not call.path.startswith(_IDENTITY_TOKEN):
        return ""
    return f"{call.namespace}identity/oidc/role/{call.path.removeprefix(_IDENTITY_TOKEN)}"


def _describe_grant(entry: Entry, decision: Decision) -> _Difference:
    """Describe a request that Vault denied and the cluster authorizes."""
    if entry.call.operation == "create" and decision.operation != "create":
        return _Difference(ALLOWED, "create", 'Vault required "create", and Holdfast requires "update"')
    if not decision.rule and "root" not in decision.policies:
        return _Difference(ALLOWED, "no_policy", "Holdfast allows this path to every token")
    return _Difference(ALLOWED, "policy", "the token's policies allow the request")


def _with_policies(entry: Entry, decision: Decision, difference: _Difference) -> _Difference:
    """Complete a difference that depends on the token's policies and entity."""
    call = entry.call
    logged = {*(call.policies or ()), *call.identity_policies}
    if decision.is_stored_token and (changed := logged.symmetric_difference(decision.policies)):
        detail = f"the token's entity has gained or lost policies since: {', '.join(sorted(changed))}"
        return _Difference(UNKNOWN, "identity", detail)
    namespaces = [call.token_namespace] if call.token_namespace is not None else _ancestors(call.namespace)
    subjects = [Subject("policy", namespace + name) for namespace in namespaces for name in sorted(logged)]
    if difference.cause == "entity" or (call.entity_id and decision.uses_template):
        subjects += [Subject("identity", namespace) for namespace in namespaces]
    return difference._replace(subjects=tuple(subjects))


def _role_subjects(entry: Entry, role: str) -> tuple[Subject, ...]:
    return (Subject("role", entry.call.namespace + role.lower()),)


def _mount_subjects(entry: Entry) -> tuple[Subject, ...]:
    if entry.call.path.startswith(_BUILT_IN):
        return ()
    return Subject("mount", entry.call.namespace + _mount_point(entry)), Subject("mount")


def _mount_point(entry: Entry) -> str:
    """Return the path of the mount that served a request in Vault. Older versions do not log it, so it is guessed."""
    path, namespace = entry.call.path, entry.call.namespace
    guess = "/".join(path.split("/")[: 2 if path.startswith("auth/") else 1]) + "/"
    return entry.mount_point.removeprefix(namespace) or guess


def _prefixes(entry: Entry) -> Iterator[str]:
    return (entry.call.namespace + prefix for prefix in _ancestors(f"{entry.call.path}/"))


def _ancestors(path: str) -> list[str]:
    """Return "" and each prefix of a path that ends in "/"."""
    return ["", *(path[:end] for end, character in enumerate(path, 1) if character == "/")]


def _name_application(entry: Entry) -> str:
    """Name a request's sender by its login role, or else by what its token shows. One role can have many tokens."""
    method = entry.display_name.partition("-")[0]
    if entry.role:
        return f"{method} {entry.role}".strip()
    if entry.display_name not in ("", "token"):
        return entry.display_name
    if entry.call.policies is None:
        return "clients without a token"
    return f"tokens with the policies {', '.join(entry.call.policies) or 'of their entity'}"

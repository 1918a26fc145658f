"""Replays recent requests against the stored policies and against a draft, and reports the decisions that differ.

Nodes return distinct requests with counts, not entries. Each is evaluated with the stored policy and with the draft. A
constraint on a hashed value is removed from the deciding rule and recorded as an assumption. A denial is then certain,
equal assumptions mean no change, and any other assumption of the draft means "unknown". Addresses and times multiply
the groups, so the log is searched again for them only if a deciding rule has such a condition.

A token's ceilings are in its entries (`auth.limited_by`), and are evaluated with the draft like its own policies.
A request that a network rule or an engine denies today is unchanged, whatever the draft says.
"""

import asyncio
import dataclasses
import enum
import re
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from time import monotonic
from typing import Any, NamedTuple

import msgspec

from holdfast.common.hcl import plain
from holdfast.core.access.evaluator import Evaluation, Routes, Services, Unknowns
from holdfast.core.access.other_denials import find_network_rule, find_restriction
from holdfast.core.access.token_access import load_entity, token_scope
from holdfast.core.audit_search.lines import Limit, parse_address
from holdfast.core.audit_search.messages import DENIED, SUCCESS, Filter, Query, Result
from holdfast.core.audit_search.parameters import describe_coverage, requested_period, requested_timeout_s
from holdfast.core.identity.names import add_names
from holdfast.core.identity_templates import Subject
from holdfast.core.mounts.vault_rights import needs_create
from holdfast.core.namespaces.table import Namespaces, stored_namespaces
from holdfast.core.plugin import Caller, HandlerContext, Operation
from holdfast.core.policy.acl import AccessRequest, Acl, Decision, MergedRules, Reason
from holdfast.core.policy.conditions import Conditions
from holdfast.core.policy.evaluation import Evaluator, FilteredList
from holdfast.core.policy.rules import Capability
from holdfast.core.policy.store import allows_slashes, policy_name, policy_text
from holdfast.core.policy_names import POLICY_FOLDER, WRAPPING_POLICY
from holdfast.core.tokens import ROOT_POLICY
from holdfast.core.vault_mode_setting import is_vault_mode
from holdfast.proto.errors import InvalidArgument
from holdfast.storage.feature_level import FeatureLevel
from holdfast.storage.transaction import Transaction

DEFAULT_HOURS = 24

_SEARCH_SHARE = 0.6
"""The part of the remaining time that a search of the audit log may use. Evaluation uses the rest."""

_REQUESTS_PER_ITERATION = 8
"""The number of distinct requests that are evaluated before yielding to other tasks."""

_PUTS = (Operation.CREATE, Operation.UPDATE)

_LOGIN_METADATA = re.compile(r"identity\.entity\.aliases\.[^.}]+\.metadata\.")
_GROUPS = re.compile(r"identity\.(entity\.)?groups\.")


class Change(enum.StrEnum):
    """How a draft changes the decision on a request, in the order in which changes are reported."""

    NEWLY_DENIED = "newly_denied"
    UNKNOWN = "unknown"
    NEWLY_ALLOWED = "newly_allowed"
    UNCHANGED = "unchanged"


class _Request(NamedTuple):
    """What the audit log shows of a request. The names are those of `lines.GROUP_FIELDS`.

    The client's address and the time are loaded only if a rule depends on them, because they multiply the groups.
    The ceilings are loaded only at a feature level at which every node can group by them.
    """

    namespace: str
    path: str
    operation: str
    display_name: str
    entity_id: str
    outcome: str
    policies: tuple[str, ...]
    token_namespace: str
    parameters: str
    wrap_ttl: int
    effect_paths: tuple[str, ...]
    remote_address: str = ""
    minute: str = ""
    limited_by: str = "[]"


_OPTIONAL = tuple(_Request._field_defaults)
_ALWAYS = _Request._fields[: -len(_OPTIONAL)]


class _Verdict(NamedTuple):
    """A change and its explanation. line: the line of the draft's deciding rule, or 0."""

    change: Change
    detail: str = ""
    line: int = 0


_UNCHANGED = _Verdict(Change.UNCHANGED)


class _Holder(NamedTuple):
    """One of the sets of policies that must each allow a request: the token's own, or a ceiling."""

    policies: tuple[str, ...]
    stored: Acl
    drafted: Acl
    subject: Subject | None
    has_lost_entity: bool
    """The entity that filled its templates is deleted or disabled."""


@dataclass(frozen=True)
class _Side:
    """The best decision that one set of policies can reach, and the constraints that it assumes to be met."""

    decision: Decision
    assumptions: list[tuple[Any, ...]]
    list_filters: frozenset[FilteredList]

    @property
    def level(self) -> int:
        """2 if the request is allowed, 1 if it needs MFA or approval, and 0 if it is denied."""
        return 2 if self.decision.allowed else int(self.decision.reason in (Reason.SECOND_FACTOR, Reason.APPROVAL))

    @property
    def is_certain(self) -> bool:
        """Whether the decision is the same whatever the unknown details are."""
        return not self.level or not self.assumptions


async def analyze_draft(services: Services, ctx: HandlerContext, txn: Transaction) -> dict[str, Any]:
    """Compare a draft with the stored policy of the same name, on the requests of the tokens that it applied to."""
    deadline = monotonic() + requested_timeout_s(ctx)
    name = policy_name(ctx.data["name"].lower())
    if name in (ROOT_POLICY, WRAPPING_POLICY):
        raise InvalidArgument(f"the policy {name} cannot be changed", field="name")
    shared = txn.view(ctx.scope.shared())
    stored = policy_text(name, await shared.get(f"{POLICY_FOLDER}/{name}")) or ""
    has_slashes = await allows_slashes(shared, name, stored)
    draft = await services.policies.compile_draft(name, plain(ctx.data["policy"]), allows_slashes=has_slashes)
    start, end = requested_period(ctx, DEFAULT_HOURS)
    replay = _Replay(services, ctx, txn, await stored_namespaces(txn), name, draft)
    if await txn.feature_level() >= FeatureLevel.V0_10:
        replay.needed_fields.add("limited_by")
    while True:  # at most once more for each optional field
        fields = (*_ALWAYS, *sorted(replay.needed_fields))
        query = Query(filter=Filter(policy=name), start=start, end=end, groupings=(fields,))
        result = await services.search.search(txn, ctx.scope, query, max(0, deadline - monotonic()) * _SEARCH_SHARE)
        if (report := await replay.run(fields, result, deadline, ctx.data["limit"])) is not None:
            return report | describe_coverage(query, result)


class _Replay:
    """Evaluates logged requests with and without the draft. needed_fields: the optional fields that rules depend on."""

    def __init__(
        self, services: Services, ctx: HandlerContext, txn: Transaction, namespaces: Namespaces, name: str, draft: Acl
    ) -> None:
        self._services, self._ctx, self._txn, self._namespaces = services, ctx, txn, namespaces
        self._scope, self._name, self._draft = ctx.scope, name, draft
        self.needed_fields: set[str] = set()

    async def run(self, fields: tuple[str, ...], result: Result, deadline: float, limit: int) -> dict[str, Any] | None:
        """Return the report, or None if the groups lack a field that a rule depends on."""
        counts = dict.fromkeys(Change, 0)
        counts[Change.UNKNOWN] = skipped = result.total - sum(group.count for group in result.groups[0])
        changes: dict[tuple[Any, ...], dict[str, Any]] = {}
        for index, group in enumerate(result.groups[0]):
            if monotonic() > deadline:
                counts[Change.UNKNOWN] += group.count
                skipped += group.count
                continue
            if index % _REQUESTS_PER_ITERATION == 0:
                await asyncio.sleep(0)
            request = _Request(**dict(zip(fields, group.key, strict=True)))
            verdict = await self._txn.unchecked(self._compare(request))
            if not self.needed_fields.issubset(fields):
                return None
            if verdict is None:
                continue
            counts[verdict.change] += group.count
            if verdict.change is not Change.UNCHANGED:
                about = dict(zip(_ALWAYS[:5], request[:5], strict=True)) | {"detail": verdict.detail}
                new = {"change": verdict.change.value, **about, "line": verdict.line, "count": 0, "last": ""}
                change = changes.setdefault((*request[:5], *verdict), new)
                change["count"], change["last"] = change["count"] + group.count, max(change["last"], group.last)
        order = list(Change)
        ranked = sorted(changes.values(), key=lambda change: (order.index(change["change"]), -change["count"]))
        await add_names(self._txn, self._scope, self._scope, ranked[:limit])
        return {
            "requests": sum(counts.values()),
            **{change.value: count for change, count in counts.items()},
            "not_evaluated": skipped,
            "changes": ranked[:limit],
            "truncated": bool(skipped) or len(ranked) > limit,
        }

    async def _compare(self, request: _Request) -> _Verdict | None:
        """Return how the draft changes a decision, or None if this namespace's policy does not govern the request."""
        caller_scope = token_scope(self._namespaces, request.token_namespace, request.namespace)
        if caller_scope != self._scope and (caller_scope is not None or request.token_namespace):
            return None  # a policy with the same name in another namespace
        target = self._namespaces.scope(request.namespace)
        if target is None:
            return _Verdict(Change.UNKNOWN, "the request's namespace has been deleted")
        routes, operation = await Routes.load(self._services, self._txn, target), Operation(request.operation)
        route = routes.match(request.path, operation)
        if route is not None and (route.spec.unauthenticated or route.spec.every_token):
            return None
        if ROOT_POLICY in request.policies:
            return _UNCHANGED
        operations: tuple[Operation, ...] = (operation,)
        if operation in _PUTS and route is not None:  # the older log format has `update` for both
            may_create = needs_create(route.endpoint, route.spec, vault_mode=await is_vault_mode(self._txn))
            operations = _PUTS if may_create else (Operation.UPDATE,)
        limits = (Limit(request.policies), *msgspec.json.decode(request.limited_by, type=tuple[Limit, ...]))
        holders = [await self._load_holder(one.policies, one.entity_id or request.entity_id) for one in limits]
        verdict = await self._evaluate(request, routes, operations, holders)
        if verdict.change is Change.UNCHANGED or await self._is_denied_anyway(request, routes, holders):
            return _UNCHANGED
        if caller_scope is None:
            return _Verdict(Change.UNKNOWN, "an older release did not record which namespace the token belongs to")
        return verdict

    async def _is_denied_anyway(self, request: _Request, routes: Routes, holders: Sequence[_Holder]) -> bool:
        """Return whether a network rule or the engine denies a request. Without an address, every network rule does."""
        access = _to_access(request, Operation(request.operation))
        if await find_network_rule(self._services, self._ctx, self._txn, routes, access):
            self.needed_fields.add("remote_address")
            return True
        restriction = await find_restriction(self._services, self._ctx, self._txn, routes, access)
        callers = (Caller(policies=one.policies, facts=one.subject) for one in holders if not one.has_lost_entity)
        return restriction is not None and any(map(restriction.denies, callers))

    async def _evaluate(
        self, request: _Request, routes: Routes, operations: tuple[Operation, ...], holders: Sequence[_Holder]
    ) -> _Verdict:
        prefix = routes.scope.path.removeprefix(self._scope.path)
        unknowns = Unknowns(values=True, names=not request.parameters, wrapping=request.outcome != SUCCESS)
        pairs: list[tuple[_Side, _Side]] = []
        for operation in operations:
            sides = []
            for evaluations in self._begin_evaluations(holders, prefix, unknowns):
                outcome = await _combine(evaluations, routes).explain(_to_access(request, operation))
                for rule in (rule for one in evaluations for rule in one.rules):
                    self._note_conditions(rule.conditions)
                assumptions = [assumption for one in evaluations for assumption in one.assumptions]
                sides.append(_Side(outcome.decision, assumptions, frozenset(outcome.list_filters)))
            pairs.append((sides[0], sides[1]))
        if request.outcome != DENIED:  # the target's state was one in which the stored policies allow the request
            pairs = [pair for pair in pairs if pair[0].level] or pairs
        verdicts = [self._judge(request, *pair) for pair in pairs]
        if any(verdict.change is not verdicts[0].change for verdict in verdicts):
            return _Verdict(Change.UNKNOWN, "the audit log does not show whether the request was a create or an update")
        paths = [prefix + path for path in (request.path, *request.effect_paths)]
        if any(one.has_lost_entity and _depends_on_subject((one.stored, one.drafted), paths) for one in holders):
            return _Verdict(Change.UNKNOWN, "a template may match, and the caller's entity is deleted or disabled")
        if holders[0].has_lost_entity and verdicts[0].change is Change.NEWLY_ALLOWED:
            return _Verdict(Change.UNKNOWN, "the draft allows it, but the caller's entity is deleted or disabled")
        is_as_logged = any(before.level for before, _ in pairs) is (request.outcome != DENIED)
        is_unaffected = is_as_logged and verdicts[0].change is Change.UNCHANGED
        for holder in holders:
            stored, drafted = (_find_unlogged(acl, holder.subject, paths) for acl in (holder.stored, holder.drafted))
            if stored != drafted or (stored and not is_unaffected):
                return _Verdict(Change.UNKNOWN, "a template may match, and the audit log lacks its value at the login")
        may_be_served = verdicts[0].change is not Change.NEWLY_DENIED and any(after.level for _, after in pairs)
        if may_be_served and await self._handler_checks_differ(request, routes, holders, prefix):
            return _Verdict(Change.UNKNOWN, "the draft changes the rule on a path that this request affects indirectly")
        return verdicts[0]

    async def _load_holder(self, names: tuple[str, ...], entity_id: str) -> _Holder:
        policies = self._services.policies
        stored = drafted = await policies.acl(self._txn, self._scope, names)
        if self._name in names:
            others = [name for name in names if name != self._name]
            drafted = await policies.combine(self._txn, self._scope, others, self._draft)
        entity = await load_entity(self._txn, self._scope, entity_id)
        return _Holder(names, stored, drafted, entity.subject if entity else None, bool(entity_id) and entity is None)

    def _begin_evaluations(
        self, holders: Sequence[_Holder], prefix: str, unknowns: Unknowns
    ) -> tuple[list[Evaluation], list[Evaluation]]:
        """Return an evaluation for each holder with the stored policy, and one for each with the draft."""
        policies = self._services.policies
        return (
            [Evaluation(policies, one.stored, one.subject, prefix, unknowns) for one in holders],
            [Evaluation(policies, one.drafted, one.subject, prefix, unknowns) for one in holders],
        )

    async def _handler_checks_differ(
        self, request: _Request, routes: Routes, holders: Sequence[_Holder], prefix: str
    ) -> bool:
        """Return whether the rules differ on an object that only the request's handler could name, as in an import."""
        route = routes.match(request.path, Operation(request.operation)) if request.effect_paths else None
        specs = () if route is None else route.spec.operations.values()
        if not any(declared.via.in_handler for spec in specs for declared in spec.effects):
            return False
        for pair in zip(*self._begin_evaluations(holders, prefix, Unknowns()), strict=True):
            evaluators = [one.evaluator(routes) for one in pair]
            for index, path in enumerate(request.effect_paths, 1):
                before, after = [(await one.decide(AccessRequest(path, Operation.READ))).deciding for one in evaluators]
                if _restrictions(before) != _restrictions(after):
                    return True
                if index % _REQUESTS_PER_ITERATION == 0:
                    await asyncio.sleep(0)
        return False

    def _judge(self, request: _Request, before: _Side, after: _Side) -> _Verdict:
        """Compare two decisions. If the first depends on unknown details, the recorded outcome settles it."""
        rule = after.decision.deciding
        line = next((source.rule.line for source in (rule.sources if rule else ()) if source.policy == self._name), 0)
        if before.level and before.level == after.level and before.list_filters != after.list_filters:
            if not after.list_filters:
                return _Verdict(Change.NEWLY_ALLOWED, "the list is no longer filtered", line)
            return _Verdict(Change.UNKNOWN, "the list gets a new filter, and the audit log lacks its entries", line)
        is_same_reason = before.decision.reason is after.decision.reason
        if not (before.level or after.level) or (is_same_reason and before.assumptions == after.assumptions):
            return _UNCHANGED
        before_level = before.level if before.is_certain or request.outcome != DENIED else 0
        if after.level < before_level or (after.level == before_level == 1 and not is_same_reason):
            return _Verdict(Change.NEWLY_DENIED, after.decision.detail, line)
        if not after.is_certain:
            subject = "the wrapping TTL" if after.assumptions[0][0] == "wrapping" else "parameter values"
            return _Verdict(Change.UNKNOWN, f"the rule restricts {subject}, which the audit log does not show", line)
        if after.level > before_level:
            return _Verdict(Change.NEWLY_ALLOWED, after.decision.detail or "the rule allows it", line)
        return _UNCHANGED

    def _note_conditions(self, conditions: tuple[Conditions, ...]) -> None:
        if any(condition.networks for condition in conditions):
            self.needed_fields.add("remote_address")
        if any(condition.windows for condition in conditions):
            self.needed_fields.add("minute")


def _combine(evaluations: Sequence[Evaluation], routes: Routes) -> Evaluator:
    """Return the evaluator for a token's own policies, which come first, and its ceilings."""
    own, *ceilings = evaluations
    return own.evaluator(routes, [ceiling.decide for ceiling in ceilings])


def _to_access(request: _Request, operation: Operation) -> AccessRequest:
    parameters = msgspec.json.decode(request.parameters or "{}")
    if not operation.writes and parameters == {"watch": True}:  # the mark of a watch, which is authorized like a read
        parameters = {}
    return AccessRequest(
        request.path,
        operation,
        parameters,
        wrap_s=request.wrap_ttl or None,
        address=f"{parse_address(request.remote_address) or ''}:0",
        now=datetime.fromisoformat(f"{request.minute}Z") if request.minute else None,
    )


def _restrictions(rule: MergedRules | None) -> object:
    """Return a rule without its position in a policy, for comparison."""
    return rule and dataclasses.replace(rule, sources=())


def _depends_on_subject(acls: Sequence[Acl], paths: list[str]) -> bool:
    """Return whether a template might match one of the paths."""
    return any(acl.depends_on_subject(AccessRequest(path, Operation.READ)) for acl in acls for path in paths)


def _find_unlogged(acl: Acl, subject: Subject | None, paths: list[str]) -> set[tuple[str, frozenset[Capability]]]:
    """Return the templated rules that might match one of the paths with a value that the stored entity does not have.

    A token has the alias metadata of its own login, and some ceilings have the lapsed groups as well.
    """
    if subject is None:
        return set()
    return {
        (rule.pattern, rule.capabilities)
        for rule in (source.rule for source in acl.unfilled)
        if (_LOGIN_METADATA.search(rule.pattern) or (subject.lapsed_groups and _GROUPS.search(rule.pattern)))
        and _depends_on_subject([Acl({"": [rule]})], paths)
    }

"""Finds the policies, groups, entities, roles and tokens that allow an operation on a path.

Every policy, group, entity, role and token is evaluated, with one verdict per policy set unless a template may match.
An engine that denies requests itself supplies the denial as a predicate (`plugin/internal/restrictions.py`), which is
loaded once.
"""

import asyncio
import dataclasses
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing
from functools import partial
from time import monotonic
from typing import Any

from holdfast.core.access.evaluator import Evaluation, Routes, Services
from holdfast.core.access.other_denials import find_network_rule, find_restriction
from holdfast.core.access.roles import list_roles
from holdfast.core.audit_search.parameters import requested_timeout_s
from holdfast.core.identity import identity_prefix, policies_of, with_identity
from holdfast.core.identity.directory import Directory
from holdfast.core.identity.effective_identity import with_lapsed_groups
from holdfast.core.identity.membership import groups_of
from holdfast.core.identity.names import add_names
from holdfast.core.identity_templates import UNKNOWN, Subject
from holdfast.core.mounts.paths import split
from holdfast.core.mounts.scope import Scope
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import Caller, HandlerContext, Operation, StorageView
from holdfast.core.plugin.forms import matches
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.internal.restrictions import Restriction
from holdfast.core.plugin.names import scan
from holdfast.core.plugin.walking import scan_tree
from holdfast.core.policy.acl import AccessRequest, Acl, Filled, Reason, Source
from holdfast.core.policy.evaluation import Decider, operation_spec
from holdfast.core.policy.kv_paths import resolve_api_path
from holdfast.core.policy.rules import Capability
from holdfast.core.policy_names import DEFAULT_POLICY, policy_prefix
from holdfast.core.tokens import ROOT_POLICY, AuthenticatedToken, TokenEntry, global_store, tokens_prefix
from holdfast.core.tokens import roles as token_roles
from holdfast.core.tokens.store import by_hash
from holdfast.proto.errors import Fatal, PermissionDenied
from holdfast.storage.transaction import Transaction

_MARKER = "\0"
"""Stands for a directive in a pattern."""

_SPAN_MAX = 16
"""The number of segments up to which a template's value is guessed from a path."""

KINDS = ("policies", "groups", "entities", "roles", "tokens")

_CONDITIONAL = frozenset(
    (Reason.PARAMETER, Reason.WRAPPING, Reason.NETWORK, Reason.TIME, Reason.SECOND_FACTOR, Reason.APPROVAL)
)
"""The denials that a different request by the same caller can avoid."""

_RECORDS_PER_ITERATION = 32
"""The number of records that are evaluated before yielding to other tasks."""

_VERDICTS_MAX = 10_000
"""The number of policy sets whose verdict is cached during an analysis."""

Verdict = dict[str, Any] | None
"""The response fields that describe a grant, or None for no access."""

Candidates = AsyncGenerator[dict[str, Any] | None]
"""Yields the description of each object that has access, and None for each other object."""


async def analyze_path(services: Services, ctx: HandlerContext, txn: Transaction) -> dict[str, Any]:
    """Examine the request's namespace, and its descendants down to the one that contains the path."""
    deadline = monotonic() + requested_timeout_s(ctx)
    operation, path = Operation(ctx.data["operation"] or "read"), ctx.data["path"].removeprefix("/")
    split(path, operation)
    path, path_notes = await resolve_api_path(txn, ctx.scope, path, operation)
    namespaces = await stored_namespaces(txn)
    target = namespaces.locate(ctx.scope.path, path)
    namespaces.check_open(target.scope)
    routes = await Routes.load(services, txn, target.scope)
    found: dict[str, list[dict[str, Any]]] = {kind: [] for kind in KINDS}
    totals, problems = dict.fromkeys(KINDS, 0), list[str]()
    access = AccessRequest(target.path, operation)
    restriction = await find_restriction(services, ctx, txn, routes, access)
    for scope in filter(ctx.scope.contains, namespaces.from_root(target.scope)):
        holders = _Holders(services, ctx, txn, scope, routes, access, problems, restriction=restriction)
        for kind in KINDS:
            async with aclosing(holders.candidates(kind)) as candidates:
                examined = 0
                while monotonic() < deadline and (item := await txn.unchecked(anext(candidates, False))) is not False:
                    if isinstance(item, dict):
                        totals[kind] += 1
                        if len(found[kind]) < ctx.data["limit"]:
                            found[kind].append(item)
                    if (examined := examined + 1) % _RECORDS_PER_ITERATION == 0:
                        await asyncio.sleep(0)
            if monotonic() >= deadline:
                problems.append(f"not all {kind} of {scope.path or 'the root namespace'} were examined: time ran out")
    for items in found.values():
        items.sort(key=lambda item: (item["namespace"], item.get("name") or item.get("display_name") or ""))
    await add_names(txn, ctx.caller.scope, ctx.scope, found["tokens"])
    await add_names(txn, ctx.caller.scope, ctx.scope, found["entities"], id_field="id")
    notes = [*path_notes, *problems, *_general_notes(ctx.scope, routes, target.path, operation)]
    if network_rule := await find_network_rule(services, ctx, txn, routes, access):
        notes.append(f"{network_rule} limits this path to its CIDRs, for all who are listed")
    if restriction is not None:
        notes.append(f"{restriction.name} has denials for this operation, so those whom it denies are not listed")
    summary = {"path": path, "operation": operation.value, "totals": totals, "complete": not problems, "notes": notes}
    return summary | found


def _general_notes(scope: Scope, routes: Routes, path: str, operation: Operation) -> list[str]:
    notes = ["batch tokens are not stored, so only the roles and entities that grant their policies are listed"]
    if not scope.is_root:
        notes.append("tokens of parent namespaces can have access too: run the analysis in the root namespace")
    route = routes.match(path, operation)
    if route is None:
        notes.append("no mount serves this path")
    elif route.spec.unauthenticated or route.spec.every_token:
        notes.append("policies do not apply to this path: it requires no token, or allows every token")
    elif (spec := operation_spec(route, operation)) is not None and spec.delegates:
        notes.append("this path needs no grant: every token may use it, unless a rule denies it")
    return notes


class _Holders:
    """Evaluates one request for the objects of one namespace. problems: receives what could not be examined."""

    def __init__(
        self,
        services: Services,
        ctx: HandlerContext,
        txn: Transaction,
        scope: Scope,
        routes: Routes,
        access: AccessRequest,
        problems: list[str],
        *,
        restriction: Restriction | None,
    ) -> None:
        self._restriction = restriction
        self._services, self._ctx, self._txn = services, ctx, txn
        self._scope, self._routes, self._access = scope, routes, access
        self._problems = problems
        self._prefix = routes.scope.path.removeprefix(scope.path)
        self._identities = txn.view(identity_prefix(scope))
        self._verdicts: dict[tuple[str, ...], Verdict] = {}
        self._granting: dict[str, dict[str, Any]] = {}

    def candidates(self, kind: str) -> Candidates:
        """Return the objects of one of KINDS. Policies must be examined before roles."""
        generators = self._policies, self._groups, self._entities, self._roles, self._tokens
        return generators[KINDS.index(kind)]()

    async def _policies(self) -> Candidates:
        names = {name async for name in scan_tree(self._txn.view(policy_prefix(self._scope)), "")}
        for name in sorted({*names, DEFAULT_POLICY}):
            if verdict := await self._evaluate_for_any_entity((name,)):
                self._granting[name] = verdict
            yield verdict and {"name": name, **verdict}

    async def _groups(self) -> Candidates:
        async for id_ in scan(self._identities, "group"):
            direct, inherited = await groups_of(Directory(self._identities), (id_,))
            policies = tuple(sorted({name for group in (*direct, *inherited) for name in group.policies}))
            verdict = await self._evaluate_for_any_entity(policies)
            yield verdict and {"id": id_, "name": direct[0].name, "policies": list(policies), **verdict}

    async def _entities(self) -> Candidates:
        async for id_ in scan(self._identities, "entity"):
            try:
                entity = await policies_of(self._identities, id_)
            except PermissionDenied:  # disabled, or deleted meanwhile
                yield None
                continue
            entry = TokenEntry(accessor="", policies=(), created=self._ctx.now, entity_id=id_)
            token = with_lapsed_groups(AuthenticatedToken("", entry, self._scope, entity))
            verdict = await self._evaluate_with_ceilings(token)
            verdict = self._restrict(verdict, Caller(policies=entity.policies, facts=entity.subject))
            yield verdict and {
                "id": id_,
                "name": entity.subject.name,
                "policies": list(entity.policies),
                "policy_sources": {name: list(sources) for name, sources in entity.sources.items()},
                **verdict,
            }

    async def _roles(self) -> Candidates:
        store = self._txn.view(tokens_prefix(self._scope))
        async for name in scan(store, "role"):
            role = await token_roles.load(store, name)
            # The creator of a token chooses among the role's policies, so any one of them is enough.
            policies = (
                [] if role is None or not role.decides else [*filter(role.allows, (ROOT_POLICY, *self._granting))]
            )
            verdict = await self._evaluate_for_any_entity(tuple(policies[:1]))
            path = f"auth/token/roles/{name}"
            yield verdict and {"path": path, "type": "token", "name": name, "policies": policies, **verdict}
        table = (await Routes.load(self._services, self._txn, self._scope)).table
        auth_mounts = {
            mount.path: mount for mount in self._services.mounted(table, self._scope) if mount.kind == "auth"
        }
        for path in sorted(path for path in table.mounts if path.startswith("auth/")):
            problem = f"the roles of {self._scope.path}{path} were not all examined"
            if (mount := auth_mounts.get(path)) is None:
                self._problems.append(f"{problem}: this node lacks its plug-in")
                continue
            try:
                async for found in list_roles(self._ctx, self._txn.view(mount.view_prefix), self._scope, mount):
                    verdict = await self._evaluate_for_any_entity(found.policies)
                    about = {"path": path + found.path, "type": mount.engine.type, "name": found.name}
                    yield verdict and {**about, "policies": list(found.policies), **verdict}
            except Fatal:
                raise
            except Exception as error:  # noqa: BLE001  (a plug-in may raise anything; its message may contain secrets)
                self._problems.append(f"{problem}: reading them raised {type(error).__name__}")

    async def _tokens(self) -> Candidates:
        for store in (self._txn.view(tokens_prefix(self._scope)), global_store.view_of(self._txn, self._scope)):
            async for candidate in self._tokens_in(store):
                yield candidate

    async def _tokens_in(self, store: StorageView) -> Candidates:
        mounted = (await Routes.load(self._services, self._txn, self._scope)).table.auth_uuids
        async for token_hash in scan(store, "id"):
            token = await by_hash(store, token_hash, now=self._ctx.now, mounted=mounted)
            if token is None:
                yield None
                continue
            try:
                token = await with_identity(self._txn, dataclasses.replace(token, scope=self._scope))
            except PermissionDenied:  # its entity is disabled or deleted
                yield None
                continue
            entry, policies = token.entry, token.policies
            verdict = await self._evaluate_token(token)
            yield verdict and {
                "accessor": entry.accessor,
                "display_name": entry.display_name,
                "entity_id": entry.entity_id,
                "policies": list(policies),
                "expire_time": entry.expires and rfc3339(entry.expires),
                **verdict,
            }

    async def _evaluate_token(self, token: AuthenticatedToken) -> Verdict:
        """Return what a token may do, with its ceilings and its networks."""
        caller = token.caller
        verdict = await self._evaluate_with_ceilings(token)
        if not verdict or (self._restriction and self._restriction.denies(caller)):
            return None
        if token.entry.bound_cidrs and verdict["access"] == "allowed":
            detail = f"the token works only from {', '.join(token.entry.bound_cidrs)}"
            return verdict | {"access": "conditional", "detail": detail}
        return verdict

    async def _evaluate_with_ceilings(self, token: AuthenticatedToken) -> Verdict:
        caller = token.caller
        verdict = await self._evaluate(caller.policies, caller.facts)
        if verdict and token.ceilings:
            policies = self._services.policies
            acl = await policies.acl(self._txn, self._scope, caller.policies)
            ceilings = [partial(policies.decide, self._txn, ceiling) for ceiling in token.ceilings]
            verdict = await self._run(Evaluation(policies, acl, caller.facts, self._prefix), ceilings)
        return verdict

    async def _evaluate(self, policies: tuple[str, ...], subject: Subject | None) -> Verdict:
        """Return what a set of policies allows a caller with this identity."""
        if ROOT_POLICY in policies:
            return self._describe("allowed", "the root policy allows everything", "", [{"policy": "root", "line": 0}])
        if policies in self._verdicts:
            return self._verdicts[policies]
        acl = await self._services.policies.acl(self._txn, self._scope, policies)
        evaluation = Evaluation(self._services.policies, acl, subject, self._prefix)
        verdict = await self._run(evaluation)
        if not evaluation.used_subject and len(self._verdicts) < _VERDICTS_MAX:
            self._verdicts[policies] = verdict
        return verdict

    def _restrict(self, verdict: Verdict, caller: Caller) -> Verdict:
        """Apply the engine's restriction to a caller that may have further policies, or an unknown entity."""
        if not verdict or self._restriction is None or ROOT_POLICY in caller.policies:
            return verdict
        if self._restriction.always_denies(caller):
            return None
        detail = f"{self._restriction.name} may deny it, depending on the token's entity and other policies"
        return verdict | {"access": "conditional", "detail": detail} if verdict["access"] == "allowed" else verdict

    async def _evaluate_for_any_entity(self, policies: tuple[str, ...]) -> Verdict:
        """Return what a set of policies allows if the caller's identity is unknown."""
        return self._restrict(await self._evaluate_with_templates(policies), Caller(policies=policies))

    async def _evaluate_with_templates(self, policies: tuple[str, ...]) -> Verdict:
        """Return what a set of policies allows a caller whose identity may fit their templates."""
        if not policies:
            return None
        if verdict := await self._evaluate(policies, None):
            return verdict
        acl = await self._services.policies.acl(self._txn, self._scope, policies)
        path = self._prefix + self._access.path
        if not acl.depends_on_subject(AccessRequest(path, self._access.operation)):
            return None
        for across_segments in sorted({False, *(source.allows_slashes for source in acl.unfilled)}):
            rendered = await self._services.policies.render(
                acl, partial(_render_all, acl, path, across_segments=across_segments)
            )
            if verdict := await self._run(Evaluation(self._services.policies, rendered, None, self._prefix)):
                break
        detail = "the rule is a template: it applies only to an entity whose attributes fit this path"
        return verdict and verdict | {"access": "conditional", "detail": detail}

    async def _run(self, evaluation: Evaluation, ceilings: Sequence[Decider] = ()) -> Verdict:
        decision = (await evaluation.evaluator(self._routes, ceilings).explain(self._access)).decision
        if decision.deciding is None or not (decision.allowed or decision.reason in _CONDITIONAL):
            return None
        sources = decision.deciding.sources
        return self._describe(
            "allowed" if decision.allowed else "conditional",
            decision.detail or "the rule allows it",
            sources[0].rule.pattern,
            [{"policy": source.policy, "line": source.rule.line} for source in sources],
        )

    def _describe(self, access: str, detail: str, rule: str, sources: Sequence[dict[str, Any]]) -> dict[str, Any]:
        return {"access": access, "detail": detail, "namespace": self._scope.path, "rule": rule, "granted_by": sources}


def _render_all(acl: Acl, path: str, *, across_segments: bool) -> Filled:
    """Render each templated rule that can grant access, with values that are taken from a path.

    across_segments: with values that contain slashes, in the policies that allow them.
    """

    def pattern_of(source: Source) -> str | None:
        rule = source.rule
        render = _render_across_segments if across_segments and source.allows_slashes else _render_to_match
        if rule.template is None or UNKNOWN in rule.template.parts or Capability.DENY in rule.capabilities:
            return None
        shape = "".join(part if isinstance(part, str) else _MARKER for part in rule.template.parts)
        return render(shape.split("/"), path.split("/"))

    return tuple(pattern_of(source) for source in acl.unfilled)


def _render_across_segments(shape: list[str], segments: list[str]) -> str | None:
    """Like `_render_to_match`, but a value may consist of several segments."""
    rendered: dict[int, list[str]] = {0: []}  # by the number of the path's segments that it matches
    for segment in shape:
        star, glob = "*" if segment.endswith("*") else "", "*" if segment == "+" else segment.replace(_MARKER, "*")
        starts, rendered = rendered, {}
        for start, before in starts.items():
            for end in range(start + 1, min(len(segments), start + (_SPAN_MAX if _MARKER in segment else 1)) + 1):
                text = "/".join(segments[start:end])
                if matches(glob, text) and (text or _MARKER not in segment):
                    rendered[end] = [*before, text + star if _MARKER in segment else segment]
    return "/".join(rendered[max(rendered)]) if rendered else None


def _render_to_match(shape: list[str], segments: list[str]) -> str | None:
    """Render a pattern with a path's own segments wherever they fit the template."""
    for index, segment in enumerate(shape):
        if _MARKER in segment:
            if (
                index >= len(segments)
                or not segments[index]
                or not matches(segment.replace(_MARKER, "*"), segments[index])
            ):
                return None
            shape[index] = segments[index] + ("*" if segment.endswith("*") else "")
    return "/".join(shape)

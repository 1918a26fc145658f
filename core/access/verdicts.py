"""Decides whether a holder of policies may make one request.

There is one verdict per policy set unless a template may match. An engine that denies requests itself supplies the
denial as a predicate (`plugin/internal/restrictions.py`), which is loaded once.
"""

from collections.abc import Sequence
from functools import partial
from typing import Any

from holdfast.core.access.evaluator import Evaluation, Routes, Services
from holdfast.core.access.holders import Holder
from holdfast.core.identity_templates import UNKNOWN, Subject
from holdfast.core.mounts.scope import Scope
from holdfast.core.plugin import Caller
from holdfast.core.plugin.forms import matches
from holdfast.core.plugin.internal.restrictions import Restriction
from holdfast.core.plugin.names import paced
from holdfast.core.policy.acl import AccessRequest, Acl, Filled, Reason, Source
from holdfast.core.policy.asked_paths import ANY_NAME
from holdfast.core.policy.evaluation import Decider
from holdfast.core.policy.rules import Capability
from holdfast.core.tokens import ROOT_POLICY, AuthenticatedToken
from holdfast.storage.transaction import Transaction

_MARKER = "\0"
"""Stands for a directive in a pattern."""

_SPAN_MAX = 16
"""The number of segments up to which a template's value is guessed from a path."""

_CONDITIONAL = frozenset(
    (Reason.PARAMETER, Reason.WRAPPING, Reason.NETWORK, Reason.TIME, Reason.SECOND_FACTOR, Reason.APPROVAL)
)
"""The denials that a different request by the same caller can avoid."""

_VERDICTS_MAX = 10_000
"""The number of policy sets whose verdict is cached during an analysis."""

Verdict = dict[str, Any] | None
"""The response fields that describe a grant, or None for no access."""


async def load_rules(services: Services, txn: Transaction, holder: Holder) -> list[Acl]:
    """Return the rules on which a holder's verdicts depend: its own, and those of its token's ceilings.

    If its identity is unknown, a template's value stands for any name.
    """
    policies = services.policies
    if (token := holder.token) is not None:
        return [await policies.acl(txn, one.scope, one.policies, one.caller.facts) for one in (token, *token.ceilings)]
    sets = [(name,) for name in holder.policies] if holder.is_choice else [holder.policies]
    acls = [await policies.acl(txn, holder.scope, names) async for names in paced(sets)]
    filled = [await policies.render(acl, partial(_render_as_wildcards, acl)) for acl in acls if acl.unfilled]
    return acls + filled


class Judge:
    """Evaluates one request for the holders of one namespace. routes: those of the request's namespace."""

    def __init__(
        self,
        services: Services,
        txn: Transaction,
        scope: Scope,
        routes: Routes,
        access: AccessRequest,
        restriction: Restriction | None,
    ) -> None:
        self._services, self._txn, self._restriction = services, txn, restriction
        self._scope, self._routes, self._access = scope, routes, access
        self._prefix = routes.scope.path.removeprefix(scope.path)
        self._verdicts: dict[tuple[str, ...], Verdict] = {}

    async def decide(self, holder: Holder) -> Verdict:
        """Return what a holder may do."""
        if holder.is_choice:
            verdicts = {name: await self._evaluate_for_any_entity((name,)) async for name in paced(holder.policies)}
            granting = {name: verdict for name, verdict in verdicts.items() if verdict}
            return {"policies": list(granting), **next(iter(granting.values()))} if granting else None
        if (token := holder.token) is None:
            return await self._evaluate_for_any_entity(holder.policies)
        if holder.kind == "tokens":
            return await self._evaluate_token(token)
        caller = Caller(policies=holder.policies, facts=token.caller.facts)
        return self._restrict(await self._evaluate_with_ceilings(token), caller)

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


def _render_as_wildcards(acl: Acl) -> Filled:
    """Render each templated rule that can grant access, with wildcards for its values."""

    def pattern_of(source: Source) -> str | None:
        if (template := source.rule.template) is None or Capability.DENY in source.rule.capabilities:
            return None
        shape = "".join(part if isinstance(part, str) else _MARKER for part in template.parts)
        return "/".join("+" if name == _MARKER else name.replace(_MARKER, ANY_NAME) for name in shape.split("/"))

    return tuple(map(pattern_of, acl.unfilled))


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

"""Applies the policy rule on an operation's canonical route to a request that does the same by another route.

See `plugin/effects.py`.
"""

import dataclasses
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

import msgspec

from holdfast.core.mounts.router import MatchedPath, Route
from holdfast.core.plugin import OperationSpec
from holdfast.core.plugin.effects import Check, EffectRequest, RouteEffect
from holdfast.core.policy.acl import AccessRequest, Decision, MergedRules, Reason
from holdfast.core.policy.extensions import Extension, extension_of
from holdfast.core.policy.parameters import implied_denial
from holdfast.core.policy_names import DEFAULT_POLICY
from holdfast.core.request import Operation

NOT_GRANTING = (Reason.NO_RULE, Reason.DENIED, Reason.MISSING, Reason.SUDO)
"""The denials that depend only on a rule's capabilities."""


def matched_by_wildcard(route: Route | MatchedPath, own: Decision, prefix: str) -> Extension | None:
    """Return a route's entry in `EXTENSIONS` if Vault lacks the route and the rule that grants it does not name it.

    own: the decision for the request's own path. prefix: the path from the policies' namespace to the request's.
    """
    endpoint, rule = route.endpoint, own.deciding
    extension = extension_of(endpoint)
    if extension is None or rule is None or not rule.sources:  # the root policy has no rules
        return None
    position, name = extension.marker
    position += (prefix + ("sys/" if endpoint.mount == "sys" else route.mount_path)).count("/")
    is_named = rule.pattern.removesuffix("*").split("/")[position : position + 1] == [name]
    return None if is_named else extension


def applicable_effects(spec: OperationSpec, operation: Operation, extension: Extension | None) -> list[RouteEffect]:
    """Return the declarations that apply to a request. extension: the result of `matched_by_wildcard`."""
    if extension is None:
        return [declared for declared in spec.effects if declared.via.check is not Check.WILDCARD]
    return [*spec.effects, *extension.effects(operation)]


def declared_effects(
    route: Route | MatchedPath,
    spec: OperationSpec,
    operation: Operation,
    data: Mapping[str, Any],
    extension: Extension | None,
) -> list[EffectRequest]:
    """Return the operations on objects that a request's path implies, each to be checked on its canonical route.

    A case-insensitive name is checked in lower case too. extension: the result of `matched_by_wildcard`.
    """
    effects = []
    for declared in applicable_effects(spec, operation, extension):
        if (effect := declared.request(operation, route.fields, data)) is not None:
            effect = effect if extension is None else dataclasses.replace(effect, by_wildcard=True)
            effects.append(effect)
            lower = {name: value.lower() for name, value in effect.captures.items()}
            if (route.path_spec if isinstance(route, Route) else route.spec).caseless and lower != effect.captures:
                effects.append(dataclasses.replace(effect, captures=lower))
    return effects


async def decide_effect(
    decide: Callable[[AccessRequest], Awaitable[Decision]],
    access: AccessRequest,
    effect: EffectRequest,
    own: Decision,
    operation: Operation,
) -> Decision | None:
    """Return the policy decision for the canonical route of an operation that was requested by another route.

    Return None if the policy rule on the canonical route does not apply to this request.
    access: the policy query for the canonical route, with the `sudo` that this route requires.
    own, operation: the decision and the operation of the request itself.
    """
    is_strict = effect.by_wildcard  # the canonical route must grant the effect, and all its restrictions apply
    access = msgspec.structs.replace(access, data=effect.parameters, indirect=True, sudo=access.sudo and is_strict)
    if effect.check is Check.GRANTED:
        access = msgspec.structs.replace(access, wrap_s=None)  # this response is not what the rule wants wrapped

    async def ask(query: AccessRequest) -> Decision:
        decision = await decide(query)
        return decision if is_strict or effect.check is Check.GRANTED else _find_applying(effect, decision, own)

    decision = await ask(access)
    rule, implied = decision.deciding, effect.implied
    if is_strict and decision.reason in NOT_GRANTING:
        return decision
    if rule is not None and own.deciding is not None and rule.pattern == own.deciding.pattern:
        # The request has met this rule's conditions, so only capabilities and parameters are left to check.
        if is_strict and _needs_other_approvals(decision, own):
            return decision
        if effect.check is not Check.GRANTED:
            decision, implied = Decision(Reason.ALLOWED, deciding=rule), {**effect.parameters, **implied}
        elif effect.operation is operation:
            decision = await ask(msgspec.structs.replace(access, is_approved=True))
    elif not (is_strict or effect.check is Check.GRANTED or _applies(effect, decision, own)):
        return _find_overridden_filter(effect, decision, own)
    elif effect.operation is operation and has_same_conditions(decision, own):
        decision = await ask(msgspec.structs.replace(access, is_approved=True))
    if rule is not None and (detail := implied_denial(implied, rule.allowed, rule.denied, access.fields)):
        return Decision(Reason.PARAMETER, detail=detail, deciding=rule)
    return decision


def describe_denial(effect: EffectRequest, detail: str) -> str:
    """Explain a denial by a policy, without the object's name. Return "" if there is no denial."""
    if not detail:
        return ""
    route = effect.effect.route.replace("...}", "}").replace("{", "<").replace("}", ">").replace(" /", " ")
    denial = f"this request has the effect {effect.effect.name}, which is checked as `{route}`, and there {detail}"
    if effect.by_wildcard and effect.check is not Check.GRANTED:
        denial += (
            ". A wildcard grants a path that Vault lacks only together with Vault's path for the same effect: grant"
            " that too, or name the request's path in a rule"
        )
    return denial


def _find_applying(effect: EffectRequest, decision: Decision, own: Decision) -> Decision:
    """Return a canonical route's first denial that applies to a request, or else its most specific rule's decision.

    A denial that does not apply must not hide another denial, or the restrictions of the rule that it overruled.
    """
    denials = [dataclasses.replace(decision, deciding=denial) for denial in decision.denials] or [decision]
    return next((one for one in denials if _applies(effect, one, own)), decision.overruled or decision)


def _applies(effect: EffectRequest, decision: Decision, own: Decision) -> bool:
    """Return whether the rule on an effect's canonical route restricts a request granted on another route."""
    if decision.deciding is None or _is_among(decision.deciding, own):
        return False  # the rule also matches the request's path, where the granting rule overrides it
    is_exception = own.deciding is not None and _is_among(own.deciding, decision)
    if decision.reason is Reason.MISSING:
        return is_exception and effect.operation is not Operation.LIST and not _is_self_service(decision.deciding)
    return is_exception or effect.check is Check.UNRESTRICTED


def _find_overridden_filter(effect: EffectRequest, decision: Decision, own: Decision) -> Decision | None:
    """Return a decision that only filters a list, if the deciding rule has its filter from a rule that applies.

    In Vault mode, `a/*` decides the list of `a/b/`, with the filter of `a/b/*`.
    """
    if decision.deciding is None or not (filters := decision.deciding.list_filters):
        return None
    for rule in decision.considered[1:]:
        filtering = Decision(Reason.ALLOWED, deciding=rule, considered=decision.considered)
        if any(source.rule.list_filter in filters for source in rule.sources) and _applies(effect, filtering, own):
            return filtering
    return None


def restricts_other_spelling(lowercase: Decision, own: Decision) -> bool:
    """Return whether the rule on a lowercase path restricts a request that is granted in another letter case."""
    if lowercase.deciding is None or _is_among(lowercase.deciding, own):
        return False
    if lowercase.reason in (Reason.MISSING, Reason.SUDO):
        return own.deciding is not None and _is_among(own.deciding, lowercase)
    return True


def _needs_other_approvals(canonical: Decision, own: Decision) -> bool:
    """Return whether a rule requires an approval for the canonical operation, but not for the request's own."""
    return any(factor not in own.factors for factor in canonical.factors)


def _is_self_service(rule: MergedRules) -> bool:
    """Return whether a rule is only the default policy's grant to read one's own entity, which restricts nothing."""
    return all(source.policy == DEFAULT_POLICY and source.rule.template is not None for source in rule.sources)


def _is_among(rule: MergedRules, decision: Decision) -> bool:
    return any(matching.pattern == rule.pattern for matching in decision.considered)


def has_same_conditions(decision: Decision, own: Decision) -> bool:
    """Return whether a decision awaits only the MFA or approval that the request's own rule requires too."""
    return (
        decision.reason in (Reason.SECOND_FACTOR, Reason.APPROVAL)
        and decision.deciding is not None
        and own.deciding is not None
        and decision.deciding.conditions == own.deciding.conditions
        and not _needs_other_approvals(decision, own)
    )

"""Applies the policy rule on an operation's canonical route to a request that does the same by another route.

See `plugin/effects.py`.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

import msgspec

from holdfast.core.plugin import PathSpec
from holdfast.core.plugin.effects import Check, EffectRequest, RouteEffect
from holdfast.core.policy.acl import AccessRequest, Decision, MergedRules, Reason
from holdfast.core.policy.names import DEFAULT_POLICY
from holdfast.core.policy.parameters import implied_denial
from holdfast.core.request import Operation


def declared_effects(
    spec: PathSpec,
    declarations: tuple[RouteEffect, ...],
    operation: Operation,
    captures: Mapping[str, str],
    data: Mapping[str, Any],
) -> list[EffectRequest]:
    """Return the operations on objects that a request's path implies, each to be checked on its canonical route.

    A case-insensitive name is checked in lower case too.
    """
    effects = []
    for declared in declarations:
        if (effect := declared.request(operation, captures, data)) is not None:
            effects.append(effect)
            lower = {name: value.lower() for name, value in effect.captures.items()}
            if spec.caseless and lower != effect.captures:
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
    access: the policy query for the canonical route.
    own, operation: the decision and the operation of the request itself.
    """
    access = msgspec.structs.replace(access, data=effect.parameters, indirect=True)
    if effect.check is Check.GRANTED:
        access = msgspec.structs.replace(access, wrap_s=None)  # this response is not what the rule wants wrapped
    decision = await decide(access)
    rule, implied = decision.deciding, effect.implied
    if rule is not None and own.deciding is not None and rule.pattern == own.deciding.pattern:
        # The request has met this rule's conditions, so only capabilities and parameters are left to check.
        if effect.check is not Check.GRANTED:
            decision, implied = Decision(Reason.ALLOWED, deciding=rule), {**effect.parameters, **implied}
        elif effect.operation is operation:
            decision = await decide(msgspec.structs.replace(access, settled=True))
    elif effect.check is not Check.GRANTED and not _applies(effect, decision, own):
        return None
    elif effect.operation is operation and _has_same_conditions(decision, own):
        decision = await decide(msgspec.structs.replace(access, settled=True))
    if rule is not None and (detail := implied_denial(implied, rule.allowed, rule.denied, access.fields)):
        return Decision(Reason.PARAMETER, detail=detail, deciding=rule)
    return decision


def describe_denial(effect: EffectRequest, detail: str) -> str:
    """Explain a denial by a policy, without the object's name. Return "" if there is no denial."""
    if not detail:
        return ""
    route = effect.effect.route.replace("...}", "}").replace("{", "<").replace("}", ">").replace(" /", " ")
    return f"this request has the effect {effect.effect.name}, which is checked as `{route}`, and there {detail}"


def _applies(effect: EffectRequest, decision: Decision, own: Decision) -> bool:
    """Return whether the rule on an effect's canonical route restricts a request granted on another route."""
    if decision.deciding is None or _is_among(decision.deciding, own):
        return False  # the rule also matches the request's path, where the granting rule overrides it
    is_exception = own.deciding is not None and _is_among(own.deciding, decision)
    if decision.reason is Reason.MISSING:
        return is_exception and effect.operation is not Operation.LIST and not _is_self_service(decision.deciding)
    return is_exception or effect.check is Check.UNRESTRICTED


def _is_self_service(rule: MergedRules) -> bool:
    """Return whether a rule is only the default policy's grant to read one's own entity, which restricts nothing."""
    return all(source.policy == DEFAULT_POLICY and source.rule.template is not None for source in rule.sources)


def _is_among(rule: MergedRules, decision: Decision) -> bool:
    return any(matching.pattern == rule.pattern for matching in decision.considered)


def _has_same_conditions(decision: Decision, own: Decision) -> bool:
    """Return whether a decision awaits only the MFA or approval that the request's own rule requires too."""
    return (
        decision.reason in (Reason.SECOND_FACTOR, Reason.APPROVAL)
        and decision.deciding is not None
        and own.deciding is not None
        and decision.deciding.conditions == own.deciding.conditions
    )

"""Finds a policy rule that may deny a request in its handler, which a dry run does not run.

The object of such an effect comes from hashed parameters or from stored data. So each of the caller's rules that
might restrict the effect supplies objects that it matches, and the effect is decided for those.
"""

import asyncio
import re
from collections.abc import Awaitable, Callable, Iterator, Mapping

import msgspec

from holdfast.common.policy_patterns import overlaps
from holdfast.core.mounts.router import Route
from holdfast.core.plugin import Operation
from holdfast.core.plugin.effects import Check, EffectRequest, RouteEffect
from holdfast.core.policy.acl import AccessRequest, Decision, MergedRules, Reason
from holdfast.core.policy.effects import decide_effect
from holdfast.core.policy.rules import Capability

EXAMPLES_MAX = 128
"""The maximum number of objects that are decided for one request. The rule of a further one is assumed to deny it."""

TOO_MANY = "too many rules may deny it to check each"

_CAPTURE = re.compile(r"\{(\w+)(\.\.\.)?\}")
_ANY = "\uffff"
"""Stands for a name that no rule spells out. It is not a valid character."""

_WITH_PARAMETERS = (Operation.UPDATE, Operation.PATCH)


def handler_effects(route: Route) -> list[RouteEffect]:
    """Return the effects that a route's handler may check for a request that Vault accepts too.

    The other checks exist only for Holdfast's own routes and parameters.
    """
    checks = (Check.UNRESTRICTED, Check.NOT_EXCLUDED)
    return [declared for declared in route.spec.effects if declared.via.in_handler and declared.via.check in checks]


async def find_restriction(
    decide: Callable[[AccessRequest], Awaitable[Decision]],
    rules: Mapping[str, MergedRules],
    route: Route,
    access: AccessRequest,
    own: Decision,
    prefix: str,
) -> tuple[EffectRequest, Decision] | None:
    """Return an effect of an admitted request that the policies restrict for some object, with their decision.

    rules: the caller's, by pattern. access, own: the query and the decision for the request's own path.
    prefix: the path from the policies' namespace to the request's.
    """
    await asyncio.sleep(0)
    count = 0
    for declared in handler_effects(route):
        for effect, source in _examples(declared, route, rules, own, prefix):
            if (count := count + 1) > EXAMPLES_MAX:
                return effect, Decision(Reason.DENIED, detail=TOO_MANY, deciding=source)
            query = msgspec.structs.replace(
                access, path=prefix + effect.full_path(route.mount_path), operation=effect.operation
            )
            if query.path == access.path:
                continue
            decision = await decide_effect(decide, query, effect, own, access.operation)
            if decision is not None and (not decision.allowed or _limits_parameters(declared, decision, own)):
                return effect, decision
    return None


def _limits_parameters(declared: RouteEffect, decision: Decision, own: Decision) -> bool:
    """Return whether the rule on the canonical route constrains parameters that admission has not checked."""
    if (rule := decision.deciding) is None or declared.effect.operation not in _WITH_PARAMETERS:
        return False
    names = {*(rule.allowed or ()), *rule.denied}
    if own.deciding is not None and rule.pattern == own.deciding.pattern:
        return not names.isdisjoint(declared.via.adds)
    return bool(names)


def _may_restrict(rule: MergedRules, operation: Operation) -> bool:
    return rule.conditional or Capability.DENY in rule.capabilities or Capability(operation) not in rule.capabilities


def _reaches_into(pattern: str, folder: str) -> bool:
    """Return whether a pattern can match a path below a folder."""
    return overlaps(pattern, folder) and (pattern.endswith("*") or pattern.count("/") >= folder.count("/"))


def _examples(
    declared: RouteEffect, route: Route, rules: Mapping[str, MergedRules], own: Decision, prefix: str
) -> Iterator[tuple[EffectRequest, MergedRules | None]]:
    """Yield an effect for the object that the request's path names, or else for objects of rules, each with its rule.

    The request's own rule supplies objects too, because some restrictions apply only where that rule also matches.
    """
    effect, via = declared.effect, declared.via

    def restate(captures: dict[str, str]) -> EffectRequest:
        return EffectRequest(effect, effect.operation, via.check, {**route.fields, **captures})

    unknown = [one for one in _CAPTURE.finditer(effect.route) if via.any_name or one[1] not in route.fields]
    if not unknown:
        yield restate({}), None
        return
    name, is_rest = unknown[0].groups()
    defaults = {one[1]: _ANY for one in unknown}
    folder = prefix + restate(defaults | {name: "\0"}).full_path(route.mount_path).partition("\0")[0]
    start, own_pattern = folder.count("/"), own.deciding and own.deciding.pattern
    if via.check is Check.NOT_EXCLUDED and not (own_pattern and _reaches_into(own_pattern, folder)):
        return  # only an exception to the request's own rule would apply
    tails = {pattern: pattern.split("/")[start:] or ["*"] for pattern in rules if _reaches_into(pattern, folder)}
    # A more specific rule may override a final "*" at some depths only. That changes at its own depth and the next.
    depths = sorted({len(tail) + more for tail in tails.values() for more in (0, 1)})
    for pattern, tail in tails.items():
        if pattern != own_pattern and not _may_restrict(rules[pattern], effect.operation):
            continue
        segments = [_ANY if one == "+" else one.replace("*", _ANY) for one in (tail if is_rest else tail[:1])]
        for depth in depths[depths.index(len(tail)) :] if is_rest and tail[-1].endswith("*") else [len(segments)]:
            yield restate(defaults | {name: "/".join(segments + [_ANY] * (depth - len(segments)))}), rules[pattern]

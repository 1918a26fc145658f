"""What a rule must grant for an event. The event stream enforces it, and `sys/why-denied` reports it."""

import dataclasses

import msgspec

from holdfast.common.globs import matches_glob
from holdfast.core.policy.acl import AccessRequest, Decision, Reason
from holdfast.core.policy.evaluation import Evaluator
from holdfast.core.policy.rules import Capability
from holdfast.core.request import Operation

_MISSING = 'the rule does not grant the capability "subscribe" with subscribe_event_types'


async def decide_events(evaluator: Evaluator, access: AccessRequest) -> Decision:
    """Decide whether a caller receives events on a path. The deciding rule names their types."""
    # As in Vault, `list` is needed on the event's own path, without a final slash.
    access = msgspec.structs.replace(access, operation=Operation.LIST)
    decision, *of_creators = [_require_subscribe(await one.decide(access)) for one in evaluator.split()]
    for ceiling in of_creators:
        if decision.allowed:
            decision = _limit(decision, ceiling) if ceiling.allowed else ceiling
    return decision


def _require_subscribe(decision: Decision) -> Decision:
    rule = decision.deciding
    if decision.allowed and (rule is None or Capability.SUBSCRIBE not in rule.capabilities or not rule.event_types):
        return dataclasses.replace(decision, reason=Reason.MISSING, missing=Capability.SUBSCRIBE, detail=_MISSING)
    return decision


def _limit(decision: Decision, ceiling: Decision) -> Decision:
    """Return a decision that allows only the events that both allow."""
    rule, limit = decision.deciding, ceiling.deciding
    assert rule is not None
    assert limit is not None
    event_types = _within(rule.event_types, limit.event_types) | _within(limit.event_types, rule.event_types)
    filters = (*rule.list_filters, *(one for one in limit.list_filters if one not in rule.list_filters))
    limited = dataclasses.replace(rule, event_types=event_types, list_filters=filters)
    return dataclasses.replace(decision, deciding=limited)


def _within(globs: frozenset[str], others: frozenset[str]) -> frozenset[str]:
    return frozenset(glob for glob in globs if any(matches_glob(glob, other) for other in others))

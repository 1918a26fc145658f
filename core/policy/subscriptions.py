"""What a rule must grant for an event. The event stream enforces it, and `sys/why-denied` reports it."""

import dataclasses

import msgspec

from holdfast.core.policy.acl import AccessRequest, Decision, Reason
from holdfast.core.policy.evaluation import Evaluator
from holdfast.core.policy.rules import Capability
from holdfast.core.request import Operation

_MISSING = 'the rule does not grant the capability "subscribe" with subscribe_event_types'


async def decide_events(evaluator: Evaluator, access: AccessRequest) -> Decision:
    """Decide whether a caller receives events on a path. The deciding rule names their types."""
    # As in Vault, `list` is needed on the event's own path, without a final slash.
    decision = await evaluator.decide(msgspec.structs.replace(access, operation=Operation.LIST))
    rule = decision.deciding
    if decision.allowed and (rule is None or Capability.SUBSCRIBE not in rule.capabilities or not rule.event_types):
        return dataclasses.replace(decision, reason=Reason.MISSING, missing=Capability.SUBSCRIBE, detail=_MISSING)
    return decision

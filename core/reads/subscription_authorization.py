"""Decides which events the token of a subscription may receive."""

from collections.abc import Callable
from dataclasses import dataclass

import msgspec

from holdfast.common.globs import matches_glob
from holdfast.core.namespaces.table import NamespacePath, stored_namespaces
from holdfast.core.pipeline.admission import Admission
from holdfast.core.pipeline.call import Admitted, Target
from holdfast.core.pipeline.committer import Committer
from holdfast.core.policy.acl import AccessRequest, Acl
from holdfast.core.policy.evaluation import FilteredList
from holdfast.core.policy.rules import Capability
from holdfast.core.policy.store import StoredPolicies
from holdfast.core.policy.subscriptions import decide_events
from holdfast.core.request import Operation
from holdfast.core.tokens import ROOT_POLICY, AuthenticatedToken
from holdfast.core.watch.events import Event
from holdfast.core.watch.subscription import PATTERNS_MAX, Subscription, parse_selection


@dataclass(frozen=True, eq=False, repr=False, slots=True)
class EventGuard:
    """Applies a subscriber's policies and the network rules to each event.

    new_target: returns the subscription's target in a new transaction.
    """

    admission: Admission
    committer: Committer
    token: AuthenticatedToken
    new_target: Callable[[], Target]

    async def subscribe(self, admitted: Admitted) -> Subscription:
        """Return the subscription of an admitted request. Raises InvalidArgument."""
        selection = parse_selection(admitted.context)
        patterns = await self._find_patterns(admitted)
        if patterns is None or len(patterns) > PATTERNS_MAX:
            patterns = ["*"]
        prefix = self.token.scope.path
        return Subscription(
            selection=selection, patterns=frozenset(prefix + pattern for pattern in patterns), allows=self.allows
        )

    async def _find_patterns(self, admitted: Admitted) -> list[str] | None:
        """Return the patterns of the rules that grant `subscribe`, or None if any path may be allowed."""
        policies = self.admission.policy
        token = self.token
        if ROOT_POLICY in token.entry.policies or not isinstance(policies, StoredPolicies):
            return None
        subject = None if token.identity is None else token.identity.subject
        acl = await policies.acl(admitted.target.txn, token.scope, token.policies, subject)
        return await policies.ask(acl, _list_subscribed, acl)

    async def allows(self, event: Event) -> bool:
        """Decide on the current state whether the token may receive an event."""
        target = self.new_target()
        return await self.committer.checked(target.txn, self._decide(target, event))

    async def _decide(self, target: Target, event: Event) -> bool:
        namespaces = await stored_namespaces(target.txn)
        scope = namespaces.scope(event.namespace)
        if scope is None or namespaces.locked(scope.path) or not self.token.scope.contains(scope):
            return False
        target = msgspec.structs.replace(target, namespace_path=NamespacePath(scope, event.path))
        effects = self.admission.contexts.effects
        evaluator = await effects.evaluator(target, self.token)
        address = target.call.request.remote_address
        query = AccessRequest(event.path, Operation.LIST, address=address, now=self.admission.runtime.now())
        decision = await decide_events(evaluator, query)
        rule = decision.deciding
        if not decision.allowed or rule is None:
            return False
        if not any(matches_glob(event.type, glob) for glob in rule.event_types):
            return False
        if rule.list_filters and (entry := _find_list_entry(event)):
            folder, slash, key = entry.rpartition("/")
            filters = [FilteredList(one, folder + slash) for one in rule.list_filters]
            if not await effects.entry_filter(target, self.token, filters)(key):
                return False
        if not await self.admission.network.has_rules(target.txn, namespaces, scope):
            return True
        found = evaluator.match(event.path, Operation.READ)
        objects = () if found is None else effects.object_paths(found, found.fields.values())
        return await self.admission.network.allows(target, event.path, objects)


def _find_list_entry(event: Event) -> str:
    """Return the path of an event's secret in the list of its folder, or "" for an event of the mount."""
    if event.mount_version != "2":
        return event.path
    name = event.path.removeprefix(event.mount_path).partition("/")[2]
    return name and f"{event.mount_path}metadata/{name}"


def _list_subscribed(acl: Acl) -> list[str]:
    return [pattern for pattern, rule in acl.merged_rules().items() if Capability.SUBSCRIBE in rule.capabilities]

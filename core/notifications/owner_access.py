"""Admits a subscription's owner to the routes of the selected types, as if a token of the owner sent the requests."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from functools import partial
from itertools import islice
from typing import NamedTuple

from msgspec.structs import asdict, replace

from holdfast.common.policy_patterns import intersect, overlaps
from holdfast.core.identity import with_identity
from holdfast.core.mounts.scope import Scope
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.network.guard import read_suspension_end, rules_path
from holdfast.core.network.rules import NetworkRules
from holdfast.core.notifications.filters import selects_attention, selects_type
from holdfast.core.notifications.logins import Confirmation, Loss, OwnerLogins
from holdfast.core.notifications.records import Subscription
from holdfast.core.pipeline.call import Admitted, CallKind, Target
from holdfast.core.pipeline.scheduled_requests import ScheduledRequests
from holdfast.core.plugin.forms import contained
from holdfast.core.policy.acl import Acl, MergedRules
from holdfast.core.policy.guard import NeedsAuthorization
from holdfast.core.policy.rules import Capability
from holdfast.core.policy.store import StoredPolicies
from holdfast.core.reads.subscription_authorization import EventGuard
from holdfast.core.request import Operation, Request
from holdfast.core.tokens import ROOT_POLICY, AuthenticatedToken
from holdfast.core.tokens.store import NEVER
from holdfast.core.watch.subscription import EVENTS_MOUNT, PATTERNS_MAX
from holdfast.proto.errors import NamespaceLocked, NotFound, PermissionDenied
from holdfast.storage.transaction import Transaction

ATTENTION_ROUTE = "sys/attention"

DENIALS = (PermissionDenied, NeedsAuthorization, NamespaceLocked, NotFound)

_DESCENDANTS_MAX = 200
"""How many descendant namespaces' network rules are compared for a gap. All are enforced."""


class EventRule(NamedTuple):
    """What a policy's rule means for events now."""

    pattern: str
    """From the root namespace."""
    granted_types: frozenset[str]
    """Patterns; empty if the rule grants no event."""
    list_filtering: frozenset[str] = frozenset()
    """If the policies have list filters: the rule's own, and its capabilities, which another rule's filter may ask."""


@dataclass(frozen=True, kw_only=True, eq=False, repr=False)
class OwnerAccess:
    """What an owner may receive, in one state and until `expires`. It retains no transaction."""

    loss: Loss | None = None
    event_types: frozenset[str] = frozenset()
    """The selected ones whose routes the owner may use."""
    has_attention: bool = False
    """Whether attention is selected, and the owner may use its route."""
    guards: Sequence[EventGuard] = ()
    """All must allow a message. A second has the policies that the login has gained, which may deny something."""
    rules: frozenset[EventRule] = frozenset()
    """Those that grant events, and those that may override one that does."""
    granting_patterns: Sequence[str] = ()
    """The patterns of the rules that grant events."""
    reaching_patterns: Sequence[str] = ()
    """The patterns of the rules that grant anything, and so reveal a mount."""
    network_rules: frozenset[tuple[str, bool]] = frozenset()
    """The path of each enforced rule from the root namespace, and whether it allows the owner's address."""
    expires: datetime = NEVER
    deciding_acls: Sequence[Acl] | None = None
    """The policies, if they alone decide the events of the subscription's own namespace. Empty for a root token."""
    verdicts: dict[tuple[str, str], bool] = field(default_factory=dict)
    """By type and folder in that namespace, where no rule tells the folder's entries apart."""


@dataclass(frozen=True, eq=False, repr=False)
class OwnerAdmission:
    """Derives an `OwnerAccess`."""

    requests: ScheduledRequests
    logins: OwnerLogins
    event_types: Sequence[str]

    async def derive(self, txn: Transaction, subscription: Subscription) -> OwnerAccess:
        """Return what a subscription's owner may receive now."""
        now = self.requests.admission.runtime.now()
        owner = subscription.owner
        namespaces = await stored_namespaces(txn)
        scope = namespaces.scope(subscription.namespace)
        home = namespaces.scope(owner.namespace)
        if scope is None or home is None or scope.uuid != subscription.namespace_uuid:
            return OwnerAccess(loss=Loss.RIGHTS)
        try:
            confirmed = await self.logins.confirm(txn, home, subscription, now)
            if isinstance(confirmed, Loss):
                return OwnerAccess(loss=confirmed)
            requesters = [owner]
            if confirmed.gained_policies:
                requesters.append(replace(owner, policies=tuple(sorted({*owner.policies, *confirmed.gained_policies}))))
            tokens = [await with_identity(txn, await self.requests.assume(txn, one, scope)) for one in requesters]
        except DENIALS:
            return OwnerAccess(loss=Loss.RIGHTS)
        return await self._admit_tokens(txn, subscription, scope, tokens, now, confirmed)

    async def admit(
        self, txn: Transaction, subscription: Subscription, tokens: Sequence[AuthenticatedToken], route: str
    ) -> list[Admitted]:
        """Admit a read with each token. The result is empty if one is denied."""
        admission = self.requests.admission
        request = Request(
            operation=Operation.READ,
            namespace=subscription.namespace,
            path=route,
            data={} if route == ATTENTION_ROUTE else {"json": True},
            remote_address=subscription.owner.remote_address,
        )
        try:
            target = await admission.locate(self.requests.intake.accept(request, kind=CallKind.DELEGATED), txn)
            return [await admission.route(target, token) for token in tokens]
        except DENIALS:
            return []

    async def _admit_tokens(
        self,
        txn: Transaction,
        subscription: Subscription,
        scope: Scope,
        tokens: Sequence[AuthenticatedToken],
        now: datetime,
        confirmed: Confirmation,
    ) -> OwnerAccess:
        expires = confirmed.expires
        routes = {one: f"{EVENTS_MOUNT}subscribe/{one}" for one in self.event_types if selects_type(subscription, one)}
        if selects_attention(subscription):
            routes[ATTENTION_ROUTE] = ATTENTION_ROUTE
        admitted = {
            name: reads
            for name, route in routes.items()
            if (reads := await self.admit(txn, subscription, tokens, route))
        }
        address = subscription.owner.remote_address
        policies = [await self._summarize_policies(txn, token, address, now) for token in tokens]
        if any(one.has_time_windows for one in policies):
            expires = min(expires, now.replace(second=0, microsecond=0) + timedelta(minutes=1))
        break_glass_end = datetime.fromtimestamp(await read_suspension_end(txn), UTC)
        has_break_glass = break_glass_end > now
        if has_break_glass:
            expires = min(expires, break_glass_end)
        if not admitted:
            return OwnerAccess(loss=Loss.RIGHTS, expires=expires)
        reads = next(iter(admitted.values()))
        acls = [one.acl for one in policies if one.acl is not None]
        has_other_checks = (
            reads[0].target.is_guarded
            or any(acl.has_list_filters for acl in acls)
            or not isinstance(self.requests.admission.policy, StoredPolicies)
        )
        granting = sorted(rule.pattern for rule in policies[0].rules if rule.granted_types)
        return OwnerAccess(
            event_types=frozenset(admitted.keys() - {ATTENTION_ROUTE}),
            has_attention=ATTENTION_ROUTE in admitted,
            guards=[self._to_guard(read) for read in reads],
            rules=frozenset(rule for one in policies for rule in one.rules),
            granting_patterns=granting,
            reaching_patterns=policies[0].reaching_patterns,
            network_rules=frozenset() if has_break_glass else await _list_network_rules(txn, scope, granting, address),
            expires=expires,
            deciding_acls=None if has_other_checks else acls,
        )

    async def _summarize_policies(
        self, txn: Transaction, token: AuthenticatedToken, address: str, now: datetime
    ) -> _PolicySummary:
        policies = self.requests.admission.policy
        prefix = token.scope.path
        if ROOT_POLICY in token.entry.policies or not isinstance(policies, StoredPolicies):
            return _PolicySummary(None, [EventRule(f"{prefix}*", frozenset("*"))], [f"{prefix}*"])
        subject = None if token.identity is None else token.identity.subject
        acl = await policies.acl(txn, token.scope, token.policies, subject)
        return await policies.ask(acl, _summarize, acl, prefix, address, now)

    def _to_guard(self, admitted: Admitted) -> EventGuard:
        committer = self.requests.intake.committer
        fields = asdict(admitted.target)
        del fields["txn"]
        new_target: Callable[..., Target] = partial(Target, **fields)
        return EventGuard(
            self.requests.admission, committer, admitted.token, lambda: new_target(txn=committer.transaction())
        )


class _PolicySummary(NamedTuple):
    acl: Acl | None
    rules: Sequence[EventRule]
    reaching_patterns: Sequence[str]
    has_time_windows: bool = False


def _summarize(acl: Acl, prefix: str, address: str, now: datetime) -> _PolicySummary:
    merged = acl.merged_rules()
    rules = [
        EventRule(
            prefix + pattern,
            _find_granted_types(rule, address, now),
            frozenset(_describe_filtering(rule) if acl.has_list_filters else ()),
        )
        for pattern, rule in merged.items()
    ]
    granting = [rule.pattern for rule in rules if rule.granted_types]
    if len(granting) <= PATTERNS_MAX:
        rules = [rule for rule in rules if any(intersect(rule.pattern, pattern) for pattern in granting)]
    return _PolicySummary(
        acl,
        rules,
        [prefix + pattern for pattern, rule in merged.items() if Capability.DENY not in rule.capabilities],
        has_time_windows=any(condition.windows for rule in merged.values() for condition in rule.conditions),
    )


def _find_granted_types(rule: MergedRules, address: str, now: datetime) -> frozenset[str]:
    if not rule.capabilities >= {Capability.LIST, Capability.SUBSCRIBE}:
        return frozenset()
    is_unmet = any(one.missing(address, now, Capability.LIST, is_approved=False) for one in rule.conditions)
    return frozenset() if is_unmet else rule.event_types


def _describe_filtering(rule: MergedRules) -> Iterator[str]:
    yield from rule.capabilities
    yield from (one.source for one in rule.list_filters)


async def _list_network_rules(
    txn: Transaction, scope: Scope, patterns: Sequence[str], address: str
) -> frozenset[tuple[str, bool]]:
    """Return those of a namespace, its ancestors and the descendants that a pattern reaches.

    The result is empty if they all allow the address.
    """
    namespaces = await stored_namespaces(txn)
    descendants = islice(namespaces.subtree(scope, first=scope), 1, 1 + _DESCENDANTS_MAX)
    reached = [one for one in descendants if any(overlaps(pattern, one.path) for pattern in patterns)]
    rules = set()
    for place in (*namespaces.from_root(scope), *reached):
        for rule in (await txn.parsed(rules_path(place), NetworkRules.decode)).rules.values():
            if rule.allowed is not None:
                rules.add((place.path + rule.path, bool(rule.allowed) and contained(address, rule.allowed)))
    return frozenset() if all(is_allowed for _, is_allowed in rules) else frozenset(rules)

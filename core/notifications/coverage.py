"""Compares a subscription's filters with its owner's access, by asking the event stream's check about examples.

The results depend on policies and mounts, and never on which secrets exist or change. They are the same for every
caller, so they name no path but the filter's: a mount counts only if one of the owner's rules reveals it, and a rule's
pattern is quoted only if the filter spells out its mount and the pattern covers the filter.
"""

import asyncio
import itertools
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import NamedTuple

from msgspec.structs import replace

from holdfast.common.globs import matches_glob
from holdfast.common.policy_patterns import overlaps
from holdfast.core.mounts.table import Kind, find_mount_table
from holdfast.core.namespaces.table import NamespacePath, stored_namespaces
from holdfast.core.notifications.event_paths import (
    EVENT_PATHS,
    LocatedMount,
    has_made_up_name,
    list_examples,
    matches_pattern,
)
from holdfast.core.notifications.filters import may_select_below, selects_attention, selects_type
from holdfast.core.notifications.messages import ITEM_TYPES
from holdfast.core.notifications.owner_access import ATTENTION_ROUTE, OwnerAccess
from holdfast.core.notifications.records import Subscription
from holdfast.core.policy.acl import AccessRequest, Decision, Reason
from holdfast.core.policy.rules import Capability
from holdfast.core.policy.subscriptions import decide_events
from holdfast.core.reads.subscription_authorization import EventGuard
from holdfast.core.request import Operation
from holdfast.core.watch.events import APPROVAL_REQUEST, Event, matches_type
from holdfast.core.watch.subscription import EVENTS_MOUNT
from holdfast.storage.transaction import Transaction

SEES_NO_SECRET = (
    "no change of a secret is sent until the owner's policies allow it. They need read on sys/events/subscribe/TYPE,"  # noqa: S105
    ' such as kv*, and on the secrets the capabilities list and subscribe, with subscribe_event_types = ["*"]'
)

_GRANT = 'list and subscribe, with subscribe_event_types = ["*"]'

_VALUE_WRITE = "kv-v2/data-write"

_SYSTEM_PREFIXES = ("sys/", "auth/", "identity/")

_PLACES_MAX = 200
"""How many namespaces and mounts are looked at. Beyond this and the next limit, nothing is claimed."""

_COMPARISONS_MAX = 5000

_COMPARISONS_PER_TURN = 50


class _TooLarge(Exception):
    """The policies, the filters and the mounts have too many combinations."""


class _Hidden(NamedTuple):
    """An example that the owner may not see."""

    event: Event
    guard: EventGuard
    """The one that denies it."""


class _Finding(NamedTuple):
    """What the owner gets of some types on some paths. If neither is set, no such event can occur."""

    is_visible: bool = False
    hidden: _Hidden | None = None


@dataclass(eq=False, repr=False)
class Coverage:
    """Serves one question about one subscription."""

    txn: Transaction
    subscription: Subscription
    access: OwnerAccess
    _mounts: list[LocatedMount] = field(default_factory=list)
    _findings: dict[tuple[str, str], _Finding] = field(default_factory=dict)
    _comparisons: int = 0

    async def list_warnings(self) -> list[str]:
        """Return a text for each filter of which the owner would get nothing."""
        subscription = self.subscription
        access = self.access
        if selects_type(subscription, APPROVAL_REQUEST) and not self._list_types():
            return self._check_approval_requests()
        if self._list_types() and not (access.event_types and (access.granting_patterns or subscription.paths)):
            return [SEES_NO_SECRET]
        warnings: list[str] = []
        try:
            await self._load_mounts(access.reaching_patterns)
            warnings = [await self._check_path(glob) for glob in subscription.paths or ("*",)]
            if not all(warnings):
                warnings += [await self._check_type(glob) for glob in subscription.types]
        except _TooLarge:
            pass
        return [warning for warning in warnings if warning]

    async def list_unnamed_types(self) -> list[str]:
        """Return a text for each type that must be named, if a filter names its mount and no type is named."""
        subscription = self.subscription
        if not subscription.paths or set(subscription.types) - {"*"}:
            return []
        texts: dict[str, str] = {}
        with suppress(_TooLarge):
            await self._load_mounts(self.access.reaching_patterns)
            for located, glob in itertools.product(self._mounts, subscription.paths):
                if not (subscription.namespace + glob).startswith(located.full_path):
                    continue
                for event_type in EVENT_PATHS.keys() - self._list_types():
                    if await self._list_examples(located, event_type, glob, "*"):
                        texts[event_type] = (
                            f'the path filter "{glob}" gets no {event_type}, which is sent only if it is named: add a'
                            f' type such as "{event_type.partition("/")[0]}/*"'
                        )
        return list(texts.values())

    async def differs_from(self, earlier: OwnerAccess) -> bool:
        """Return whether the owner may get other selected messages than with an earlier access."""
        access = self.access
        if (access.event_types, access.has_attention) != (earlier.event_types, earlier.has_attention):
            return True
        patterns = {rule.pattern for rule in access.rules ^ earlier.rules}
        network_paths = {f"{path.removesuffix('*')}*" for path, _ in access.network_rules ^ earlier.network_rules}
        if not (patterns or network_paths):
            return False
        if APPROVAL_REQUEST in access.event_types:  # a request can target any path
            return True
        try:
            await self._load_mounts([*access.reaching_patterns, *earlier.reaching_patterns])
            for located in self._mounts:
                for event_type in filter(located.has_type, access.event_types):
                    # A network rule can also name a secret without its route.
                    whole = [f"{located.full_path}*" for one in network_paths if overlaps(one, located.full_path)]
                    if await self._has_example(located, event_type, [*patterns, *whole[:1]]):
                        return True
        except _TooLarge:
            return True
        return False

    def _check_approval_requests(self) -> list[str]:
        """A request can target any path, so there are no examples to try."""
        if APPROVAL_REQUEST in self.access.event_types and any(
            matches_glob(APPROVAL_REQUEST, glob) for rule in self.access.rules for glob in rule.granted_types
        ):
            return []
        route = f"{EVENTS_MOUNT}subscribe/{APPROVAL_REQUEST}"
        return [f"the owner gets no {APPROVAL_REQUEST}: grant it read on {route}, and on the requested paths {_GRANT}"]

    async def _has_example(self, located: LocatedMount, event_type: str, patterns: Sequence[str]) -> bool:
        for glob in self.subscription.paths or ("*",):
            for pattern in patterns:
                if await self._list_examples(located, event_type, glob, pattern):
                    return True
        return False

    async def _check_path(self, glob: str) -> str:
        subject = f'the path filter "{glob}"' if self.subscription.paths else "the subscription"
        if "+" in glob.split("/"):
            return f'{subject} matches only a name "+", which is no wildcard in a filter: use * or omit the segment'
        types = self._list_types()
        finding = await self._find([glob], types)
        if finding.is_visible:
            # Other routes of the same secrets can be visible, while the one that a redeploy needs is not.
            writes = await self._find([glob], {_VALUE_WRITE}.intersection(types))
            if writes.hidden is not None and _overrides_grant(await self._decide(writes.hidden)):
                return f"the owner gets no {_VALUE_WRITE} that {subject} selects: {await self._explain(writes.hidden)}"
            return ""
        if finding.hidden is not None:
            return f"the owner gets no change that {subject} selects: {await self._explain(finding.hidden)}"
        return await self._check_path_without_events(glob, subject) if self.subscription.paths else ""

    async def _check_path_without_events(self, glob: str, subject: str) -> str:
        if self._may_select_items(glob):
            return ""
        for event_type in EVENT_PATHS:
            for located in self._mounts:
                if await self._list_examples(located, event_type, glob, "*"):
                    return f"{subject} matches nothing of the selected types: add a type such as {event_type}"
        return (
            f"{subject} matches nothing in the mounts that the owner may use: correct it, or give the owner a rule"
            f" with {_GRANT}"
        )

    def _may_select_items(self, glob: str) -> bool:
        """Return whether a path may be that of an item in `sys/attention`, which names static roles by their role."""
        if not selects_attention(self.subscription) or "/static-cred" in glob:
            return False
        only_this = replace(self.subscription, paths=(glob,))
        system = (self.subscription.namespace + prefix for prefix in _SYSTEM_PREFIXES)
        prefixes = (*system, *(located.full_path for located in self._mounts))
        is_below_namespace = any(f"/{prefix}" in glob for prefix in _SYSTEM_PREFIXES)
        return is_below_namespace or any(may_select_below(only_this, prefix) for prefix in prefixes)

    async def _check_type(self, glob: str) -> str:
        start = f'the owner gets nothing that the type filter "{glob}" selects'
        types = [one for one in EVENT_PATHS if matches_type(one, glob)]
        if matches_type(APPROVAL_REQUEST, glob):
            return "".join(self._check_approval_requests())
        if self.access.has_attention and any(matches_type(one, glob) for one in ITEM_TYPES):
            return ""
        if self.access.event_types.isdisjoint(types):
            route = f"{EVENTS_MOUNT}subscribe/{types[0]}" if types else ATTENTION_ROUTE
            return f"{start}: grant it read on {route}"
        finding = await self._find(self.subscription.paths or ("*",), types)
        if finding.hidden is not None:
            return f"{start}: {await self._explain(finding.hidden)}"
        if self.subscription.paths and not finding.is_visible:
            return f"{start}: no path filter matches a mount of that type that the owner may use"
        return ""

    async def _find(self, globs: Iterable[str], types: Iterable[str]) -> _Finding:
        hidden = None
        for glob in globs:
            for event_type in types:
                if (glob, event_type) not in self._findings:
                    self._findings[glob, event_type] = await self._try_examples(glob, event_type)
                finding = self._findings[glob, event_type]
                if finding.is_visible:
                    return finding
                hidden = hidden or finding.hidden
        return _Finding(hidden=hidden)

    async def _try_examples(self, glob: str, event_type: str) -> _Finding:
        """Try the filter itself, and what it shares with each rule that grants events."""
        hidden = None
        rules = self.access.rules
        for_type = [rule.pattern for rule in rules if any(matches_glob(event_type, one) for one in rule.granted_types)]
        for located in self._mounts:
            if hidden is not None and not any(overlaps(one, located.full_path) for one in for_type):
                continue  # it could only show another denial
            if not (located.has_type(event_type) and await self._list_examples(located, event_type, glob, "*")):
                continue
            granting = [one for one in self.access.granting_patterns if overlaps(one, located.full_path)]
            for pattern in (*granting, "*"):
                for event in await self._list_examples(located, event_type, glob, pattern):
                    denial = await self._find_denial(event)
                    if denial is None or await self._may_pass_list_filter(denial):
                        return _Finding(is_visible=True)
                    hidden = hidden or denial
        return _Finding(hidden=hidden)

    async def _find_denial(self, event: Event) -> _Hidden | None:
        for guard in self.access.guards:
            if event.type not in self.access.event_types or not await guard.allows(event):
                return _Hidden(event, guard)
        return None

    async def _may_pass_list_filter(self, hidden: _Hidden) -> bool:
        """Return whether a rule grants an example, and its list filter may show another name than the made-up one."""
        event = hidden.event
        if self.access.deciding_acls is not None or not has_made_up_name(event):
            return False
        decision = await self._decide(hidden)
        if event.type not in self.access.event_types or not decision.allowed or (rule := decision.deciding) is None:
            return False
        return bool(rule.list_filters) and any(matches_glob(event.type, one) for one in rule.event_types)

    async def _decide(self, hidden: _Hidden) -> Decision:
        event, guard = hidden
        target = guard.new_target()
        if (scope := (await stored_namespaces(self.txn)).scope(event.namespace)) is None:
            return Decision(Reason.NO_RULE)
        target = replace(target, txn=self.txn, namespace_path=NamespacePath(scope, event.path))
        evaluator = await guard.admission.contexts.effects.evaluator(target, guard.token)
        address = self.subscription.owner.remote_address
        query = AccessRequest(event.path, Operation.LIST, address=address, now=guard.admission.runtime.now())
        return await decide_events(evaluator, query)

    async def _explain(self, hidden: _Hidden) -> str:
        event = hidden.event
        if event.type not in self.access.event_types:
            return f"grant it read on {EVENTS_MOUNT}subscribe/{event.type}"
        decision = await self._decide(hidden)
        if (rule := decision.deciding) is None:
            return f"none of its rules matches the path of a {event.type}. Add one with {_GRANT}"
        if decision.allowed and any(matches_glob(event.type, one) for one in rule.event_types):
            return "a list filter, a network rule or a namespace's lock hides them"
        places = " and ".join(f'line {one.rule.line} of the policy "{one.policy}"' for one in rule.sources)
        pattern = f' "{rule.pattern}"' if await self._may_quote(hidden, rule.pattern) else ""
        start = f"only the most specific rule applies, which is the rule{pattern} in {places}"
        if decision.allowed:
            return f"{start}. Add {event.type} to its subscribe_event_types"
        if decision.reason is Reason.MISSING:
            return f"{start}. Grant {_GRANT}, on the same pattern"
        return f"{start}, and {decision.detail}"

    async def _may_quote(self, hidden: _Hidden, pattern: str) -> bool:
        """Return whether a pattern names nothing that a filter does not."""
        event = hidden.event
        full_pattern = hidden.guard.token.scope.path + pattern
        for located in self._mounts:
            for glob in self.subscription.paths:
                if (self.subscription.namespace + glob).startswith(located.full_path):
                    examples = await self._list_examples(located, event.type, glob, "*")
                    if any(matches_pattern(one.namespace + one.path, full_pattern) for one in examples):
                        return True
        return False

    async def _list_examples(self, located: LocatedMount, event_type: str, glob: str, pattern: str) -> list[Event]:
        if not (located.has_type(event_type) and overlaps(pattern, located.full_path)):
            return []
        self._comparisons += 1
        if self._comparisons > _COMPARISONS_MAX:
            raise _TooLarge
        if not self._comparisons % _COMPARISONS_PER_TURN:
            await asyncio.sleep(0)
        return list(list_examples(located, event_type, self.subscription.namespace + glob, pattern))

    def _list_types(self) -> list[str]:
        return [one for one in EVENT_PATHS if selects_type(self.subscription, one)]

    async def _load_mounts(self, patterns: Sequence[str]) -> None:
        """Find the mounts of secrets engines that a filter may select and one of the patterns reveals."""

        def is_relevant(prefix: str) -> bool:
            return may_select_below(self.subscription, prefix) and any(overlaps(one, prefix) for one in patterns)

        namespace = self.subscription.namespace
        scopes = [
            scope
            for scope in (await stored_namespaces(self.txn)).scopes()
            if scope.path == namespace or (scope.path.startswith(namespace) and is_relevant(scope.path))
        ]
        for scope in scopes:
            if len(scopes) + len(self._mounts) > _PLACES_MAX:
                raise _TooLarge
            table = await find_mount_table(self.txn, scope)
            for path, mount in ({} if table is None else table.mounts).items():
                if mount.kind is Kind.SECRET and is_relevant(scope.path + path):
                    self._mounts.append(LocatedMount(scope.path, path, mount))


def _overrides_grant(decision: Decision) -> bool:
    """Return whether a rule that lacks a capability has displaced one that grants `subscribe`."""
    displaced = decision.considered[1:]
    return decision.reason is Reason.MISSING and any(Capability.SUBSCRIBE in one.capabilities for one in displaced)

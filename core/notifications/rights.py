"""Decides what a subscription's owner could see now, with the checks of the event stream and of `sys/attention`."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, TypeVar

from msgspec.structs import replace

from holdfast.core.attention.visibility import Visibility
from holdfast.core.identity import with_identity
from holdfast.core.notifications.filters import selects_attention, selects_type
from holdfast.core.notifications.logins import OwnerLogins
from holdfast.core.notifications.messages import AttentionItem, Message
from holdfast.core.notifications.records import Subscription
from holdfast.core.pipeline.call import Admitted, Call, CallKind
from holdfast.core.pipeline.scheduled_requests import ScheduledRequests
from holdfast.core.policy.guard import NeedsAuthorization
from holdfast.core.policy.patterns import overlaps
from holdfast.core.reads.subscription_authorization import EventGuard
from holdfast.core.request import Operation, Request
from holdfast.core.watch.events import Event
from holdfast.core.watch.subscription import EVENTS_MOUNT
from holdfast.core.watch.subscription import Subscription as Stream
from holdfast.proto.errors import NamespaceLocked, NotFound, PermissionDenied
from holdfast.storage.transaction import Transaction

T = TypeVar("T")

_ATTENTION = "sys/attention"


@dataclass(frozen=True, eq=False, repr=False)
class OwnerRights:
    """Each method raises Unavailable, Conflict or Inconsistent if it cannot decide."""

    requests: ScheduledRequests
    logins: OwnerLogins
    event_types: Sequence[str]

    async def allows(self, subscription: Subscription, message: Message) -> bool:
        """Return whether a message may be sent."""
        if message.event is not None:
            return await self.sees_event(subscription, message.event)
        if message.item is not None:
            return bool(await self.select_visible(subscription, [message.item]))
        return await self.sees_any_type(subscription)

    async def sees_event(self, subscription: Subscription, event: Event) -> bool:
        """Return whether a subscriber with the owner's rights would receive an event."""
        return await self._ask_stream(subscription, event.type, lambda stream: stream.allows(event))

    async def sees_events_below(self, subscription: Subscription, prefix: str) -> bool:
        """Return whether the owner may receive any selected event of a mount or a namespace."""
        return await self._has_rule(subscription, lambda pattern: overlaps(pattern, prefix))

    async def sees_any_secret(self, subscription: Subscription) -> bool:
        """Return whether the owner may receive a selected event on any path."""
        return await self._has_rule(subscription, lambda _pattern: True)

    async def sees_any_type(self, subscription: Subscription) -> bool:
        """Return whether the owner may use the route of at least one selected type."""
        if selects_attention(subscription) and await self._ask(subscription, _ATTENTION, {}, _confirm):
            return True
        for event_type in self.event_types:
            if selects_type(subscription, event_type) and await self._ask_stream(subscription, event_type, _confirm):
                return True
        return False

    async def select_visible(self, subscription: Subscription, items: Sequence[AttentionItem]) -> list[AttentionItem]:
        """Return the items that the owner's `sys/attention` would show."""

        async def select(admitted: Admitted) -> list[AttentionItem]:
            visibility = Visibility(admitted.context, admitted.target.txn)
            return [item for item in items if await visibility.shows(item.base, item.subject)]

        answers = await self._ask(subscription, _ATTENTION, {}, select)
        return [item for item in answers[0] if item in answers[-1]] if answers else []

    async def _has_rule(self, subscription: Subscription, accepts: Callable[[str], bool]) -> bool:
        """accepts: selects among the patterns of the rules that grant `subscribe`."""

        async def reaches(stream: Stream) -> bool:
            return any(map(accepts, stream.patterns))

        for event_type in self.event_types:
            if selects_type(subscription, event_type) and await self._ask_stream(subscription, event_type, reaches):
                return True
        return False

    async def _ask_stream(
        self, subscription: Subscription, event_type: str, question: Callable[[Stream], Awaitable[bool]]
    ) -> bool:
        async def ask(admitted: Admitted) -> bool:
            committer = self.requests.intake.committer
            guard = EventGuard(self.requests.admission, committer, admitted.token, lambda: admitted.target)
            return await question(await guard.subscribe(admitted))

        answers = await self._ask(subscription, f"{EVENTS_MOUNT}subscribe/{event_type}", {"json": True}, ask)
        return bool(answers) and all(answers)

    async def _ask(
        self,
        subscription: Subscription,
        path: str,
        data: Mapping[str, Any],
        question: Callable[[Admitted], Awaitable[T]],
    ) -> list[T]:
        """Admit a read as the owner, and answer a question on the same state. There is no answer if it is denied.

        A second answer includes the policies that the owner's login has gained, because they may deny something.
        """
        intake = self.requests.intake
        admission = self.requests.admission
        request = Request(
            operation=Operation.READ,
            namespace=subscription.namespace,
            path=path,
            data=dict(data),
            remote_address=subscription.owner.remote_address,
        )

        async def evaluate(call: Call, txn: Transaction) -> list[T]:
            target = await admission.locate(call, txn)
            place = target.namespace_path
            if place.missing or place.scope.uuid != subscription.namespace_uuid:
                return []
            owner = subscription.owner
            tokens = [await self.requests.assume(txn, owner, place.scope)]
            gained = await self.logins.confirm(txn, tokens[0].scope, subscription, admission.runtime.now())
            if gained is None:
                return []
            if gained:
                extended = replace(owner, policies=tuple(sorted({*owner.policies, *gained})))
                tokens.append(await self.requests.assume(txn, extended, place.scope))
            return [await question(await admission.route(target, await with_identity(txn, one))) for one in tokens]

        try:
            return await intake.committer.current(intake.accept(request, kind=CallKind.DELEGATED), evaluate)
        except (PermissionDenied, NeedsAuthorization, NamespaceLocked, NotFound):
            return []


async def _confirm(_admitted: object) -> bool:
    return True

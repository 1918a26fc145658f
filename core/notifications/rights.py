"""Decides what a subscription's owner could see now, with the checks of the event stream and of `sys/attention`."""

from collections.abc import Awaitable, Callable, Sequence
from typing import NamedTuple

from holdfast.common.policy_patterns import overlaps
from holdfast.core.attention.visibility import Visibility
from holdfast.core.notifications.coverage import Coverage
from holdfast.core.notifications.logins import Loss, OwnerLogins
from holdfast.core.notifications.messages import AttentionItem, Message
from holdfast.core.notifications.owner_access import ATTENTION_ROUTE, DENIALS, OwnerAccess, OwnerAdmission
from holdfast.core.notifications.owner_records import OwnerLogin
from holdfast.core.notifications.records import Subscription
from holdfast.core.notifications.watched_reads import WatchedReads, WatchedTransaction
from holdfast.core.pipeline.scheduled_requests import ScheduledRequests
from holdfast.core.watch.events import Event
from holdfast.proto.errors import Conflict
from holdfast.storage.cache import CachedValue
from holdfast.storage.inconsistency import TornRead
from holdfast.storage.transaction import Transaction

NOT_ENTITLED = Loss.RIGHTS.text

_ATTEMPTS_MAX = 10

_VERDICTS_MAX = 32

_ACCESS_BYTES = 16_000
_PATTERN_BYTES = 400
"""The approximate size of an `OwnerAccess`, and what each of the owner's rules adds."""


class _Derived(NamedTuple):
    login: OwnerLogin | None
    access: OwnerAccess


class OwnerRights:
    """Each method raises Unavailable, Conflict or Inconsistent if it cannot decide.

    An owner's access stays in the node's cache until a record that it was derived from changes, or until it expires.
    The cache learns of a write before any request can, so a loss of access stops the next message.
    """

    def __init__(self, requests: ScheduledRequests, logins: OwnerLogins, event_types: Sequence[str]) -> None:
        self.requests = requests
        self.logins = logins
        self._admission = OwnerAdmission(requests, logins, event_types)
        self._committer = requests.intake.committer

    async def find_access(self, subscription: Subscription) -> OwnerAccess:
        """Return what the owner may receive now."""
        access: OwnerAccess = (await self._find(subscription)).value.access
        return access

    async def allows(self, subscription: Subscription, message: Message) -> bool:
        """Return whether a message may be sent."""
        if message.event is not None:
            return (await self.decide_event(subscription, message.event))[1]
        if message.item is not None:
            return bool(await self.select_visible(subscription, [message.item]))
        return await self.sees_any_type(subscription)

    async def decide_event(self, subscription: Subscription, event: Event) -> tuple[OwnerAccess, bool]:
        """Return the owner's access, and whether a subscriber with it would receive an event."""

        async def decide(access: OwnerAccess) -> tuple[OwnerAccess, bool]:
            if event.type not in access.event_types:
                return access, False
            is_own_namespace = event.namespace == subscription.namespace
            place = event.type, event.path.rpartition("/")[0]
            if is_own_namespace and place in access.verdicts:
                return access, access.verdicts[place]
            try:
                is_allowed = all([await guard.allows(event) for guard in access.guards])
            except DENIALS:
                return access, False
            if is_own_namespace and _decides_siblings_alike(access, event):
                if len(access.verdicts) >= _VERDICTS_MAX:
                    access.verdicts.clear()
                access.verdicts[place] = is_allowed
            return access, is_allowed

        return await self._ask(subscription, decide)

    async def sees_events_below(self, subscription: Subscription, prefix: str) -> bool:
        """Return whether the owner may receive any selected event of a mount or a namespace."""
        access = await self.find_access(subscription)
        return bool(access.event_types) and any(overlaps(pattern, prefix) for pattern in access.granting_patterns)

    async def sees_any_type(self, subscription: Subscription) -> bool:
        """Return whether the owner may use the route of at least one selected type."""
        return (await self.find_access(subscription)).loss is None

    async def explain_loss(self, subscription: Subscription) -> str:
        """Return why the owner may see none of the selected types, or ""."""
        loss = (await self.find_access(subscription)).loss
        return "" if loss is None else loss.text

    async def list_warnings(self, subscription: Subscription) -> tuple[str, ...]:
        """Return why the owner would get nothing, or nothing that a filter selects, and warn about the login."""

        async def explain(access: OwnerAccess) -> tuple[str, ...]:
            if access.loss is not None:
                return (access.loss.text,)
            return tuple(await self._read(lambda txn: Coverage(txn, subscription, access).list_warnings()))

        return await self._ask(subscription, explain)

    async def list_unnamed_types(self, subscription: Subscription) -> list[str]:
        """Return which rotations and renewals a path filter would select if their types were named."""

        def ask(access: OwnerAccess) -> Awaitable[list[str]]:
            return self._read(lambda txn: Coverage(txn, subscription, access).list_unnamed_types())

        return await self._ask(subscription, ask)

    async def differ(self, subscription: Subscription, earlier: OwnerAccess, later: OwnerAccess) -> bool:
        """Return whether the owner may get other selected messages with one access than with another."""
        try:
            return await self._read(lambda txn: Coverage(txn, subscription, later).differs_from(earlier))
        except TornRead:
            return True

    async def select_visible(self, subscription: Subscription, items: Sequence[AttentionItem]) -> list[AttentionItem]:
        """Return the items that the owner's `sys/attention` would show."""

        async def select(access: OwnerAccess, txn: Transaction) -> list[AttentionItem]:
            tokens = [guard.token for guard in access.guards]
            reads = await self._admission.admit(txn, subscription, tokens, ATTENTION_ROUTE)
            visible = list(items) if reads else []
            try:
                for admitted in reads:
                    visibility = Visibility(admitted.context, txn)
                    visible = [item for item in visible if await visibility.shows(item.base, item.subject)]
            except DENIALS:
                return []
            return visible

        return await self._ask(subscription, lambda access: self._read(lambda txn: select(access, txn)))

    async def _read[T](self, work: Callable[[Transaction], Awaitable[T]]) -> T:
        """Run work on one state. Raises TornRead."""
        txn = self._committer.transaction()
        result = await self._committer.checked(txn, work(txn))
        if not await txn.unchanged():
            raise TornRead
        return result

    async def _ask[T](self, subscription: Subscription, question: Callable[[OwnerAccess], Awaitable[T]]) -> T:
        """Answer a question with an access that is still the owner's afterwards."""
        cache = self._committer.cache
        for _ in range(_ATTEMPTS_MAX):
            kept = await self._find(subscription)
            applies = cache.applies
            try:
                answer = await question(kept.value.access)
            except TornRead:
                continue
            if cache.applies == applies or kept.is_valid:
                return answer
        raise Conflict("the owner's access kept changing while it was being checked: retry the request")

    async def _find(self, subscription: Subscription) -> CachedValue:
        """Return a `_Derived` that is valid now."""
        committer = self._committer
        name = (_Derived, subscription.id, subscription.owner, subscription.types)
        kept = committer.cache.find(name)
        now = committer.runtime.now()
        if kept is not None and kept.value.login == subscription.login and now < kept.value.access.expires:
            return kept
        for _ in range(_ATTEMPTS_MAX):
            reads = WatchedReads(committer.consensus, committer.cache)
            txn = WatchedTransaction(reads, committer.gate(), committer.cache)
            try:
                access = await committer.checked(txn, self._admission.derive(txn, subscription))
            except TornRead:
                continue
            if (watches := reads.list_watches(txn)) is not None:
                size_bytes = _ACCESS_BYTES + _PATTERN_BYTES * len(access.reaching_patterns)
                kept = CachedValue(_Derived(subscription.login, access), watches, size_bytes)
                committer.cache.keep(name, kept)
                return kept
        raise Conflict("the owner's access kept changing while it was being read: retry the request")


def _decides_siblings_alike(access: OwnerAccess, event: Event) -> bool:
    if access.deciding_acls is None or any(guard.token.ceilings for guard in access.guards):
        return False
    prefix = event.namespace.removeprefix(access.guards[0].token.scope.path)
    has_route = event.mount_version == "2" and "/" in event.path.removeprefix(event.mount_path)
    kv_depth = (prefix + event.mount_path).count("/") if has_route else 0
    return all(acl.same_for_siblings(prefix + event.path, kv_depth) for acl in access.deciding_acls)

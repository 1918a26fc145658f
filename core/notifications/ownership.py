"""The API's checks of a subscription's owner."""

from collections.abc import Callable, Sequence

from msgspec import UNSET
from msgspec.structs import replace

from holdfast.core.notifications.filters import selects_type
from holdfast.core.notifications.logins import OTHER_ADDRESS, UNCONFIRMED, Loss
from holdfast.core.notifications.messages import ITEM_TYPES
from holdfast.core.notifications.records import Subscription
from holdfast.core.notifications.rights import OwnerRights
from holdfast.core.plugin import HandlerContext, Operation
from holdfast.core.plugin.requester import Requester, requester_of
from holdfast.core.tokens import ROOT_POLICY
from holdfast.core.watch.subscription import EVENTS_MOUNT
from holdfast.proto.errors import PermissionDenied
from holdfast.storage.transaction import Transaction

ENDS_WITH_TOKEN = (
    "messages stop when this token expires or is revoked. To avoid that, set the URL with the token of a login to a"  # noqa: S105
    " built-in auth method, such as AppRole"
)


class Ownership:
    """rights: returns the notifier's."""

    def __init__(self, event_types: Sequence[str], rights: Callable[[], OwnerRights]) -> None:
        self._event_types = event_types
        self._rights = rights

    async def assign(self, ctx: HandlerContext, tree: Transaction, subscription: Subscription) -> Subscription:
        """Return the subscription with the caller as its owner. Raises PermissionDenied."""
        await self._check_owner(ctx, subscription)
        logins = self._rights().logins
        subscription = replace(subscription, owner=requester_of(ctx), login=await logins.find(tree, ctx.caller))
        if isinstance(loss := await logins.confirm(tree, ctx.caller.scope, subscription, ctx.now), Loss):
            raise PermissionDenied(OTHER_ADDRESS if loss is Loss.ADDRESS else UNCONFIRMED)
        return subscription

    async def list_warnings(self, subscription: Subscription) -> tuple[str, ...]:
        """Return the warnings about a write's filters. Only they mention unnamed types, which may be unwanted."""
        rights = self._rights()
        return await rights.list_warnings(subscription) or tuple(await rights.list_unnamed_types(subscription))

    async def _check_owner(self, ctx: HandlerContext, subscription: Subscription) -> None:
        if ctx.caller.token.num_uses:
            raise PermissionDenied("permission denied: a token with a use limit cannot own a subscription")
        if not ctx.caller.accessor:  # it lacks what an auth method needs to confirm its login
            raise PermissionDenied("permission denied: a batch token cannot own a subscription: use a service token")
        routes = {one: f"/{EVENTS_MOUNT}subscribe/{one}" for one in self._event_types}
        for message_type, route in (routes | dict.fromkeys(ITEM_TYPES, "/sys/attention")).items():
            if selects_type(subscription, message_type) and await ctx.allows(Operation.READ, route):
                return
        raise PermissionDenied(
            "permission denied: the subscription would send nothing, because the token may see none of its types."
            f" It needs read on {EVENTS_MOUNT}subscribe/TYPE or on sys/attention"
        )


def check_owners_rights(ctx: HandlerContext, owner: Requester) -> None:
    """A filter selects among what the owner sees, and both the receiver and the count of messages show the result."""
    caller = requester_of(ctx)
    is_same_identity = (caller.namespace_uuid, caller.entity_id) == (owner.namespace_uuid, owner.entity_id)
    is_same_login = owner.login_alias in (caller.login_alias, UNSET)
    has_same_rights = set(caller.policies) == set(owner.policies) and caller.ceilings in (owner.ceilings, UNSET)
    if ROOT_POLICY not in caller.policies and not (is_same_identity and is_same_login and has_same_rights):
        raise PermissionDenied(
            "permission denied: types and paths select among what the owner may see, and the token's entity or policies"
            " are not the owner's. To become the owner, send url with the change"
        )

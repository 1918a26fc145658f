"""The survey's look at the owners, which stores the warnings that `list` and `sys/attention` show."""

import asyncio
from collections.abc import Sequence

from holdfast.core.notifications.outbox import Outbox
from holdfast.core.notifications.records import Subscription
from holdfast.core.notifications.rights import OwnerRights
from holdfast.proto.errors import Conflict, Inconsistent


async def review_owners(rights: OwnerRights, subscriptions: Sequence[Subscription], outbox: Outbox) -> set[str]:
    """Return the IDs of the subscriptions whose owners may see a selected type."""
    entitled = set()
    for subscription in subscriptions:
        await asyncio.sleep(0)
        try:
            loss = (await rights.find_access(subscription)).loss
            if loss is None:
                entitled.add(subscription.id)
            if loss is None or loss.is_final:  # a suspension is reported like a failure: once it has lasted
                outbox.set_warnings(subscription.id, await rights.list_warnings(subscription))
        except Conflict, Inconsistent:  # such as a policy of this owner; the others must not wait for its repair
            continue
    return entitled

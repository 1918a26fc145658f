"""Deletes the subscriptions that a snapshot revives (`core/recovery/restore/DESIGN.md`)."""

from collections.abc import AsyncIterator

from holdfast.core.notifications.records import Subscription
from holdfast.core.plugin.internal.merging import ChangedObject, Histories, Merge, MergeRule, Step
from holdfast.core.plugin.records import decoded, find


async def _split(histories: Histories) -> AsyncIterator[ChangedObject]:
    for path, record in histories.changed.items():
        restored = await find(histories.serving, path, Subscription)
        later = decoded(Subscription, record)
        if restored is not None and (later is None or later.id != restored.id or _has_lost_owner(later)):
            yield ChangedObject(name=f"{path}/{restored.id}", path=restored.api_path, records={path: None})


def _has_lost_owner(subscription: Subscription) -> bool:
    return subscription.login is not None and subscription.login.is_deleted


async def _merge(merge: Merge) -> None:
    path, _, subscription_id = merge.name.rpartition("/")
    subscription = await find(merge.serving, path, Subscription)
    if subscription and subscription.id == subscription_id and merge.propose(Step.RETIRE, "the subscription had ended"):
        merge.serving.delete(path)


ENDED_SUBSCRIPTIONS = MergeRule(
    kind="subscription", owned=("subscriptions/",), split=_split, merge=_merge, after_failover=False
)

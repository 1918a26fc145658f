"""Reports the subscriptions that deliver nothing in `sys/attention`."""

from collections.abc import AsyncIterator
from datetime import timedelta

from holdfast.core.notifications.records import PROGRESS, SUBSCRIPTIONS, Progress, Subscription
from holdfast.core.plugin import StorageView, records
from holdfast.core.plugin.attention import AttentionContext, Item, Kind, Reason, RecordCheck, Subject

PREFIX = "local"

FAILING_MIN = timedelta(minutes=5)
"""How long deliveries must have failed. A receiver's restart needs no attention."""

_FOLDER = SUBSCRIPTIONS.removeprefix(f"{PREFIX}/") + "/"
_PROGRESS = PROGRESS.removeprefix(f"{PREFIX}/")

_RESTORED = (
    "it was paused by a restore into a new cluster: once the old cluster has stopped, write it with paused=false"
)
_GONE = "it was paused because the receiver responded with status 410: write a new URL, or delete the subscription"


async def _inspect(context: AttentionContext, view: StorageView, name: str) -> AsyncIterator[Item]:
    if (subscription := await records.find(view, _FOLDER + name, Subscription)) is None:
        return
    subject = Subject.listed(Kind.SUBSCRIPTION, subscription.api_path)
    if subscription.is_restored:
        yield Item(subject, Reason.NOT_DELIVERED, detail=_RESTORED)
    elif subscription.is_gone:
        yield Item(subject, Reason.NOT_DELIVERED, detail=_GONE)
    elif not subscription.is_paused:
        progress = await records.find(view, f"{_PROGRESS}/{subscription.id}", Progress) or Progress()
        if progress.failing_since is not None and progress.failing_since <= context.now - FAILING_MIN:
            yield Item(subject, Reason.NOT_DELIVERED, progress.failing_since, progress.error)
        elif progress.warnings:
            yield Item(subject, Reason.NOT_DELIVERED, detail="; ".join(progress.warnings))


CHECK = RecordCheck(_FOLDER, _inspect)

"""What a chat is told: one sentence for each change."""

from __future__ import annotations

from collections.abc import Sequence

from holdfast.core.notifications.messages import Format
from holdfast.core.notifications.records import Subscription
from holdfast.core.watch.events import Event

_LEADING_TYPES = ("kv-v2/metadata-delete", "kv-v2/destroy", "kv-v2/undelete", "kv-v2/delete")
"""The events that name a request better than the others of the same write, best first. A new version precedes them."""


def assign_recipients(
    selected: Sequence[tuple[Event, Sequence[Subscription]]],
) -> list[tuple[Event, list[Subscription]]]:
    """Take the events of one write, each with the subscriptions that select and may see it. Leave each chat in one."""
    best: dict[str, Event] = {}
    for event, subscriptions in sorted(selected, key=lambda pair: _rank(pair[0])):
        for subscription in subscriptions:
            best.setdefault(subscription.id, event)
    return [
        (event, [one for one in subscriptions if one.message_format is Format.STANDARD or best[one.id] is event])
        for event, subscriptions in selected
    ]


def _rank(event: Event) -> int:
    if "added_version" in event.details:
        return -1
    return _LEADING_TYPES.index(event.type) if event.type in _LEADING_TYPES else len(_LEADING_TYPES)

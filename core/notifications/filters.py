"""Applies a subscription's filters. They grant nothing: see `rights.py`."""

from collections.abc import Sequence

from holdfast.common.globs import matches_glob
from holdfast.core.notifications.messages import ITEM_TYPES, AttentionItem, Message
from holdfast.core.notifications.records import Subscription
from holdfast.core.plugin.attention import Kind
from holdfast.core.watch.events import Event, matches_type


def selects_type(subscription: Subscription, message_type: str) -> bool:
    """Return whether a subscription wants the messages of a type."""
    return any(matches_type(message_type, glob) for glob in subscription.types or ("*",))


def selects_attention(subscription: Subscription) -> bool:
    """Return whether a subscription wants any change of `sys/attention`."""
    return any(selects_type(subscription, one) for one in ITEM_TYPES)


def selects_event(subscription: Subscription, event: Event) -> bool:
    """Return whether a subscription wants an event."""
    paths = [event.namespace + event.path]
    if event.mount_version == "2" and (name := event.path.removeprefix(event.mount_path).partition("/")[2]):
        paths.append(event.namespace + event.mount_path + name)
    return selects_type(subscription, event.type) and _selects_path(subscription, paths)


def selects_item(subscription: Subscription, item: AttentionItem) -> bool:
    """Return whether a subscription's paths include an item. It is not told of itself."""
    paths = [item.base + item.path]
    if item.kind is Kind.SECRET:
        paths.append(item.base + item.path.removeprefix("metadata/"))
    return paths[0] != subscription.api_path and _selects_path(subscription, paths)


def selects_message(subscription: Subscription, message: Message) -> bool:
    """Return whether a subscription still wants a waiting message. No filter excludes a gap."""
    if message.event is not None:
        return selects_event(subscription, message.event)
    if message.item is not None:
        return selects_type(subscription, message.type) and selects_item(subscription, message.item)
    return True


def may_select_below(subscription: Subscription, prefix: str) -> bool:
    """Return whether a subscription's paths may include one in a mount or a namespace."""
    starts = (subscription.namespace + glob.partition("*")[0] for glob in subscription.paths or ("",))
    return any(start.startswith(prefix) or prefix.startswith(start) for start in starts)


def _selects_path(subscription: Subscription, paths: Sequence[str]) -> bool:
    if not paths[0].startswith(subscription.namespace):
        return False
    start = len(subscription.namespace)
    return any(matches_glob(path[start:], glob) for glob in subscription.paths or ("*",) for path in paths)

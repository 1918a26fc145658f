"""What a chat is told: one sentence for each change."""

from collections.abc import Sequence
from urllib.parse import quote

import msgspec

from holdfast.core.notifications.messages import ADDED, REMINDER, AttentionItem, Format, Message
from holdfast.core.notifications.records import Subscription
from holdfast.core.watch.events import APPROVAL_REQUEST, VALUE_CHANGED, Event

_LEADING_TYPES = ("kv-v2/metadata-delete", "kv-v2/destroy", "kv-v2/undelete", "kv-v2/delete")
"""The events that name a request better than the others of the same write, best first. A new version precedes them."""

_NAME_CHARS_MAX = 1000
"""Slack rejects a section of over 3,000 characters."""

_VERSIONS_MAX = 10
"""How many versions a sentence lists."""

_PHRASES = {
    "kv-v1/write": "was written",
    "kv-v1/delete": "was deleted",
    "kv-v2/data-write": "was written",
    "kv-v2/data-patch": "was patched",
    "kv-v2/data-delete": "has no readable current version any more",
    "kv-v2/delete": "was deleted",
    "kv-v2/undelete": "was undeleted",
    "kv-v2/destroy": "was destroyed",
    "kv-v2/metadata-write": "has new settings",
    "kv-v2/metadata-delete": "was deleted with all its versions",
    "kv-v2/config-write": "has new settings",
    "database/rotate": "was rotated",
    "ldap/rotate": "was rotated",
    "aws/rotate": "was rotated",
    "pki/renew": "has a new certificate",
}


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


def to_sentence(subscription: Subscription, message: Message, cluster_name: str) -> str:
    """Return a message as one line, in which no name can be a mention, a link or markup."""
    name = _to_code(subscription.name)
    if message.event is not None:
        text = _describe_event(message.event, subscription.namespace)
    elif message.item is not None:
        text = _describe_item(message.type, message.item, subscription.namespace)
    elif message.gap is not None:
        text = f"messages of {name} may be missing ({message.gap}). Check the secrets and what needs attention"
    else:
        text = f"this is a test of {name}"
    return f"Holdfast ({_escape_words(cluster_name)}): {text}."


def _describe_event(event: Event, namespace: str) -> str:
    name = _to_code((event.namespace + _find_short_path(event)).removeprefix(namespace))
    phrase = _PHRASES.get(event.type, "has changed")
    details = event.details
    if event.type == APPROVAL_REQUEST:
        path = _to_code((event.namespace + event.path).removeprefix(namespace))
        return f"a request to {details['request_operation']} {path} waits for approval. See `holdfast request list`"
    if listed := next((text for key, text in details.items() if key.endswith("_versions")), ""):
        versions = msgspec.json.decode(listed, type=list[int])
        if len(versions) == 1:
            return f"version {versions[0]} of {name} {phrase}"
        numbers = ", ".join(map(str, versions))
        subject = f"versions {numbers}" if len(versions) <= _VERSIONS_MAX else f"over {_VERSIONS_MAX} versions"
        return f"{subject} of {name} {phrase.replace('was', 'were')}"
    if added := details.get("added_version"):
        note = "" if details[VALUE_CHANGED] == "true" else "; the served value is unchanged"
        return f"{name} {phrase} (version {added}{note})"
    if event.type == "kv-v2/data-write" and VALUE_CHANGED in details:
        return f"{name} now serves version {details['current_version']}"
    return f"{name} {phrase}"


def _find_short_path(event: Event) -> str:
    """Return the path as `holdfast kv` takes it: without a segment such as `data/`."""
    if event.mount_version != "2":
        return event.path
    return event.mount_path + event.path.removeprefix(event.mount_path).partition("/")[2]


def _describe_item(message_type: str, item: AttentionItem, namespace: str) -> str:
    name = _to_code(item.path_from(namespace))
    if item.name:
        name = f"`{_escape_words(item.name)}` in {_to_code(item.base.removeprefix(namespace))}"
    due = "" if item.due is None else f", due {item.due:%Y-%m-%d %H:%M} UTC"
    if message_type == REMINDER:
        period = "a day" if item.reminder_days == 1 else f"{item.reminder_days} days"
        return f"{name} expires within {period} ({item.kind}{due})"
    state = "needs attention" if message_type == ADDED else "no longer needs attention"
    return f"{name} {state} ({item.kind}, {item.reason}{due})"


def _to_code(name: str) -> str:
    return f"`{_escape(name)[:_NAME_CHARS_MAX]}`"


def _escape_words(text: str) -> str:
    return " ".join(map(_escape, text.split(" ")))[:_NAME_CHARS_MAX]


def _escape(name: str) -> str:
    """Return a name without the characters of any chat's mentions, links or markup."""
    return "".join(character if character.isalnum() else quote(character, errors="replace") for character in name)

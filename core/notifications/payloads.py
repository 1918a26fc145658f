"""The body and the headers of a message (https://www.standardwebhooks.com/)."""

from __future__ import annotations

import base64
import hashlib
import hmac
from datetime import datetime
from urllib.parse import quote

import msgspec

from holdfast.core.notifications.messages import ADDED, Format, Message
from holdfast.core.notifications.records import Subscription
from holdfast.core.plugin.helpers.times import rfc3339

KEY_BYTES = 32

_NAME_CHARS_MAX = 1000
"""Slack rejects a section of over 3,000 characters."""


def encode_secret(key: bytes) -> str:
    """Return a signing key in the form that the specification's libraries take."""
    return f"whsec_{base64.b64encode(key).decode()}"


def build_body(subscription: Subscription, message: Message) -> bytes:
    """Return a message in the subscription's format."""
    data = {"subscription": subscription.name, **_describe(subscription, message)}
    if subscription.message_format is Format.STANDARD:
        return msgspec.json.encode({"type": message.type, "timestamp": rfc3339(message.time), "data": data})
    text = _to_sentence(message, data)
    block = {"type": "section", "text": {"type": "plain_text", "text": text.replace("`", ""), "emoji": False}}
    return msgspec.json.encode({"text": text, "blocks": [block], "unfurl_links": False, "unfurl_media": False})


def build_headers(subscription: Subscription, message: Message, body: bytes, now: datetime) -> dict[str, str]:
    """Return the headers of one attempt. Each subscription has its own IDs, because two may share a receiver."""
    message_id = "msg_" + hashlib.sha256(f"{subscription.id}/{message.id}".encode()).hexdigest()[:32]
    timestamp = str(int(now.timestamp()))
    keys = [subscription.key]
    if subscription.previous_key_expires is not None and now < subscription.previous_key_expires:
        keys.append(subscription.previous_key)
    signed = f"{message_id}.{timestamp}.".encode() + body
    signatures = (base64.b64encode(hmac.digest(key, signed, "sha256")).decode() for key in keys)
    return {
        "Content-Type": "application/json",
        "webhook-id": message_id,
        "webhook-timestamp": timestamp,
        "webhook-signature": " ".join(f"v1,{signature}" for signature in signatures),
    }


def _describe(subscription: Subscription, message: Message) -> dict[str, str]:
    if (event := message.event) is not None:
        return {"path": (event.namespace + event.path).removeprefix(subscription.namespace), **event.details}
    if (item := message.item) is not None:
        return {
            "path": (item.base + item.path).removeprefix(subscription.namespace) or "sys/leases/",
            "kind": item.kind.value,
            "reason": item.reason.value,
            "due": "" if item.due is None else rfc3339(item.due),
        }
    return {} if message.gap is None else {"reason": message.gap.value}


def _to_sentence(message: Message, data: dict[str, str]) -> str:
    if message.event is not None:
        return f"Holdfast: {_to_code(data['path'])} changed ({message.type})."
    if (item := message.item) is not None:
        state = "needs attention" if message.type == ADDED else "no longer needs attention"
        due = "" if item.due is None else f", due {item.due:%Y-%m-%d %H:%M} UTC"
        return f"Holdfast: {_to_code(data['path'])} {state} ({item.kind}, {item.reason}{due})."
    name = _to_code(data["subscription"])
    if message.gap is not None:
        return (
            f"Holdfast: messages of {name} may be missing ({message.gap}). Check the secrets and what needs attention."
        )
    return f"Holdfast: this is a test of {name}."


def _to_code(name: str) -> str:
    """Return a name as a code span, without the characters of any chat's mentions, links or markup."""
    text = "".join(character if character.isalnum() else quote(character, errors="replace") for character in name)
    return f"`{text[:_NAME_CHARS_MAX]}`"

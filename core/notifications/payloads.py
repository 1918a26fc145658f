"""The body and the headers of a message (https://www.standardwebhooks.com/)."""

import base64
import hashlib
import hmac
from datetime import datetime

import msgspec

from holdfast.core.notifications.chat import to_sentence
from holdfast.core.notifications.messages import REMINDER, Format, Message
from holdfast.core.notifications.records import Subscription
from holdfast.core.plugin.helpers.times import rfc3339

KEY_BYTES = 32


def encode_secret(key: bytes) -> str:
    """Return a signing key in the form that the specification's libraries take."""
    return f"whsec_{base64.b64encode(key).decode()}"


def build_body(subscription: Subscription, message: Message, cluster_name: str) -> bytes:
    """Return a message in the subscription's format."""
    if subscription.message_format is Format.STANDARD:
        data = {"cluster": cluster_name, "subscription": subscription.name, **_describe(subscription, message)}
        return msgspec.json.encode({"type": message.type, "timestamp": rfc3339(message.time), "data": data})
    text = to_sentence(subscription, message, cluster_name)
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
    if (item := message.item) is None:
        return {} if message.gap is None else {"reason": message.gap.value}
    data = {
        "path": item.path_from(subscription.namespace),
        "kind": item.kind.value,
        "reason": item.reason.value,
        "due": "" if item.due is None else rfc3339(item.due),
    }
    if item.name:
        data["name"] = item.name
    if item.remaining_reason is not None:
        data["remaining_reason"] = item.remaining_reason.value
    if message.type == REMINDER:
        data["days"] = str(item.reminder_days)
    return data

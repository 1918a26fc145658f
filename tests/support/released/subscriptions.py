"""Uses the notification subscriptions in `tests/released/data-75fd0783.tar.gz`.

`deploy` is failing and has a backlog, `owners` has announced an item of `attention`, and `robot` and `chat` are paused.
"""

import json
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from standardwebhooks import Webhook
from support.fakes.stub_http_server import ReceivedRequest
from support.fakes.webhook_receiver import WebhookReceiver, receiver_at
from support.processes.http_node import Node
from support.processes.running import DEADLINE_S, eventually

SUBSCRIPTIONS = "sys/notifications/subscriptions"

_STORED_ADDRESS = ("127.0.7.1", 18443)
_WRITE = "kv-v2/data-write"
_BACKLOG = [
    (_WRITE, "secret/data/shop/db"),
    ("kv-v2/data-delete", "secret/data/shop/db"),
    (_WRITE, "secret/data/shop/key"),
]
_ATTENTION_INTERVAL_S = 60


@contextmanager
def archived_receiver(folder: Path) -> Iterator[WebhookReceiver]:
    """Listen at the address, and with the certificate, that the subscriptions have stored."""
    files = folder / "receiver"
    with receiver_at(_STORED_ADDRESS, files / "ca.crt", files / "hook.crt", files / "hook.key") as receiver:
        yield receiver


def list_messages(receiver: WebhookReceiver, subscription: str) -> list[ReceivedRequest]:
    """Return the first attempt of each message."""
    attempts: dict[str, ReceivedRequest] = {}
    for request in list(receiver.requests):
        if request.path == f"/{subscription}":
            attempts.setdefault(request.headers["webhook-id"], request)
    return list(attempts.values())


def list_events(receiver: WebhookReceiver, subscription: str) -> list[tuple[str, str]]:
    """Return each message's type, and its path or a gap's reason."""
    bodies = [json.loads(message.body) for message in list_messages(receiver, subscription)]
    return [(body["type"], body["data"].get("path") or body["data"]["reason"]) for body in bodies]


def verify_signatures(messages: list[ReceivedRequest], secret: str) -> None:
    for message in messages:
        Webhook(secret).verify(message.body, dict(message.headers))


def check_settings(node: Node, facts: dict[str, Any]) -> None:
    for path, released in facts["subscriptions"].items():
        current = node.read(path)
        assert {name: current.get(name) for name in released} == released, path


def check_backlog(node: Node, receiver: WebhookReceiver, facts: dict[str, Any], *, has_gap: bool) -> None:
    """The waiting messages arrive in order with their IDs and both signatures, and no delivered one is repeated."""
    eventually(lambda: _BACKLOG[-1] in list_events(receiver, "deploy"), "the backlog arrives")
    last = (_WRITE, "secret/data/shop/last")
    node.write("secret/data/shop/last", data={"v": "1"})  # any earlier, a promotion's gap would cover it
    eventually(lambda: last in list_events(receiver, "deploy"), "a new message arrives")
    gaps = [("gap", "interrupted")] if has_gap else []
    assert list_events(receiver, "deploy") == [*gaps, *_BACKLOG, last]

    messages = list_messages(receiver, "deploy")
    repeated = messages[len(gaps)]
    assert repeated.headers["webhook-id"] == facts["attempt"]["id"]
    body, released = json.loads(repeated.body), facts["attempt"]["message"]
    assert body["timestamp"] == released["timestamp"]
    assert body["data"].items() >= released["data"].items()
    verify_signatures(messages, facts["secrets"]["deploy"])
    if time.time() < facts["previous"]["until"]:
        verify_signatures([repeated], facts["previous"]["secret"])


def check_paused_chat(node: Node, receiver: WebhookReceiver, facts: dict[str, Any]) -> None:
    def find_write() -> list[bool]:
        return ["apps/web" in json.loads(message.body)["text"] for message in list_messages(receiver, "chat")]

    assert list_messages(receiver, "chat") == []
    node.write(f"team/{SUBSCRIPTIONS}/chat", paused=False)
    eventually(lambda: any(find_write()), "the waiting message arrives")
    assert find_write() == [False, True], "the stored gap comes first"
    verify_signatures(list_messages(receiver, "chat"), facts["secrets"]["chat"])


def check_stored_login(node: Node, receiver: WebhookReceiver, facts: dict[str, Any]) -> None:
    """The owner's token was revoked, so the subscription works as long as the owner's role exists."""
    assert list_messages(receiver, "robot") == []
    node.write(f"{SUBSCRIPTIONS}/robot", paused=False)
    eventually(lambda: (_WRITE, "secret/data/robot/db") in list_events(receiver, "robot"), "the message arrives")
    verify_signatures(list_messages(receiver, "robot"), facts["secrets"]["robot"])
    node.ok("DELETE", "/v1/auth/approle/role/robot")
    node.write("secret/data/robot/after", data={"v": "1"})
    eventually(lambda: node.read(f"{SUBSCRIPTIONS}/robot")["state"] == "failing", "the owner loses its access")
    assert (_WRITE, "secret/data/robot/after") not in list_events(receiver, "robot")


def check_announced_item(node: Node, receiver: WebhookReceiver) -> None:
    """The leader knows only from its records that it has announced the item."""
    removal = ("attention/removed", "secret/metadata/ended")
    node.ok("DELETE", "/v1/secret/metadata/ended")
    eventually(
        lambda: removal in list_events(receiver, "owners"), "the removal arrives", _ATTENTION_INTERVAL_S + DEADLINE_S
    )
    assert list_events(receiver, "owners") == [removal]


def check(node: Node, receiver: WebhookReceiver, facts: dict[str, Any], *, has_gap: bool) -> None:
    """has_gap: whether a promotion or a restore has interrupted the events."""
    check_settings(node, facts)
    check_backlog(node, receiver, facts, has_gap=has_gap)
    check_paused_chat(node, receiver, facts)
    check_stored_login(node, receiver, facts)

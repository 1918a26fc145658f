"""One attempt, against a real HTTPS receiver on loopback. The Standard Webhooks library judges the signatures."""

import json
import os
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from typing import Any
from unittest import mock

import pytest
from msgspec.structs import replace
from standardwebhooks import Webhook, WebhookVerificationError
from support.fakes.webhook_receiver import WebhookReceiver, webhook_receiver
from support.network.connect_proxy import ConnectProxy, connect_proxy

from holdfast.common.network.errors import LookupFailed, LookupTimedOut
from holdfast.common.network.resolver import SERVER_NAMES, Resolved
from holdfast.common.proxy import Proxy, export
from holdfast.core.fairness.queue import NODE
from holdfast.core.notifications import payloads, transport
from holdfast.core.notifications.destinations import allows_address, allows_url, parse_hosts
from holdfast.core.notifications.messages import ADDED, AttentionItem, Format, Message
from holdfast.core.notifications.records import Destinations, Position, Subscription
from holdfast.core.notifications.retries import Result
from holdfast.core.outbound.caller import calling_for
from holdfast.core.outbound.resources import resources
from holdfast.core.outbound.threads import run_in_thread
from holdfast.core.plugin.attention import Kind, Reason
from holdfast.core.plugin.requester import Requester
from holdfast.core.request import Operation
from holdfast.proto.errors import InvalidArgument

NOW = datetime.now(UTC)
LOOPBACK = ("127.0.0.1/32",)

SUBSCRIPTION = Subscription(
    id="1",
    name="app",
    namespace="",
    namespace_uuid="",
    created=NOW,
    start=Position(history_id="", restore_id=b"", index=0),
    owner=Requester(
        namespace_uuid="", namespace="", policies=(), entity_id="", remote_address="", accessor="", display_name=""
    ),
    url="",
    key=bytes(range(32)),
)


def message_about(name: str) -> Message:
    item = AttentionItem(
        base="secret/", path=name, kind=Kind.SECRET, revealed_by=(Operation.LIST, ""), reason=Reason.EXPIRING, due=NOW
    )
    return Message(id="m", type=ADDED, time=NOW, item=item)


@pytest.fixture
def receiver() -> Iterator[WebhookReceiver]:
    with webhook_receiver() as running:
        yield running


async def post(receiver: WebhookReceiver, networks: tuple[str, ...] = LOOPBACK, **changes: Any) -> str:
    subscription = replace(SUBSCRIPTION, **{"url": f"{receiver.url}/hook?a=b", "ca_cert": receiver.ca_cert, **changes})
    return (await send(subscription, Destinations(hosts=(receiver.host,), networks=networks))).error


async def send(subscription: Subscription, allowed: Destinations) -> Result:
    with calling_for(subscription.id, NODE):
        message = message_about("é")
        return await run_in_thread(transport.post, subscription, allowed, message, "london", datetime.now(UTC), 30)


def verify(receiver: WebhookReceiver, key: bytes) -> Any:
    request = receiver.requests[-1]
    return Webhook(payloads.encode_secret(key)).verify(request.body, dict(request.headers))


async def test_library_verifies_the_signature(receiver: WebhookReceiver) -> None:
    assert await post(receiver) == ""
    assert (receiver.requests[0].method, receiver.requests[0].path) == ("POST", "/hook?a=b")
    assert verify(receiver, SUBSCRIPTION.key)["data"]["path"] == "secret/é"
    with pytest.raises(WebhookVerificationError):
        verify(receiver, b"another key")


async def test_previous_secret_signs_only_during_the_overlap(receiver: WebhookReceiver) -> None:
    await post(receiver, previous_key=b"previous", previous_key_expires=NOW + timedelta(days=1))
    assert verify(receiver, b"previous") == verify(receiver, SUBSCRIPTION.key)
    await post(receiver, previous_key=b"previous", previous_key_expires=NOW)
    with pytest.raises(WebhookVerificationError):
        verify(receiver, b"previous")


async def test_subscriptions_that_share_a_receiver_have_different_ids(receiver: WebhookReceiver) -> None:
    await post(receiver)
    await post(receiver, id="2")
    assert len({request.headers["webhook-id"] for request in receiver.requests}) == 2


async def test_allowed_name_needs_an_allowed_address_even_with_an_open_connection(receiver: WebhookReceiver) -> None:
    assert receiver.host.startswith("localhost:")
    assert await post(receiver) == ""
    assert await post(receiver, networks=()) == transport.ADDRESS_NOT_ALLOWED
    assert (receiver.connections, len(receiver.requests)) == (1, 1)


async def test_redirect_is_not_followed_and_the_response_is_not_quoted(receiver: WebhookReceiver) -> None:
    receiver.answer = lambda _: 307
    assert await post(receiver) == "the receiver responded with status 307, and redirects are not followed"
    assert len(receiver.requests) == 1


async def test_private_ca_must_be_configured(receiver: WebhookReceiver) -> None:
    assert "ca_cert" in await post(receiver, ca_cert="")
    assert receiver.requests == []


async def test_certificate_for_another_name_does_not_reveal_the_host(receiver: WebhookReceiver) -> None:
    """The status's error is also the cause that the log shows."""
    receiver.host = receiver.host.replace("localhost", "127.0.0.1")
    assert "names another host" in await post(receiver, id="mismatch")
    (status,) = (one for one in resources().destinations.statuses() if one.mount_uuid == "mismatch")
    assert status.last_error
    assert "127.0.0.1" not in str(status)


async def test_response_gives_its_status_and_retry_after(receiver: WebhookReceiver) -> None:
    receiver.answer = lambda _: 429
    receiver.headers["retry-after"] = "17"
    subscription = replace(SUBSCRIPTION, url=receiver.url, ca_cert=receiver.ca_cert, authorization="Bearer a")
    result = await send(subscription, Destinations(hosts=(receiver.host,), networks=LOOPBACK))
    assert (result.status, result.find_requested_pause_s(NOW)) == (429, 17)
    assert receiver.requests[0].headers["Authorization"] == "Bearer a"


@pytest.mark.parametrize(
    ("error", "text"), [(LookupTimedOut("no answer"), "name server"), (LookupFailed("no such name"), "be resolved")]
)
async def test_failed_lookup_does_not_blame_the_receiver(error: LookupFailed, text: str) -> None:
    with mock.patch.object(SERVER_NAMES, "resolve", side_effect=error):
        result = await send(replace(SUBSCRIPTION, url="https://localhost/"), Destinations(hosts=("localhost",)))
    assert text in result.error
    assert not result.is_rejection


@pytest.fixture
def proxied() -> Iterator[tuple[WebhookReceiver, ConnectProxy]]:
    """The node's proxy, and a receiver whose name only that proxy knows."""
    with webhook_receiver("chat.invalid") as receiver:
        routes = {"chat.invalid:443": int(receiver.host.rpartition(":")[2])}
        with connect_proxy(routes) as proxy, mock.patch.dict(os.environ):
            export(Proxy(proxy.url, no_proxy=("exempt.invalid",)))
            yield receiver, proxy


async def test_marked_host_is_reached_through_the_proxy(proxied: tuple[WebhookReceiver, ConnectProxy]) -> None:
    receiver, proxy = proxied
    subscription = replace(SUBSCRIPTION, url="https://Chat.invalid:443/hook", ca_cert=receiver.ca_cert)
    allowed = Destinations(hosts=("*.invalid",), proxied_hosts=("chat.invalid", "denied.invalid"))
    assert (await send(subscription, allowed)).error == ""
    assert verify(receiver, SUBSCRIPTION.key)
    assert "ca_cert" in (await send(replace(subscription, ca_cert=""), allowed)).error
    denied = await send(replace(subscription, url="https://denied.invalid/"), allowed)
    assert "CONNECT with status 403" in denied.error
    assert not denied.is_rejection
    assert proxy.targets == ["chat.invalid:443", "chat.invalid:443", "denied.invalid:443"]


@pytest.mark.parametrize(
    ("host", "marked"),
    [
        ("chat.invalid", ()),
        ("a.chat.invalid", ("chat.invalid",)),
        ("chat.invalid:8443", ("chat.invalid",)),
        *((host, (host,)) for host in ("exempt.invalid", "localhost", "10.1.2.3", "0xa.1", "[fd00::1]")),
    ],
)
async def test_proxy_is_no_way_around_the_check_of_addresses(
    proxied: tuple[WebhookReceiver, ConnectProxy], host: str, marked: tuple[str, ...]
) -> None:
    with mock.patch.object(SERVER_NAMES, "resolve", return_value=Resolved(["127.0.0.1"])):
        result = await send(
            replace(SUBSCRIPTION, url=f"https://{host}/"), Destinations(hosts=(host,), proxied_hosts=marked)
        )
    assert (result.error, proxied[1].targets) == (transport.ADDRESS_NOT_ALLOWED, [])


def test_names_stay_text_in_a_chat_message() -> None:
    name = "<!channel> @here `*[a](https://b.test)&\n"
    body = json.loads(
        payloads.build_body(replace(SUBSCRIPTION, message_format=Format.SLACK), message_about(name), "london")
    )
    _, shown, rest = body["text"].split("`")
    assert shown == "secret/%3C%21channel%3E%20%40here%20%60%2A%5Ba%5D%28https%3A//b.test%29%26%0A"
    assert rest.startswith(" needs attention (secret, expiring, due ")
    assert body["blocks"][0]["text"]["type"] == "plain_text"


def test_hosts_match_by_name_and_port() -> None:
    allowed = Destinations(hosts=parse_hosts(("A.test", "*.b.test:8443", "[2001:db8::1]")))
    for url in ("https://a.test", "https://A.TEST:443/x?y", "https://x.y.b.test:8443/", "https://[2001:db8::1]/"):
        assert allows_url(allowed, url), url
        assert not allows_url(Destinations(), url)
    for authority in ("a.test:444", "xa.test", "a.test.c.test", "b.test:8443", "xb.test:8443", "a.test@c.test"):
        assert not allows_url(allowed, f"https://{authority}/"), authority
    for entry in ("*", "https://a.test", "a.test:0", "a.*.test"):
        with pytest.raises(InvalidArgument):
            parse_hosts((entry,))


def test_only_public_addresses_need_no_allowed_network() -> None:
    """This only classifies text, and connects to nothing."""
    private = ("10.1.2.3", "::ffff:10.1.2.3", "2002:a01:203::")
    others = ("127.0.0.1", "0.0.0.0", "169.254.1.1", "100.64.0.1", "224.0.0.1", "::1", "fe80::1%2", "64:ff9b::a01:203")
    assert not any(allows_address(Destinations(), address) for address in (*private, *others))
    office = Destinations(networks=("10.1.0.0/16",))
    assert all(allows_address(office, address) for address in (*private, "11.0.0.1", "2a00::1"))
    assert not any(allows_address(office, address) for address in others)

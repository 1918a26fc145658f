"""Notification subscriptions and their allowed destinations."""

import base64
import hmac
from collections.abc import Iterator

import pytest
from playwright.sync_api import expect
from support.clients.browser import Api, Ui
from support.fakes.stub_http_server import ReceivedRequest
from support.fakes.webhook_receiver import WebhookReceiver, webhook_receiver
from support.node.kv import rule
from support.processes.running import eventually

from .questions import expect_guarded

SUBSCRIPTIONS = "sys/notifications/subscriptions"
MARKUP = "secret/<img src=x onerror=alert(1)>/*"


@pytest.fixture
def receiver(api: Api) -> Iterator[WebhookReceiver]:
    with webhook_receiver() as started:
        yield started
        api.delete(f"{SUBSCRIPTIONS}/deploy")
        api.write("sys/notifications/config", {"allowed_hosts": [], "allowed_networks": []})


def take_secret(ui: Ui) -> str:
    ui.click("Reveal signing secret")
    secret = ui.page.get_by_role("dialog").locator("code").inner_text()
    ui.click("I have saved it")
    return secret


def compute_signature(secret: str, request: ReceivedRequest) -> str:
    signed = f"{request.headers['webhook-id']}.{request.headers['webhook-timestamp']}.".encode() + request.body
    digest = hmac.digest(base64.b64decode(secret.removeprefix("whsec_")), signed, "sha256")
    return f"v1,{base64.b64encode(digest).decode()}"


def test_subscription_is_created_tested_rotated_and_deleted(ui: Ui, api: Api, receiver: WebhookReceiver) -> None:
    page = ui.open("/notifications?view=destinations")
    ui.fill("Hosts", receiver.host)
    ui.fill("Private networks", "127.0.0.0/8\n::1/128")
    ui.fill("Through the proxy", receiver.host)
    ui.check("notification-destinations")
    ui.click("Save")
    expect(page.get_by_text("No host is allowed yet")).to_be_hidden()
    assert api.read("sys/notifications/config")["proxied_hosts"] == [receiver.host]
    ui.click("Subscriptions")
    ui.expect_text("No subscriptions yet")
    ui.click("New subscription")
    ui.fill("Name", "deploy")
    ui.fill("Receiver's URL", f"{receiver.url}/credential")
    ui.fill("Authorization header", "Bearer a")
    ui.fill("Types", "kv-v2/data-*")
    ui.fill("Paths", MARKUP)
    ui.fill("Receiver's CA", receiver.ca_cert)
    ui.check("notification-form")
    ui.click("Create")
    ui.expect_text("It cannot be shown again")
    ui.check("notification-secret")
    expect_guarded(ui, "signing secret")
    first = take_secret(ui)
    ui.expect_text(MARKUP)
    ui.click("Send a test")
    ui.expect_text("The receiver accepted the test message")
    ui.expect_text(receiver.host)
    ui.check("notification")
    assert receiver.requests[-1].headers["Authorization"] == "Bearer a"
    assert receiver.requests[-1].headers["webhook-signature"] == compute_signature(first, receiver.requests[-1])

    ui.click("Rotate the secret")
    ui.fill("Overlap", "0")
    ui.click("Rotate the secret")
    second = take_secret(ui)
    receiver.answer = lambda _: 500
    ui.click("Send a test")
    ui.expect_text("The test message was not delivered")
    assert receiver.requests[-1].headers["webhook-signature"] == compute_signature(second, receiver.requests[-1])

    ui.click("Pause")
    expect(page.get_by_role("button", name="Resume")).to_be_visible()
    ui.click("Subscriptions")
    expect(page.get_by_role("row", name="deploy")).to_contain_text("paused")
    ui.check("notifications")
    ui.click("deploy")
    ui.click("Delete")
    ui.click("Delete")
    ui.expect_text("No subscriptions yet")


def test_failing_message_is_skipped_and_the_header_is_removed(ui: Ui, api: Api, receiver: WebhookReceiver) -> None:
    receiver.answer = lambda request: 500 if b"kv-v2/" in request.body else 200
    api.write("sys/notifications/config", {"allowed_hosts": [receiver.host], "allowed_networks": ["127.0.0.0/8"]})
    settings = {"ca_cert": receiver.ca_cert, "authorization": "Bearer a", "paths": ["secret/blocking"]}
    api.write(f"{SUBSCRIPTIONS}/deploy", {"url": receiver.url, **settings})
    page = ui.open("/notifications?item=deploy")
    expect(page.get_by_text("active", exact=True)).to_be_visible()
    api.write("secret/data/blocking", {"data": {"a": "b"}})
    expect(page.get_by_text("failing", exact=True)).to_be_visible()
    ui.click("Skip a message")
    ui.click("Skip a message")
    eventually(lambda: b'"gap"' in receiver.requests[-1].body, "a gap arrives instead")
    expect(page.get_by_role("button", name="Skip a message")).to_be_hidden()
    ui.click("Edit")
    page.get_by_label("Remove the header").check()
    ui.fill("Receiver's URL", receiver.url)
    ui.click("Save")
    ui.expect_text("Saved deploy")
    assert not api.read(f"{SUBSCRIPTIONS}/deploy")["has_authorization"]


@pytest.mark.exhaustive
def test_edit_keeps_the_owner_and_a_new_subscription_replaces_none(ui: Ui, api: Api, receiver: WebhookReceiver) -> None:
    api.write("sys/notifications/config", {"allowed_hosts": [receiver.host]})
    api.write(f"{SUBSCRIPTIONS}/deploy", {"url": receiver.url, "types": ["kv-v2/data-write"], "paths": ["none/*"]})
    before = api.read(f"{SUBSCRIPTIONS}/deploy")
    token = api.create_token("subscriber", rule(f"{SUBSCRIPTIONS}/deploy", '"create", "read", "update"'))
    page = ui.open("/notifications?action=create", token=token)
    ui.fill("Name", "deploy")
    ui.fill("Receiver's URL", receiver.url)
    ui.click("Create")
    ui.expect_text("already exists")
    page.once("dialog", lambda unsaved: unsaved.accept())
    ui.click("Cancel")
    ui.fill("Open by name", "deploy")
    ui.click("Open")
    expect(page.get_by_role("main").get_by_role("button")).to_have_text(["Pause", "Edit"])
    ui.click("Edit")
    ui.fill("Paths", "other/*")
    ui.click("Save")
    ui.expect_text("To become the owner")
    ui.fill("Paths", "none/*")
    page.get_by_label("Format").select_option("slack")
    ui.click("Save")
    ui.expect_text("Saved deploy")
    after = api.read(f"{SUBSCRIPTIONS}/deploy")
    assert (after["format"], after["types"], after["owner"]) == ("slack", before["types"], before["owner"])

"""Mount tuning: lease and token TTLs, token types, audit keys and listing visibility."""

from typing import Any

import pytest
from support.node.core_node import CoreNode, RecordingAuditDevice

from holdfast.core.audit import AuditBroker
from holdfast.core.plugin.conformance.leasing import LeaseEngine
from holdfast.core.request import Response


async def test_tuning_shows_configured_and_effective_values() -> None:
    node = await CoreNode().bootstrap()
    config = {"default_lease_ttl": "1h", "listing_visibility": "unauth", "audit_non_hmac_request_keys": "a,b"}
    await node.ask("update", "sys/mounts/team", {"type": "kv", "config": config})
    shown = (await node.ask("read", "sys/mounts/team"))["config"]
    assert shown == {
        "default_lease_ttl": 3600,
        "max_lease_ttl": 0,
        "force_no_cache": False,
        "listing_visibility": "unauth",
        "audit_non_hmac_request_keys": ["a", "b"],
    }
    tuned = await node.ask("read", "sys/mounts/team/tune")
    assert (tuned["default_lease_ttl"], tuned["max_lease_ttl"]) == (3600, 768 * 3600)
    await node.ask("update", "sys/mounts/team/tune", {"default_lease_ttl": "system", "max_lease_ttl": "2h"})
    tuned = await node.ask("read", "sys/mounts/team/tune")
    assert (tuned["default_lease_ttl"], tuned["max_lease_ttl"]) == (7200, 7200)
    assert tuned["listing_visibility"] == "unauth"
    await node.ask("update", "sys/mounts/team/tune", {"audit_non_hmac_request_keys": []})
    assert "audit_non_hmac_request_keys" not in (await node.ask("read", "sys/mounts/team"))["config"]


async def test_audit_non_hmac_keys_are_logged_in_plaintext() -> None:
    device = RecordingAuditDevice()
    node = await CoreNode(audit=AuditBroker([device])).bootstrap()
    keys = {"audit_non_hmac_request_keys": ["options"], "audit_non_hmac_response_keys": ["version"]}
    await node.ask("update", "sys/mounts/secret/tune", keys)
    device.entries.clear()
    await node.ask("update", "secret/data/x", {"data": {"version": "v"}, "options": {"cas": 0}})
    asked, told = device.entries
    for entry in (asked, told):
        assert entry.data["options"] == {"cas": 0}
        assert entry.data["data"]["version"].startswith("hmac-sha256:")
    assert told.response["version"] == 1
    assert told.response["created_time"].startswith("hmac-sha256:")
    device.entries.clear()
    await node.ask("update", "sys/mounts/other", {"type": "kv"})
    await node.ask("update", "other/data/x", {"data": {}, "options": {"cas": 0}})
    assert str(device.entries[-1].data["options"]["cas"]).startswith("hmac-sha256:")


async def test_mount_max_ttl_may_exceed_configurable_system_max() -> None:
    node = await CoreNode(longest_ttl_s=7200).bootstrap()
    assert (await node.ask("read", "sys/mounts/secret/tune"))["max_lease_ttl"] == 7200
    made = (await node.core.handle(node.request("update", "auth/token/create", {"ttl": "3h", "policies": "a"}))).auth
    assert made is not None
    assert made["lease_duration"] == 7200
    for path in ("short", "long"):
        await node.ask("update", f"sys/auth/{path}", {"type": "userpass"})
        await node.ask("update", f"auth/{path}/users/amy", {"password": "long enough", "token_ttl": "3000h"})
    await node.ask("update", "sys/auth/long/tune", {"max_lease_ttl": "2000h"})
    for path, expected in (("short", 7200), ("long", 2000 * 3600)):
        auth = await node.auth(f"auth/{path}/login/amy", {"password": "long enough"}, token="")
        assert auth["lease_duration"] == expected
        renewed = node.request("update", "auth/token/renew-self", {}, token=auth["client_token"])
        assert ((await node.core.handle(renewed)).auth or {})["lease_duration"] == expected


async def logged_in(tuned: dict[str, Any], **params: Any) -> dict[str, Any]:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/auth/userpass", {"type": "userpass", "config": tuned})
    await node.ask("update", "auth/userpass/users/alice", {"password": "correct horse battery", **params})
    asked = node.request("update", "auth/userpass/login/alice", {"password": "correct horse battery"}, token="")
    response: Response = await node.core.handle(asked)
    assert response.auth is not None
    return response.auth


async def test_login_token_follows_mount_tuning() -> None:
    auth = await logged_in({"default_lease_ttl": "1h", "max_lease_ttl": "2h", "token_type": "batch"})
    assert (auth["lease_duration"], auth["token_type"]) == (3600, "batch")
    auth = await logged_in({"max_lease_ttl": "2h"}, token_ttl="3h")
    assert (auth["lease_duration"], auth["token_type"]) == (7200, "service")
    auth = await logged_in({"token_type": "default-batch"}, token_type="service")
    assert auth["token_type"] == "service"
    auth = await logged_in({"token_type": "default-batch"})
    assert auth["token_type"] == "batch"


async def test_listing_visibility_shows_mount_to_unauthorized_token() -> None:
    node = await CoreNode().bootstrap()
    token = await node.token_by("auth/token/create", {"policies": "default"})
    assert (await node.ask("read", "sys/internal/ui/mounts", token=token))["secret"] == {}
    await node.ask("update", "sys/mounts/secret/tune", {"listing_visibility": "unauth"})
    assert set((await node.ask("read", "sys/internal/ui/mounts", token=token))["secret"]) == {"secret/"}


async def test_lease_ttl_follows_mount_tuning() -> None:
    engine = LeaseEngine()
    node = await CoreNode(engines=[engine]).bootstrap()
    config = {"default_lease_ttl": "1h", "max_lease_ttl": "2h"}
    await node.ask("update", f"sys/mounts/{engine.type}", {"type": engine.type, "config": config})
    for role, settings, expected in (("none", {}, 3600), ("long", {"ttl": "3h", "max_ttl": "4h"}, 7200)):
        await node.ask("update", f"{engine.type}/config/{role}", settings)
        given = await node.core.handle(node.request("read", f"{engine.type}/creds/{role}"))
        assert given.lease_duration_s == expected


@pytest.mark.each_api
async def test_tuning_with_a_clients_default_keeps_force_no_cache(vault_api: bool) -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/mounts/apps", {"type": "kv", "config": {"force_no_cache": True}})
    await node.ask("update", "sys/mounts/apps/tune", {"default_lease_ttl": "1h", "force_no_cache": False})
    assert (await node.ask("read", "sys/mounts/apps/tune"))["force_no_cache"] is vault_api
    await node.ask("update", "sys/mounts/apps/tune", {"force_no_cache": False})
    assert (await node.ask("read", "sys/mounts/apps/tune"))["force_no_cache"] is False

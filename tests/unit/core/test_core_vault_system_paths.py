"""The paths in sys/ that follow Vault, where the comparison with Vault cannot show it: both modes and namespaces."""

from typing import Any

import pytest
from support.node.core_node import CoreNode

from holdfast.gateways.asgi import Event
from holdfast.gateways.ui.gateway import with_custom_headers
from holdfast.proto.errors import InvalidArgument, Unauthenticated


async def turn_on_vault_mode(node: CoreNode) -> None:
    await node.ask("update", "sys/config/vault-mode", {"enabled": True})


async def test_mounts_are_listed_without_a_token_only_in_vault_mode() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/auth/userpass", {"description": "Staff", "config": {"listing_visibility": "unauth"}})
    await node.ask("update", "sys/auth/approle")
    with pytest.raises(Unauthenticated):
        await node.ask("read", "sys/internal/ui/mounts", token="")
    await turn_on_vault_mode(node)
    listed = {"userpass/": {"type": "userpass", "description": "Staff", "options": None}}
    assert await node.ask("read", "sys/internal/ui/mounts", token="") == {"secret": {}, "auth": listed}
    assert "approle/" in (await node.ask("read", "sys/internal/ui/mounts"))["auth"]
    for path, token in (("mounts", "wrong"), ("mounts/auth/userpass", "")):
        with pytest.raises(Unauthenticated):
            await node.ask("read", f"sys/internal/ui/{path}", token=token)


@pytest.mark.each_api
async def test_settings_read_back_as_in_vault_only_on_vaults_api(vault_api: bool) -> None:
    node = await CoreNode().bootstrap()

    async def configure(path: str, /, **data: Any) -> Any:
        await node.ask("update", path, data)
        return await node.ask("read", path)

    await configure("sys/quotas/config", enable_rate_limit_audit_logging=True)
    config = await configure("sys/quotas/config", rate_limit_exempt_paths=["a"])
    assert config["enable_rate_limit_audit_logging"] is True
    quota = await configure("sys/quotas/rate-limit/a", rate=5, path="secret")
    assert quota["path"] == ("secret/" if vault_api else "secret")
    assert (await configure("sys/quotas/rate-limit/a", rate=6))["path"] == quota["path"]
    assert (await configure("sys/quotas/rate-limit/a", rate=6, path=""))["path"] == ""
    await configure("sys/quotas/lease-count/a", max_leases=5, path="secret/")
    assert (await configure("sys/quotas/lease-count/a", max_leases=6))["path"] == "secret/"
    await node.ask("update", "sys/auth/userpass")
    tuning = await configure("sys/auth/userpass/tune", max_lease_ttl=60, user_lockout_config={"lockout_threshold": 3})
    reported = tuning["default_lease_ttl"] > 60, "options" not in tuning, tuning["user_lockout_duration"] == 0
    assert reported == (vault_api,) * 3


async def test_entities_are_counted_in_all_namespaces() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/namespaces/team")
    for namespace, name in (("", "ada"), ("", "bob"), ("team", "ada")):
        await node.ask("update", "identity/entity", {"name": name}, namespace=namespace)
    assert await node.ask("read", "sys/internal/counters/entities") == {"counters": {"entities": {"total": 3}}}


async def test_ui_header_is_validated() -> None:
    node = await CoreNode().bootstrap()
    for name, value in (("Content-Length", "1"), ("X-Note", "a\r\nSet-Cookie: b")):
        with pytest.raises(InvalidArgument):
            await node.ask("update", f"sys/config/ui/headers/{name}", {"values": [value]})


async def test_ui_headers_do_not_replace_the_built_in_ones() -> None:
    async def send(event: Event) -> None:
        sent.extend(event["headers"])

    sent: list[tuple[bytes, bytes]] = []
    own = [(b"x-frame-options", b"DENY"), (b"content-security-policy", b"a")]
    custom = {"x-frame-options": ["SAMEORIGIN"], "content-security-policy": ["b"], "x-note": ["c", "d"]}
    await with_custom_headers(send, custom)({"type": "http.response.start", "status": 200, "headers": own})
    assert sorted(sent) == sorted([*own, (b"content-security-policy", b"b"), (b"x-note", b"c"), (b"x-note", b"d")])

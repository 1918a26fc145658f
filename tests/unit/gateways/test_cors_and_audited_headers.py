"""`sys/config/cors` and `sys/config/auditing/request-headers`, from the HTTP request to the audit entry."""

from typing import Any

import pytest
from support.node.core_node import CoreNode, RecordingAuditDevice
from support.node.gateway import Meter
from support.node.http_wire import connect, echo

from holdfast.cluster.runtime import Runtime
from holdfast.core.audit import AuditBroker
from holdfast.core.audit.entries import encode_address
from holdfast.gateways.common.interceptor import Interceptor
from holdfast.gateways.listener import Gateways
from holdfast.gateways.vault.gateway import VaultGateway
from holdfast.proto.errors import InvalidArgument

CORS, HEADERS = "sys/config/cors", "sys/config/auditing/request-headers"


async def send(node: CoreNode, *headers: str, method: str = "GET") -> str:
    """Request a secret over HTTP with the root token, and return the response in lower case."""
    unused: Any = None
    vault = VaultGateway(
        Interceptor(meter=Meter(), runtime=Runtime()), node.core.handle, node.core.authenticate, unused, str
    )
    app = Gateways(grpc=echo, vault=vault, azure=echo, aws=echo, get_settings=node.core.inspector.get_http_settings)
    lines = [f"{method} /v1/secret/data/a HTTP/1.0", f"X-Vault-Token: {node.token}", *headers, "\r\n"]
    async with connect(app) as wire:
        await wire.send("\r\n".join(lines).encode())
        while not wire.ended:
            await wire.settle()
        return wire.take().decode().lower()


async def start_node(*devices: RecordingAuditDevice) -> CoreNode:
    node = await CoreNode(audit=AuditBroker(devices)).bootstrap()
    await node.ask("update", "secret/data/a", {"data": {"a": 1}})
    return node


async def test_cors_applies_while_it_is_enabled() -> None:
    node = await start_node()
    assert "access-control" not in await send(node, "Origin: https://a")
    await node.ask("update", CORS, {"allowed_origins": "https://a,https://b", "allowed_headers": "X-Custom"})
    assert (await node.ask("read", CORS))["allowed_origins"] == ["https://a", "https://b"]
    assert "access-control-allow-origin: https://a\r\nvary: origin" in await send(node, "Origin: https://a")
    assert " 403 " in await send(node, "Origin: https://a.evil")
    assert " 200 " in await send(node)
    preflight = await send(node, "Origin: https://b", "Access-Control-Request-Method: LIST", method="OPTIONS")
    assert "x-vault-token,x-custom" in preflight
    assert " 405 " in await send(node, "Origin: https://b", method="OPTIONS")
    await node.ask("update", CORS, {"allowed_origins": "*"})
    assert "allow-origin: https://c" in await send(node, "Origin: https://c")
    await node.ask("delete", CORS)
    assert await node.ask("read", CORS) == {"enabled": False}
    assert "access-control" not in await send(node, "Origin: https://c")


@pytest.mark.parametrize(
    "data", [{}, {"allowed_origins": "*,https://a"}, {"allowed_origins": "*", "allowed_headers": ["a\r\nb"]}]
)
async def test_invalid_cors_settings_are_rejected(data: dict[str, Any]) -> None:
    with pytest.raises(InvalidArgument):
        await (await start_node()).ask("update", CORS, data)


async def test_each_request_is_audited_with_its_own_headers_and_credentials_are_always_hashed() -> None:
    node = await start_node(device := RecordingAuditDevice())
    for name, hmac in (("X-Trace", False), ("X-User", True), ("X-Vault-Token", False)):
        await node.ask("update", f"{HEADERS}/{name}", {"hmac": hmac})
    assert await node.ask("read", f"{HEADERS}/X-Vault-Token") == {"X-Vault-Token": {"hmac": True}}
    for trace in "abc":  # the later reads are served from the cache
        await send(node, f"X-Trace: {trace}", "X-Trace: second", "X-User: alice", "X-Other: unrecorded")
        for entry in device.entries[-2:]:
            assert entry.headers.keys() == {"x-trace", "x-user", "x-vault-token"}
            assert entry.headers["x-trace"] == [trace, "second"]
            assert entry.headers["x-vault-token"] == [entry.caller.token]
            assert entry.headers["x-user"][0].startswith("hmac-sha256:")
    await node.ask("delete", f"{HEADERS}/x-trace")
    await send(node, "X-Trace: d")
    assert "x-trace" not in device.entries[-1].headers


def test_the_audit_log_has_the_address_and_the_port_in_separate_fields() -> None:
    assert encode_address("10.0.0.1:99") == b'"10.0.0.1","remote_port":99'
    assert encode_address("[::1]:99") == b'"::1","remote_port":99'
    assert encode_address("") == b'""'

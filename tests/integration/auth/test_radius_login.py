"""Logins against a real RADIUS server."""

from collections.abc import Iterator
from typing import Any

import pytest
from pyrad.client import Client
from structlog.testing import capture_logs
from support.node.core_node import CoreNode
from support.servers.freeradius import PASSWORD, SECRET, freeradius

from holdfast.auth.radius import RadiusMethod, Server, accepted
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, PermissionDenied, Unauthenticated, Unavailable


@pytest.fixture(scope="module")
def port(tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    with freeradius(tmp_path_factory.mktemp("freeradius")) as found:
        yield found


async def node_with(port: int, **config: Any) -> CoreNode:
    node = await CoreNode(methods=[RadiusMethod()]).bootstrap()
    await node.ask("update", "sys/auth/radius", {"type": "radius"})
    known = {"host": "127.0.0.1", "port": port, "secret": SECRET, "token_policies": "staff"}
    await node.ask("update", "auth/radius/config", {**known, "unregistered_user_policies": "guest", **config})
    return node


async def login(node: CoreNode, name: str, password: str = PASSWORD) -> dict[str, Any]:
    asked = node.request("update", f"auth/radius/login/{name}", {"password": password}, token="")
    answer = await node.core.handle(asked)
    assert answer.auth is not None
    return answer.auth


async def test_radius_login_and_lockout(port: int) -> None:
    node = await node_with(port, nas_identifier="holdfast")
    found = await login(node, "Ada")
    assert found["policies"] == ["default", "guest", "staff"]
    by_member = node.request("update", "auth/radius/login", {"username": "ada", "password": PASSWORD}, token="")
    assert (await node.core.handle(by_member)).auth
    await node.core.handle(node.request("update", "auth/token/renew-self", token=found["client_token"]))
    await node.ask("update", "auth/radius/users/ada", {"policies": "ops"})
    with pytest.raises(FailedPrecondition, match="log in again"):
        await node.core.handle(node.request("update", "auth/token/renew-self", token=found["client_token"]))
    await node.ask("update", "auth/token/revoke-accessor", {"accessor": found["accessor"]})
    with pytest.raises(Unauthenticated):
        await node.core.handle(node.request("update", "auth/token/renew-self", token=found["client_token"]))
    assert (await login(node, "ada"))["policies"] == ["default", "ops", "staff"]
    with pytest.raises(Unauthenticated, match="invalid username or password"), capture_logs() as logs:
        await login(node, "nobody")
    assert "rejected the username" in next(line["reason"] for line in logs if line["event"] == "login_refused")
    for _ in range(5):
        with pytest.raises(Unauthenticated):
            await login(node, "ada", "wrong")
    with pytest.raises(PermissionDenied, match="locked"):
        await login(node, "ada")


async def test_wrong_shared_secret_is_distinct_error_and_hidden(port: int) -> None:
    node = await node_with(port, secret="of another server", read_timeout=1)
    with pytest.raises(Unavailable, match="check host, port and secret"):
        await login(node, "ada")
    assert "of another server" not in repr(await node.ask("read", "auth/radius/config"))
    await node.ask("update", "auth/radius/config", {"host": "127.0.0.1", "port": port})  # the secret stays
    with pytest.raises(InvalidArgument, match="secret is missing"):
        await node.ask("update", "auth/radius/config", {"host": "127.0.0.2"})


async def test_alias_is_username_returned_by_server(port: int) -> None:
    node = await node_with(port)
    assert (await login(node, "ada@example.com"))["entity_id"] == (await login(node, "ada"))["entity_id"]


async def test_username_longer_than_an_attribute_is_rejected(port: int) -> None:
    with pytest.raises(Unauthenticated):
        await login(await node_with(port), "a" * 254)


def test_long_read_timeout_leaves_time_for_a_second_factor(port: int, monkeypatch: pytest.MonkeyPatch) -> None:
    waits = []
    send = Client.SendPacket

    def record_wait(client: Client, request: Any) -> Any:
        waits.append(client.retries * client.timeout)
        return send(client, request)

    monkeypatch.setattr(Client, "SendPacket", record_wait)
    assert accepted(Server(host="127.0.0.1", port=port, secret=SECRET, read_timeout=60), "ada", PASSWORD)
    assert waits == [60]

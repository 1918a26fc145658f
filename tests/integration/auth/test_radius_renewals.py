"""Token renewals with and without `reauthenticate_on_renewal`, against a real RADIUS server."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from pyrad.client import Client, Timeout
from structlog.testing import capture_logs
from support.node.core_node import CoreNode
from support.servers.freeradius import PASSWORD, SECRET, freeradius

from holdfast.auth.radius import RadiusMethod
from holdfast.proto.errors import FailedPrecondition, Unavailable

CONFIG = "auth/radius/config"
OPTION = "reauthenticate_on_renewal"


@pytest.fixture(scope="module")
def port(tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    with freeradius(tmp_path_factory.mktemp("freeradius")) as server_port:
        yield server_port


async def log_in(port: int, *, reauthenticate: bool = True) -> tuple[CoreNode, dict[str, Any]]:
    node = await CoreNode(methods=[RadiusMethod()]).bootstrap()
    await node.ask("update", "sys/auth/radius", {"type": "radius"})
    if reauthenticate:
        await node.ask("update", CONFIG, {"host": "127.0.0.1", "secret": SECRET, OPTION: True})
    await node.ask("update", CONFIG, {"host": "127.0.0.1", "port": port, "secret": SECRET, "read_timeout": 30})
    return node, await node.auth("auth/radius/login/Ada", {"password": PASSWORD}, token="")


async def renew(node: CoreNode, auth: dict[str, Any]) -> dict[str, Any]:
    return await node.auth("auth/token/renew-self", token=auth["client_token"])


async def test_token_of_a_disabled_account_is_not_renewed(tmp_path: Path) -> None:
    with freeradius(tmp_path) as port:
        node, auth = await log_in(port)
        await renew(node, auth)
    with freeradius(tmp_path, port=port, users="ada Auth-Type := Reject\n"):
        with pytest.raises(FailedPrecondition):
            await renew(node, auth)
        with pytest.raises(FailedPrecondition):
            await node.auth("auth/token/renew-accessor", {"accessor": auth["accessor"]})


async def test_renewal_fails_while_the_server_is_silent(port: int) -> None:
    node, auth = await log_in(port)
    with mock.patch.object(Client, "SendPacket", side_effect=Timeout), pytest.raises(Unavailable):
        await renew(node, auth)
    await renew(node, auth)


async def test_password_is_neither_sent_again_nor_kept_by_default(port: int) -> None:
    node, auth = await log_in(port, reauthenticate=False)
    with mock.patch.object(Client, "SendPacket") as send:
        await renew(node, auth)
        await node.ask("update", CONFIG, {OPTION: True})
        with pytest.raises(FailedPrecondition):
            await renew(node, auth)
    send.assert_not_called()


async def test_password_is_not_sent_after_the_option_is_disabled(port: int) -> None:
    node, auth = await log_in(port)
    await node.ask("update", CONFIG, {OPTION: False})
    with mock.patch.object(Client, "SendPacket") as send:
        await renew(node, auth)
    send.assert_not_called()


@pytest.mark.parametrize("change", [{"host": "127.0.0.2", "secret": SECRET}, {"port": 1}])
async def test_password_is_not_sent_to_another_server(port: int, change: dict[str, Any]) -> None:
    node, auth = await log_in(port)
    await node.ask("update", CONFIG, change)
    with mock.patch.object(Client, "SendPacket") as send, pytest.raises(FailedPrecondition):
        await renew(node, auth)
    send.assert_not_called()


async def test_password_is_neither_returned_nor_logged(port: int) -> None:
    with capture_logs() as logs:
        node, auth = await log_in(port)
        lookup = await node.ask("read", "auth/token/lookup-self", token=auth["client_token"])
        entity = await node.ask("read", f"identity/entity/id/{auth['entity_id']}")
        assert PASSWORD not in repr((auth, lookup, entity, await renew(node, auth), logs))

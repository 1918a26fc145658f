"""A web page cannot act as the agent through its proxy."""

from unittest import mock

import pytest

from holdfast.client.agent.proxy.messages import ProxyResponse, Request
from holdfast.client.agent.proxy.proxy import Proxy
from holdfast.client.agent.proxy.settings import AutoAuthTokenMode, ListenerSettings, ProxySettings

PAGE = {"Origin": "http://page.example"}
MARKED = {"X-Vault-Request": "true"}
REBOUND = {"Host": "page.example:8100", "Accept-Language": "en"}


def status(headers: dict[str, str], mode: AutoAuthTokenMode, path: str = "/v1/secret/data/app") -> int:
    proxy = mock.Mock(_settings=ProxySettings(token_mode=mode), _forward=lambda _: ProxyResponse(200))
    request = Request("GET", path, tuple(({"Host": "127.0.0.1:8100"} | headers).items()))
    return Proxy.serve(proxy, request, ListenerSettings(host="127.0.0.1", port=8100)).status


@pytest.mark.parametrize(
    "headers", [PAGE, {"Origin": "null"}, {"Sec-Fetch-Site": "cross-site"}, REBOUND, REBOUND | PAGE | MARKED]
)
def test_page_cannot_use_the_token_or_the_agents_own_paths(headers: dict[str, str]) -> None:
    assert status(headers, AutoAuthTokenMode.MISSING) == 403
    assert status(headers, AutoAuthTokenMode.NEVER, "/agent/v1/quit") == 403
    assert status(headers, AutoAuthTokenMode.NEVER) == 200


@pytest.mark.parametrize(
    "headers",
    [
        {},
        PAGE | MARKED,
        {"Host": "agent.example:8100"},
        {"Accept-Language": "*", "Sec-Fetch-Mode": "cors"},
        *(REBOUND | {"Host": host} for host in ("localhost", "[::1]:8100", "agent.shop.svc", "host.docker.internal")),
    ],
)
def test_program_can(headers: dict[str, str]) -> None:
    assert status(headers, AutoAuthTokenMode.MISSING) == 200

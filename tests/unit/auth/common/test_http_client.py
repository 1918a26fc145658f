"""Logins that call an external server: isolation from other logins, and error handling."""

import asyncio
import sys
import threading
from collections.abc import Callable
from typing import Any

import pytest
from support.fakes.issuer import issuer
from support.fakes.stub_http_server import stub_http_server
from support.node.core_node import CoreNode

from holdfast.auth import kubernetes, radius
from holdfast.auth.aws import api
from holdfast.auth.common.ldap_search import Directory, authenticate_user
from holdfast.auth.kubernetes import KubernetesMethod
from holdfast.proto.errors import Unauthenticated, Unavailable

ROLE = {"bound_service_account_names": "web", "bound_service_account_namespaces": "shop"}


async def node_with(url: str, **config: str) -> CoreNode:
    node = await CoreNode(methods=[KubernetesMethod()]).bootstrap()
    await node.ask("update", "sys/auth/kubernetes", {"type": "kubernetes"})
    await node.ask("update", "auth/kubernetes/config", {"kubernetes_host": url, **config})
    await node.ask("update", "auth/kubernetes/role/web", ROLE)
    return node


async def login(node: CoreNode, token: str) -> Any:
    return await node.ask("update", "auth/kubernetes/login", {"role": "web", "jwt": token}, token="")


async def test_slow_server_does_not_block_password_logins(monkeypatch: pytest.MonkeyPatch) -> None:
    answers = threading.Event()
    monkeypatch.setattr(kubernetes, "reviewed", lambda slot, *_: slot.run(lambda: answers.wait(60) and None))
    node = await node_with("http://127.0.0.1:1")
    await node.ask("update", "sys/auth/userpass")
    await node.ask("update", "auth/userpass/users/ada", {"password": "correct horse"})
    waiting = [asyncio.create_task(login(node, f"token {number}")) for number in range(6)]
    try:
        known = node.ask("update", "auth/userpass/login/ada", {"password": "correct horse"}, token="")
        await asyncio.wait_for(known, 30)
        assert not any(one.done() for one in waiting)
    finally:
        answers.set()
    assert all(isinstance(one, Unauthenticated) for one in await asyncio.gather(*waiting, return_exceptions=True))


@pytest.mark.each_api
async def test_failed_self_review_means_invalid_token(vault_api: bool) -> None:
    with issuer() as server:
        server.status = 401
        with pytest.raises(Unauthenticated):
            await login(await node_with(server.url), "ended")
        with pytest.raises(Unauthenticated) if vault_api else pytest.raises(Unavailable, match="HTTP status 401"):
            await login(await node_with(server.url, token_reviewer_jwt="ended, too"), "ended")


def test_aws_error_omits_server_text() -> None:
    body = b"<Response><Errors><Error><Code>key AKIA1 of ada</Code><Message>x</Message></Error></Errors></Response>"
    with (
        stub_http_server(lambda _: (403, body)) as url,
        pytest.raises(Unavailable, match="check the credentials") as raised,
    ):
        api.instance(api.Access("ec2", url, "x", "x", "eu-west-1"), "i-1")
    assert "ada" not in raised.value.message


@pytest.mark.parametrize(
    ("library", "ask"),
    [
        ("pyrad", lambda: radius.accepted(radius.Server(host="127.0.0.1", port=1, secret="x"), "ada", "x")),
        ("botocore", lambda: api.instance(api.Access("ec2", "http://127.0.0.1:1", "x", "x", "eu-west-1"), "i-1")),
        ("ldap3", lambda: authenticate_user(Directory(url="ldap://127.0.0.1:1", userdn="dc=example"), "ada", "x")),
    ],
)
def test_missing_library_error_names_package(
    monkeypatch: pytest.MonkeyPatch, library: str, ask: Callable[[], Any]
) -> None:
    monkeypatch.setitem(sys.modules, library, None)
    monkeypatch.delitem(sys.modules, "holdfast.core.plugin.helpers.ldap_library", raising=False)
    with pytest.raises(Unavailable, match=r"pip install 'holdfast-secrets\[\w+\]' on every node"):
        ask()

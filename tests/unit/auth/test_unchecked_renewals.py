"""A token whose account the provider has not confirmed is renewed for 24 hours, or for its role's own maximum."""

import json
from typing import Any
from unittest import mock

import pytest
from support.fakes.github import GitHub
from support.fakes.stub_http_server import stub_http_server
from support.node.core_node import CoreNode
from support.samples.engines import KEYTAB

from holdfast.auth import kerberos, ldap, radius
from holdfast.auth.common import ldap_renewal
from holdfast.auth.common.ldap_search import Person
from holdfast.auth.github import GithubMethod
from holdfast.proto.errors import FailedPrecondition, Unauthenticated, Unreachable
from holdfast.server.members.version_history import VersionHistory

HOUR_S = 3600
_DIRECTORY = {"url": "ldap://127.0.0.1:1", "userdn": "dc=shop", "userattr": "uid"}
_WITHOUT_LOOKUP = {
    "radius": (radius.RadiusMethod, {"host": "127.0.0.1", "secret": "s"}, "login/ada", {"password": "p"}),
    "ldap": (ldap.LdapMethod, _DIRECTORY, "login/ada", {"password": "p"}),
    "kerberos": (
        kerberos.KerberosMethod,
        {"keytab": KEYTAB, "service_account": "HTTP/vault.example.com"},
        "login",
        {"authorization": "Negotiate YQ=="},
    ),
}


@pytest.fixture(autouse=True)
def providers(monkeypatch: pytest.MonkeyPatch) -> None:
    ticket = kerberos.TicketVerification(who="ada@EXAMPLE.COM", known_by="t-1")
    monkeypatch.setattr(radius, "accepted", lambda _server, name, _password: name)
    monkeypatch.setattr(ldap, "authenticate_user", lambda *_: Person("ada", ()))
    monkeypatch.setattr(ldap, "canonical_name", lambda _directory, name: name)
    monkeypatch.setattr(kerberos, "verify_ticket", lambda *_: ticket)


async def log_in(name: str, **settings: Any) -> tuple[CoreNode, str]:
    method, config, path, credentials = _WITHOUT_LOOKUP[name]
    node = await CoreNode(methods=[method()]).bootstrap()
    await node.ask("update", "sys/auth/people", {"type": name})
    await node.ask("update", "auth/people/config", config | settings)
    return node, await node.token_by(f"auth/people/{path}", credentials, token="")


async def renew(node: CoreNode, token: str, *, after_h: int, **data: str) -> float:
    """Let time pass, and return the hours that a renewal grants."""
    node.time += after_h * HOUR_S
    return (await node.auth("auth/token/renew-self", data, token=token))["lease_duration"] / HOUR_S


@pytest.mark.parametrize("name", _WITHOUT_LOOKUP)
@pytest.mark.parametrize("lifetime", ["token_ttl", "token_period"])
async def test_renewals_end_24_hours_after_the_login(name: str, lifetime: str) -> None:
    node, token = await log_in(name, **{lifetime: "20h"})
    assert await renew(node, token, after_h=10, increment="500h") == 14
    with pytest.raises(Unauthenticated):
        await renew(node, token, after_h=14)


async def test_the_limit_does_not_shorten_a_token() -> None:
    node, token = await log_in("radius", token_ttl="48h")
    assert await renew(node, token, after_h=1) == 47
    with pytest.raises(FailedPrecondition, match="not been confirmed"):
        await renew(node, token, after_h=23)
    await node.ask("read", "auth/token/lookup-self", token=token)


@pytest.mark.parametrize("maximum", ["token_max_ttl", "token_explicit_max_ttl"])
async def test_an_own_maximum_replaces_the_limit_also_for_a_periodic_token(maximum: str) -> None:
    node, token = await log_in("radius", token_period="20h", **{maximum: "50h"})
    assert [await renew(node, token, after_h=19) for _ in range(2)] == [20, 12]


async def lead_as(node: CoreNode, version: str, *, after_h: int) -> None:
    node.time += after_h * HOUR_S
    await VersionHistory(version, node.consensus, node.open_barrier, node.runtime).step()


@pytest.mark.parametrize("name", _WITHOUT_LOOKUP)
async def test_a_token_of_the_previous_release_counts_from_the_upgrade(
    name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as previous:
        for module in (radius, ldap, kerberos):
            previous.setattr(module, "mark_unchecked", lambda login, _now: login)
        node, token = await log_in(name, token_period="20h")
    await lead_as(node, "0.9.0", after_h=1)
    await lead_as(node, "0.10.0", after_h=4)
    await lead_as(node, "0.11.0", after_h=4)
    assert await renew(node, token, after_h=6) == 14


async def test_an_outage_does_not_count_from_the_upgrade(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ldap_renewal, "look_up", mock.Mock(side_effect=Unreachable("the directory does not respond")))
    node, token = await log_in("ldap", token_period="40h", binddn="cn=reader", bindpass="p")
    await lead_as(node, "0.10.0", after_h=1)
    assert await renew(node, token, after_h=30) == 24


async def test_a_lookup_that_is_turned_off_does_not_count_from_the_upgrade(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ldap_renewal, "look_up", lambda *_: Person("ada", ()))
    node, token = await log_in("ldap", token_period="20h", discoverdn=True)
    await lead_as(node, "0.10.0", after_h=1)
    await renew(node, token, after_h=15)
    await node.ask("update", "auth/people/config", {"discoverdn": False})
    assert await renew(node, token, after_h=15) == 20


async def test_an_outage_counts_from_its_start_and_a_check_ends_it(monkeypatch: pytest.MonkeyPatch) -> None:
    def look_up(*_: Any) -> Person:
        if is_down:
            raise Unreachable("the directory does not respond")
        return Person("ada", ())

    monkeypatch.setattr(ldap_renewal, "look_up", look_up)
    node, token = await log_in("ldap", token_period="20h", binddn="cn=reader", bindpass="p")
    granted = []
    for is_down, after_h in ((False, 19), (True, 19), (True, 19), (False, 4), (True, 19)):  # noqa: B007
        granted.append(await renew(node, token, after_h=after_h))
    assert granted == [20, 20, 5, 20, 20]


async def test_an_outage_of_github_is_limited() -> None:
    github, is_down = GitHub(), False
    with stub_http_server(lambda request: (503, json.dumps({}).encode()) if is_down else github.answer(request)) as url:
        node = await CoreNode(methods=[GithubMethod()]).bootstrap()
        await node.ask("update", "sys/auth/github", {"type": "github"})
        await node.ask("update", "auth/github/config", {"organization": "Acme", "base_url": url, "token_period": "20h"})
        token = await node.token_by("auth/github/login", {"token": "ghp_ada"}, token="")
        assert [await renew(node, token, after_h=19) for _ in range(2)] == [20, 20]
        is_down = True
        assert [await renew(node, token, after_h=19) for _ in range(2)] == [20, 5]

"""Logins by a real directory server: who gets in, as what, and what a wrong configuration says."""

from collections.abc import Iterator
from typing import Any

import pytest
from support.core_node import CoreNode
from support.slapd import BASE, PASSWORDS, SEARCHER, Slapd, slapd

from holdfast.auth.ldap import LdapMethod
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, Unauthenticated, Unavailable


@pytest.fixture(scope="module")
def directory(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Slapd]:
    with slapd(tmp_path_factory.mktemp("slapd")) as server:
        yield server


def searching(directory: Slapd, **more: Any) -> dict[str, Any]:
    return {
        "url": directory.plain, "binddn": SEARCHER, "bindpass": PASSWORDS["searcher"], "userattr": "uid",
        "userdn": f"ou=people,{BASE}", "groupdn": f"ou=groups,{BASE}", "token_policies": "staff", **more,
    }  # fmt: skip


async def node_with(config: dict[str, Any]) -> CoreNode:
    node = await CoreNode(methods=[LdapMethod()]).bootstrap()
    await node.ask("update", "sys/auth/ldap", {"type": "ldap"})
    await node.ask("update", "auth/ldap/config", config)
    await node.ask("update", "auth/ldap/groups/ops", {"policies": "root-shell,web"})
    await node.ask("update", "auth/ldap/users/bob", {"policies": "own", "groups": "Extra"})
    await node.ask("update", "auth/ldap/groups/EXTRA", {"policies": "extra"})
    return node


async def login(node: CoreNode, name: str, password: str | None = None) -> dict[str, Any]:
    data = {"password": PASSWORDS[name.lower()] if password is None else password}
    answer = await node.core.handle(node.request("update", f"auth/ldap/login/{name}", data, token=""))
    assert answer.auth is not None
    return answer.auth


async def test_groups_and_users_give_policies(directory: Slapd) -> None:
    node = await node_with(searching(directory))
    ada, bob = await login(node, "Ada"), await login(node, "bob")
    assert ada["policies"] == ["default", "root-shell", "staff", "web"]
    assert bob["policies"] == ["default", "extra", "own", "staff"]
    assert ada["metadata"] == {"username": "ada"}
    await node.core.handle(node.request("update", "auth/token/renew-self", token=ada["client_token"]))
    await node.ask("delete", "auth/ldap/groups/ops")
    with pytest.raises(FailedPrecondition, match="log in again"):
        await node.core.handle(node.request("update", "auth/token/renew-self", token=ada["client_token"]))


@pytest.mark.parametrize("how", ["ldaps", "starttls", "without searching"])
async def test_other_ways_to_the_directory(directory: Slapd, how: str) -> None:
    config = searching(directory, certificate=directory.certificate)
    config |= {
        "ldaps": {"url": f"ldaps://127.0.0.1:1,{directory.secure}"},  # the first one is down
        "starttls": {"starttls": True},
        "without searching": {"binddn": "", "bindpass": "", "groupdn": ""},
    }[how]
    node = await node_with(config)
    assert "staff" in (await login(node, "ada"))["policies"]
    with pytest.raises(Unauthenticated):
        await login(node, "ada", "wrong")


@pytest.mark.parametrize(
    ("name", "password"),
    [
        ("ada", "wrong"),
        ("ada", " "),
        ("nobody", "x"),
        ("*", "correct horse"),
        ("ada)(uid=*", "correct horse"),
        ("a*", "x"),
        ("ada ", "correct horse"),
        ("\uff41da", "correct horse"),  # a wide a
    ],
)
async def test_nobody_else_gets_in_and_all_are_refused_alike(directory: Slapd, name: str, password: str) -> None:
    node = await node_with(searching(directory))
    with pytest.raises(Unauthenticated, match="invalid username or password"):
        await login(node, name, password)


async def test_the_password_of_who_searches_goes_to_no_other_server(directory: Slapd) -> None:
    node = await node_with(searching(directory))
    config = {name: value for name, value in searching(directory).items() if name != "bindpass"}
    await node.ask("update", "auth/ldap/config", config)
    await login(node, "ada")
    for change in ({"url": "ldap://127.0.0.1:1"}, {"binddn": f"cn=other,{BASE}"}):
        with pytest.raises(InvalidArgument, match="bindpass is missing"):
            await node.ask("update", "auth/ldap/config", {**config, **change})


async def test_a_refusal_of_another_kind_looks_like_a_wrong_password(directory: Slapd) -> None:
    """This directory takes no names in the form of Active Directory, and says so."""
    node = await node_with(searching(directory, binddn="", bindpass="", upndomain="example.com"))
    with pytest.raises(Unauthenticated, match="invalid username or password"):
        await login(node, "ada")


async def test_an_empty_password_is_no_login(directory: Slapd) -> None:
    """Directories answer a bind without a password with success, for nobody in particular."""
    node = await node_with(searching(directory, binddn="", bindpass="", groupdn=""))
    with pytest.raises((Unauthenticated, InvalidArgument)):
        await login(node, "ada", "")


async def test_what_is_wrong_with_the_directory_is_said_without_a_password(directory: Slapd) -> None:
    node = await node_with(searching(directory, bindpass="not that"))
    with pytest.raises(Unavailable, match="rejected binddn") as wrong:
        await login(node, "ada")
    assert "not that" not in str(wrong.value)
    other = searching(directory, url=directory.secure)  # whose certificate nobody here trusts
    with pytest.raises(Unavailable, match="cannot be reached"):
        await login(await node_with(other), "ada")
    shown = await node.ask("read", "auth/ldap/config")
    assert "not that" not in repr(shown)
    for config in ({"url": "ldap://ldap.example.com"}, {"url": "http://x"}, {"insecure_tls": True}, {"userdn": ""}):
        with pytest.raises(InvalidArgument):
            await node.ask("update", "auth/ldap/config", searching(directory, **config))

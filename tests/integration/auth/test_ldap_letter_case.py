"""LDAP logins with capital letters in the names of users and groups."""

from collections.abc import Iterator
from typing import Any

import pytest
from support.histories.directories import PASSWORD, Directory, start_openldap
from support.node.core_node import CoreNode

from holdfast.auth.ldap import LdapMethod

pytestmark = [pytest.mark.each_api, pytest.mark.usefixtures("vault_api")]


@pytest.fixture(scope="module")
def directory(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Directory]:
    with start_openldap(tmp_path_factory.mktemp("slapd")) as directory:
        directory.set_enabled("Bob", enabled=True)
        directory.set_members("Ops", ["Bob"])
        yield directory


async def ldap_node(directory: Directory, *, searches: bool = True, **settings: str) -> CoreNode:
    node = await CoreNode(methods=[LdapMethod()]).bootstrap()
    await node.ask("update", "sys/auth/ldap", {"type": "ldap"})
    account = directory.account if searches else {}
    await node.ask("update", "auth/ldap/config", {**directory.endpoint, **account, "userattr": "uid", **settings})
    return node


async def log_in_and_renew(node: CoreNode, name: str) -> dict[str, Any]:
    login = await node.auth(f"auth/ldap/login/{name}", {"password": PASSWORD}, token="")
    renewal = await node.auth("auth/token/renew-self", token=login["client_token"])
    assert renewal["policies"] == login["policies"]
    return renewal


@pytest.mark.parametrize(("name", "searches"), [("Bob", True), ("bob", True), ("BOB", True), ("Bob", False)])
async def test_member_uid_with_a_capital_letter(directory: Directory, name: str, searches: bool) -> None:
    node = await ldap_node(directory, searches=searches, groupfilter="(memberUid={{.Username}})")
    await node.ask("update", "auth/ldap/groups/ops", {"policies": "ops"})
    assert (await log_in_and_renew(node, name))["policies"] == ["default", "ops"]


async def test_token_has_the_typed_name(directory: Directory, vault_api: bool) -> None:
    node = await ldap_node(directory, searches=False)
    await node.ask("update", "auth/ldap/users/bob", {"policies": "own"})
    auth = await log_in_and_renew(node, "BOB")
    assert auth["policies"] == ["default", "own"]
    assert auth["metadata"] == {"username": "BOB" if vault_api else "bob"}


async def test_alias_metadata_follows_the_mode(directory: Directory, vault_api: bool) -> None:
    node = await ldap_node(directory, searches=False)

    async def alias_metadata() -> dict[str, str]:
        auth = await log_in_and_renew(node, "BOB")
        (alias,) = (await node.ask("read", f"identity/entity/id/{auth['entity_id']}"))["aliases"]
        return alias["metadata"]

    assert await alias_metadata() == {"username": "bob"}
    await node.ask("update", "sys/config/vault-mode", {"enabled": True})
    in_vault = {"name": "bob", "rawUsername": "BOB", "effectiveUsername": "bob"}
    assert await alias_metadata() == (in_vault if vault_api else {"username": "bob"})


async def test_group_alias_in_another_case(directory: Directory) -> None:
    node = await ldap_node(directory)
    group = await node.ask("update", "identity/group", {"type": "external", "policies": "ops"})
    accessor = (await node.ask("read", "sys/auth"))["ldap/"]["accessor"]
    alias = {"name": "OPS", "mount_accessor": accessor, "canonical_id": group["id"]}
    await node.ask("update", "identity/group-alias", alias)
    assert (await log_in_and_renew(node, "bob"))["identity_policies"] == ["ops"]

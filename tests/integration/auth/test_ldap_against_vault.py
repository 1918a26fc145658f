"""An LDAP login finds the groups that a real Vault finds in the same directory."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import ldap3
import pytest
from support.node.core_node import CoreNode
from support.node.engines import mounted_node
from support.samples.engines import KEYTAB
from support.servers.slapd import BASE, MANAGER, PASSWORDS, SEARCHER, Slapd, slapd
from support.servers.vault_server import VaultServer, vault_server
from support.vault.login_pair import LoginPair

from holdfast.auth import kerberos
from holdfast.auth.common import ldap_groups
from holdfast.auth.ldap import LdapMethod
from holdfast.engines.ldap import LdapEngine

pytestmark = [pytest.mark.both_modes, pytest.mark.usefixtures("vault_mode")]

ALL_GROUPS = ["default", "dev", "ops"]
"""The policies of ada, whose three groups need two pages. bob has one group."""


@pytest.fixture(scope="module")
def directory(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Slapd]:
    limits = "sizelimit size.soft=2 size.hard=2 size.pr=2 size.prtotal=unlimited"
    with slapd(tmp_path_factory.mktemp("slapd"), limits) as server:
        yield server


@pytest.fixture(scope="module")
def vault() -> Iterator[VaultServer]:
    with vault_server() as server:
        yield server


def config(directory: Slapd, **settings: Any) -> dict[str, Any]:
    return {
        "url": directory.plain,
        "certificate": directory.certificate,
        "binddn": SEARCHER,
        "bindpass": PASSWORDS["searcher"],
        "userdn": f"ou=people,{BASE}",
        "userattr": "uid",
        "groupdn": BASE,
        "max_page_size": 2,
    } | settings


async def policies(vault: VaultServer, directory: Slapd, user: str, **settings: Any) -> list[list[str] | None]:
    pair = LoginPair(await CoreNode(methods=[LdapMethod()]).bootstrap(), vault)
    await pair.enable("ldap", **config(directory, **settings))
    for group in ("dev", "ops", "developers", "searcher"):
        await pair.write(f"groups/{group}", policies=group)
    return await pair.policies(f"login/{user}", password=PASSWORDS[user])


@pytest.mark.parametrize("attribute", ["cn", "CN", "commonName", "memberOf", "dn", "description"])
async def test_group_without_groupattr_is_named_by_its_dn(vault: VaultServer, directory: Slapd, attribute: str) -> None:
    assert await policies(vault, directory, "ada", groupattr=attribute) == [ALL_GROUPS] * 2


@pytest.mark.parametrize(
    ("attribute", "expected"), [("description", ["developers"]), ("DESCRIPTION", ["dev", "developers"])]
)
async def test_groupattr_names_the_groups_that_have_it(
    vault: VaultServer, tmp_path: Path, attribute: str, expected: list[str]
) -> None:
    with slapd(tmp_path) as directory:
        manager = ldap3.Connection(directory.plain, MANAGER, PASSWORDS["manager"], auto_bind=True)
        assert manager.modify(f"cn=dev,ou=groups,{BASE}", {"description": [(ldap3.MODIFY_ADD, ["developers"])]})
        manager.unbind()
        ours, theirs = await policies(vault, directory, "ada", groupattr=attribute)
    assert ours == ["default", *expected, "ops"]
    assert set(theirs or ["rejected"]) <= set(ours)


@pytest.mark.parametrize("account", [{}, {"binddn": "", "bindpass": ""}], ids=["search", "direct-bind"])
async def test_user_without_groups_does_not_join_the_group_of_the_same_name(
    vault: VaultServer, directory: Slapd, account: dict[str, str]
) -> None:
    settings = {"userdn": BASE.upper(), "userattr": "cn", "groupfilter": "(cn={{.Username}})", "groupattr": "memberOf"}
    assert await policies(vault, directory, "searcher", **settings, **account) == [["default"], ["default", "searcher"]]


@pytest.mark.parametrize(("size", "expected"), [(-1, None), (0, None), (1, ALL_GROUPS), (2, ALL_GROUPS), (3, None)])
async def test_paged_search_finds_all_groups_or_fails(
    vault: VaultServer, directory: Slapd, size: int, expected: list[str] | None
) -> None:
    assert await policies(vault, directory, "ada", max_page_size=size) == [expected] * 2


async def test_rejected_page_size_does_not_affect_a_user_with_few_groups(vault: VaultServer, directory: Slapd) -> None:
    assert await policies(vault, directory, "bob", max_page_size=3) == [["default", "dev"], None]


async def test_group_limit_counts_all_pages(
    vault: VaultServer, directory: Slapd, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ldap_groups, "GROUPS_MAX", 2)
    assert await policies(vault, directory, "ada", max_page_size=1) == [None, ALL_GROUPS]


@pytest.mark.parametrize("form", ["{plain}/", "{secure}/", "{plain}/{base}??sub", "ldap://127.0.0.1:1/{base},{plain}/"])
async def test_url_path_is_ignored(vault: VaultServer, directory: Slapd, form: str) -> None:
    url = form.format(plain=directory.plain, secure=directory.secure, base=BASE)
    assert await policies(vault, directory, "ada", url=url) == [ALL_GROUPS] * 2


async def test_kerberos_searches_as_ldap_does(directory: Slapd, monkeypatch: pytest.MonkeyPatch) -> None:
    node = await CoreNode(methods=[kerberos.KerberosMethod()]).bootstrap()
    for path, data in {
        "sys/auth/kerberos": {"type": "kerberos"},
        "auth/kerberos/config": {"keytab": KEYTAB, "service_account": "HTTP/vault.example.com"},
        "auth/kerberos/config/ldap": config(directory, url=f"{directory.plain}/", groupattr="memberOf"),
        "auth/kerberos/groups/dev": {"policies": "dev"},
        "auth/kerberos/groups/ops": {"policies": "ops"},
    }.items():
        await node.ask("update", path, data)
    monkeypatch.setattr(kerberos, "verify_ticket", lambda *_: kerberos.TicketVerification("ada@EXAMPLE.COM", "tag"))
    auth = await node.auth("auth/kerberos/login", {"authorization": "Negotiate eA=="}, token="")
    assert auth["policies"] == ALL_GROUPS


async def test_secrets_engine_ignores_url_path(tmp_path: Path) -> None:
    with slapd(tmp_path) as directory:
        settings = {"url": f"{directory.plain}/", "binddn": MANAGER, "bindpass": PASSWORDS["manager"]}
        role = {"username": "searcher", "dn": SEARCHER, "rotation_period": "1h"}
        node = await mounted_node(LdapEngine(), {"config": settings, "static-role/app": role})
        password = (await node.ask("read", "ldap/static-cred/app"))["password"]
        connection = ldap3.Connection(directory.plain, SEARCHER, password)
        assert connection.bind()
        connection.unbind()

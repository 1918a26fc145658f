"""LDAP logins against a real directory server: authentication, policies and configuration errors."""

import asyncio
import ssl
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import ldap3
import pytest
from support.node.attention import attention_paths
from support.node.core_node import CoreNode
from support.servers.slapd import BASE, MANAGER, PASSWORDS, SEARCHER, Slapd, self_signed, slapd

from holdfast.auth.common import ldap_search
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


async def test_group_and_user_mappings_grant_policies(directory: Slapd, vault_mode: bool) -> None:
    node = await node_with(searching(directory))
    ada, bob = await login(node, "Ada"), await login(node, "bob")
    assert ada["policies"] == ["default", "root-shell", "staff", "web"]
    assert bob["policies"] == ["default", "extra", "own", "staff"]
    assert ada["metadata"] == {"username": "Ada" if vault_mode else "ada"}
    await node.core.handle(node.request("update", "auth/token/renew-self", token=ada["client_token"]))
    await node.ask("delete", "auth/ldap/groups/ops")
    with pytest.raises(FailedPrecondition, match="log in again"):
        await node.core.handle(node.request("update", "auth/token/renew-self", token=ada["client_token"]))


@pytest.mark.parametrize("how", ["ldaps", "starttls", "without searching"])
async def test_alternative_connection_and_bind_settings(directory: Slapd, how: str) -> None:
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
        ("\uff41da", "correct horse"),  # a fullwidth "a"
    ],
)
async def test_invalid_logins_get_identical_errors(directory: Slapd, name: str, password: str) -> None:
    node = await node_with(searching(directory))
    with pytest.raises(Unauthenticated, match="invalid username or password"):
        await login(node, name, password)


async def test_bind_password_is_not_sent_to_another_server(directory: Slapd) -> None:
    node = await node_with(searching(directory))
    config = {name: value for name, value in searching(directory).items() if name != "bindpass"}
    await node.ask("update", "auth/ldap/config", config)
    await login(node, "ada")
    for change in ({"url": "ldap://127.0.0.1:1"}, {"binddn": f"cn=other,{BASE}"}):
        with pytest.raises(InvalidArgument, match="bindpass is missing"):
            await node.ask("update", "auth/ldap/config", {**config, **change})


async def test_other_bind_errors_look_like_wrong_password(directory: Slapd) -> None:
    """This directory rejects Active Directory principal names with a distinct error."""
    node = await node_with(searching(directory, binddn="", bindpass="", upndomain="example.com"))
    with pytest.raises(Unauthenticated, match="invalid username or password"):
        await login(node, "ada")


async def test_empty_password_is_rejected(directory: Slapd) -> None:
    """Directories treat a bind without a password as a successful anonymous bind."""
    node = await node_with(searching(directory, binddn="", bindpass="", groupdn=""))
    with pytest.raises((Unauthenticated, InvalidArgument)):
        await login(node, "ada", "")


async def test_directory_errors_omit_passwords(directory: Slapd) -> None:
    node = await node_with(searching(directory, bindpass="not that"))
    with pytest.raises(Unavailable, match="rejected binddn") as wrong:
        await login(node, "ada")
    assert "not that" not in str(wrong.value)
    other = searching(directory, url=directory.secure)  # its certificate is untrusted
    with pytest.raises(Unavailable, match="cannot be reached"):
        await login(await node_with(other), "ada")
    assert (await login(await node_with({**other, "insecure_tls": True}), "ada"))["client_token"]
    shown = await node.ask("read", "auth/ldap/config")
    assert "not that" not in repr(shown)
    with pytest.raises(InvalidArgument):
        await node.ask("update", "auth/ldap/config", searching(directory, url="http://x"))


def add_person(directory: Slapd, name: str, **attributes: Any) -> None:
    with ldap3.Connection(directory.plain, MANAGER, PASSWORDS["manager"]) as manager:
        assert manager.add(f"uid={name},ou=people,{BASE}", "inetOrgPerson", {"cn": name, "sn": name, **attributes})


async def test_passwords_are_sent_as_typed(directory: Slapd) -> None:
    node = await node_with(searching(directory))
    for number, password in enumerate(("m\u00b2", "a\u00b4", "abc\u05d0", "a\U0001f600")):
        add_person(directory, f"typed{number}", userPassword=password.encode())
        await login(node, f"typed{number}", password)


async def test_a_group_that_is_given_as_a_dn_is_named_by_its_cn(directory: Slapd) -> None:
    """seeAlso holds DNs as memberOf does, and needs no overlay."""
    groups = [f"cn=Ops,ou=groups,{BASE}", f"cn=R\\, D,{BASE}", f"cn=whole,{BASE}"]
    add_person(directory, "member", userPassword="x", seeAlso=groups)
    config = searching(directory, groupdn=f"ou=people,{BASE}", groupfilter="(uid={{.Username}})", groupattr="seealso")
    node = await node_with(config)
    await node.ask("update", "auth/ldap/groups/r, d", {"policies": "research"})
    await node.ask("update", f"auth/ldap/groups/{groups[2]}", {"policies": "whole"})
    assert {"web", "research", "whole"} <= {*(await login(node, "member", "x"))["policies"]}
    await node.ask("update", "auth/ldap/config", {"use_pre111_group_cn_behavior": True})
    assert (await login(node, "member", "x"))["policies"] == ["default", "staff", "whole"]


async def test_an_anonymous_group_search_does_not_use_the_search_account(directory: Slapd) -> None:
    node = await node_with(searching(directory, anonymous_group_search=True))
    with pytest.raises(Unavailable, match="NoSuchObject"):  # this directory hides its groups from anonymous clients
        await login(node, "ada")


async def test_alias_entries_are_followed_only_on_request(directory: Slapd) -> None:
    guests = f"ou=guests,{BASE}"
    with ldap3.Connection(directory.plain, MANAGER, PASSWORDS["manager"]) as manager:
        assert manager.add(guests, "organizationalUnit")
        target = {"aliasedObjectName": f"uid=ada,ou=people,{BASE}"}
        assert manager.add(f"cn=guest,{guests}", ["alias", "extensibleObject"], target)
    node = await node_with(searching(directory, userdn=guests))
    with pytest.raises(Unauthenticated):
        await login(node, "ada")
    await node.ask("update", "auth/ldap/config", {"dereference_aliases": "searching"})
    await login(node, "ada")


@pytest.mark.vault_mode(False)
async def test_tls_versions_and_the_server_name_reach_the_server(tmp_path: Path) -> None:
    certificate, key = self_signed(tmp_path, "DNS:localhost")
    context, names = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), list[str | None]()
    context.load_cert_chain(certificate, key)
    context.sni_callback = lambda _socket, name, _context: names.append(name)
    versions = list[str]()

    def record(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        versions.append(writer.get_extra_info("ssl_object").version())
        writer.close()

    async def negotiated(**settings: str) -> set[str]:
        versions.clear()
        url = f"ldaps://localhost:{server.sockets[0].getsockname()[1]}"
        node = await node_with({"url": url, "userdn": BASE, "certificate": certificate.read_text(), **settings})
        with pytest.raises(Unavailable):
            await login(node, "ada")
        return set(versions)

    async with await asyncio.start_server(record, "127.0.0.1", 0, ssl=context) as server:
        assert await negotiated() == {"TLSv1.3"}
        assert await negotiated(tls_max_version="tls12") == {"TLSv1.2"}
        context.maximum_version = ssl.TLSVersion.TLSv1_2
        assert await negotiated(tls_min_version="tls13") == set()
    assert set(names) == {"localhost"}


async def test_a_client_certificate_is_presented_and_its_key_is_not_returned(tmp_path: Path) -> None:
    (tmp_path / "client").mkdir()
    certificate, key = self_signed(tmp_path / "client", "DNS:client")
    with slapd(tmp_path, f"TLSCACertificateFile {certificate}\nTLSVerifyClient demand") as server:
        node = await node_with(searching(server, url=server.secure, certificate=server.certificate))
        with pytest.raises(Unavailable):
            await login(node, "ada")
        pair = {"client_tls_cert": certificate.read_text(), "client_tls_key": key.read_text()}
        await node.ask("update", "auth/ldap/config", pair)
        await node.ask("update", "auth/ldap/config", {"token_ttl": "1h"})
        await login(node, "ada")
    assert "PRIVATE" not in repr(await node.ask("read", "auth/ldap/config"))
    await node.ask("update", "auth/ldap/config", {"client_tls_cert": ""})


@pytest.mark.parametrize(
    "settings",
    [
        {"tls_min_version": "tls13", "tls_max_version": "tls12"},
        {"tls_min_version": "tls10", "tls_max_version": "tls11"},
        {"client_tls_cert": "not PEM"},
        {"client_tls_key": "not PEM"},
    ],
)
async def test_settings_that_cannot_be_enforced_are_rejected(directory: Slapd, settings: dict[str, Any]) -> None:
    with pytest.raises(InvalidArgument):
        await node_with(searching(directory, **settings))


async def test_diagnose_reports_a_method_that_cannot_check_accounts_at_renewal(directory: Slapd) -> None:
    async def paths(**settings: str) -> list[str]:
        findings = (await (await node_with(searching(directory, **settings))).ask("read", "sys/diagnostics"))[
            "findings"
        ]
        return [finding["path"] for finding in findings if "ldap" in finding["path"]]

    assert await paths() == []
    assert await paths(binddn="", bindpass="") == ["auth/ldap/config"]


async def test_a_group_name_may_contain_a_slash(directory: Slapd) -> None:
    node = await node_with(searching(directory))
    await node.ask("update", "auth/ldap/groups/Dev/Ops", {"policies": "deploy"})
    await node.ask("update", "auth/ldap/users/bob", {"groups": "dev/ops"})
    assert (await node.ask("list", "auth/ldap/groups"))["keys"] == ["dev/ops", "extra", "ops"]
    assert "deploy" in (await login(node, "bob"))["policies"]


async def test_case_sensitive_names(directory: Slapd) -> None:
    node = await node_with(searching(directory, case_sensitive_names=True))
    await node.ask("update", "auth/ldap/groups/Extra", {"policies": "exact"})
    await node.ask("update", "auth/ldap/groups/extra", {"policies": "lower"})
    for name in ("bob", "BOB"):  # the mapping of the directory's spelling cannot be avoided
        bob = await login(node, name)
        assert (bob["policies"], bob["metadata"]) == (["default", "exact", "own", "staff"], {"username": name})
        await node.core.handle(node.request("update", "auth/token/renew-self", token=bob["client_token"]))


async def test_rotate_root_never_loses_the_bind_password(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def loses_the_response(*arguments: Any) -> None:
        ldap_search.set_bind_password(*arguments)
        raise Unavailable("no response")

    with slapd(tmp_path) as directory:
        node = await node_with(searching(directory, rotation_url="ldap://127.0.0.1:1"))
        with pytest.raises(Unavailable, match="cannot be reached"):
            await node.ask("update", "auth/ldap/config/rotate-root")
        await login(node, "ada")
        await node.ask("update", "auth/ldap/config", {"rotation_url": ""})
        with monkeypatch.context() as patch:
            patch.setattr("holdfast.auth.ldap.set_bind_password", loses_the_response)
            with pytest.raises(Unavailable, match="no response"):
                await node.ask("update", "auth/ldap/config/rotate-root")
        assert await attention_paths(node) == ["auth/ldap/config"]
        for _ in range(2):
            await login(node, "ada")
            await node.ask("update", "auth/ldap/config/rotate-root")
        assert await attention_paths(node) == []
        await login(node, "ada")
        await node.ask("update", "auth/ldap/config", {"bindpass": PASSWORDS["searcher"]})
        with pytest.raises(Unavailable, match="rejected binddn"):
            await login(node, "ada")


@pytest.mark.parametrize(
    "settings",
    [
        {"userdn": ""},
        {"username_as_alias": True, "userfilter": "(mail={{.Username}})"},
        {"case_sensitive_names": True, "binddn": ""},
    ],
)
async def test_insecure_settings_are_diagnosed_or_forbidden(
    directory: Slapd, monkeypatch: pytest.MonkeyPatch, settings: dict[str, Any]
) -> None:
    node, name = await node_with(searching(directory, **settings)), next(iter(settings))
    assert name in str(await node.ask("read", "sys/diagnostics"))
    monkeypatch.setenv("_HOLDFAST_FORBID_INSECURE", "1")
    with pytest.raises(InvalidArgument, match=name):
        await node.ask("update", "auth/ldap/config", settings)


async def test_a_bind_that_exceeds_the_time_limit_is_not_a_login(tmp_path: Path) -> None:
    parent = f"ou=slow,{BASE}"
    settings = f'moduleload retcode\noverlay retcode\nretcode-parent "{parent}"\nretcode-item "uid=ada" 3'
    with slapd(tmp_path, settings) as server:
        node = await node_with({"url": server.plain, "userdn": parent, "userattr": "uid"})
        with pytest.raises(Unavailable):
            await login(node, "ada", "wrong")

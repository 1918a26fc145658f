"""Kerberos logins with a real KDC and standard clients."""

import asyncio
import json
import os
import subprocess
from base64 import b64encode
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from structlog.testing import capture_logs
from support.node.core_node import CoreNode
from support.processes.command import Holdfast
from support.processes.running import Running
from support.pytest_plugins.prerequisites import require
from support.servers.kdc import PASSWORD, SERVICE, Kerberos, kerberos
from support.servers.slapd import BASE, PASSWORDS, SEARCHER, slapd
from support.servers.vault_server import vault_command

from holdfast.auth.kerberos import USED_S, KerberosMethod
from holdfast.client.agent.login import AutoAuth
from holdfast.client.agent.settings import Method
from holdfast.client.local_errors import LocalError
from holdfast.common.gssapi import token_for
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, Unauthenticated


@pytest.fixture(scope="module")
def realm(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Kerberos]:
    with kerberos(tmp_path_factory.mktemp("kerberos")) as found, pytest.MonkeyPatch.context() as patch:
        for name, value in found.environment.items():
            patch.setenv(name, value)
        found.kinit()
        yield found


def config(realm: Kerberos, **more: Any) -> dict[str, Any]:
    return {"keytab": b64encode(realm.keytab).decode(), "service_account": SERVICE, "token_policies": "staff", **more}


async def node_with(realm: Kerberos, **more: Any) -> CoreNode:
    node = await CoreNode(methods=[KerberosMethod()]).bootstrap()
    await node.ask("update", "sys/auth/kerberos", {"type": "kerberos"})
    await node.ask("update", "auth/kerberos/config", config(realm, **more))
    return node


async def login(node: CoreNode, ticket: bytes | None = None) -> dict[str, Any]:
    shown = f"Negotiate {b64encode(ticket or token_for(SERVICE)).decode()}"
    answer = await node.core.handle(node.request("update", "auth/kerberos/login", {"authorization": shown}, token=""))
    assert answer.auth is not None
    return answer.auth


async def refused(node: CoreNode, ticket: bytes | None = None) -> str:
    """Return the logged reason for a rejected login."""
    with pytest.raises(Unauthenticated, match="ticket is missing"), capture_logs() as logs:
        await login(node, ticket)
    return str(next(line["reason"] for line in logs if line["event"] == "login_refused"))


def unwrapped(token: bytes) -> bytes:
    """Extract the Kerberos token from a SPNEGO token."""
    begins = token.index(bytes.fromhex("06092a864886f712010202 0100")) - 4
    assert token[begins : begins + 2] == b"\x60\x82"
    return token[begins : begins + 4 + int.from_bytes(token[begins + 2 : begins + 4], "big")]


async def test_service_ticket_is_single_use(realm: Kerberos) -> None:
    node = await node_with(realm)
    assert b64encode(realm.keytab).decode() not in repr(await node.ask("read", "auth/kerberos/config"))
    ticket = token_for(SERVICE)
    found = await login(node, ticket)
    assert found["policies"] == ["default", "staff"]
    assert found["metadata"] == {"user": "ada", "realm": "EXAMPLE.COM"}
    assert "is a replay" in await refused(node, ticket)
    assert "is a replay" in await refused(node, unwrapped(ticket)), "it is the same ticket in other words"
    work = node.periodic_work(KerberosMethod())
    await work.step()
    assert "is a replay" in await refused(node, ticket), "nothing is forgotten too early"
    assert "ticket is invalid" in await refused(node, b"no Kerberos ticket")
    assert "ticket is invalid" in await refused(node, ticket[:-8] + bytes(8))
    await node.core.handle(node.request("update", "auth/token/renew-self", token=found["client_token"]))
    await node.ask("update", "auth/kerberos/config", config(realm, token_policies="others"))
    with pytest.raises(FailedPrecondition, match="log in again"):
        await node.core.handle(node.request("update", "auth/token/renew-self", token=found["client_token"]))
    await node.ask("update", "auth/token/revoke-accessor", {"accessor": found["accessor"]})
    with pytest.raises(Unauthenticated):
        await node.core.handle(node.request("update", "auth/token/renew-self", token=found["client_token"]))
    for change in ({"service_account": "HTTP/other"}, {"keytab": b64encode(b"none").decode()}):
        with pytest.raises(InvalidArgument):
            await node.ask("update", "auth/kerberos/config", config(realm, **change))


async def test_concurrent_logins_with_one_ticket_admit_one(realm: Kerberos) -> None:
    node, ticket = await node_with(realm), token_for(SERVICE)
    found = await asyncio.gather(*(login(node, one) for one in (ticket, unwrapped(ticket))), return_exceptions=True)
    assert sorted(type(one).__name__ for one in found) == ["LoginDenied", "dict"]


async def test_principal_instances_are_distinct_unless_configured(realm: Kerberos) -> None:
    realm.kinit("ada/admin")
    try:
        assert "remove_instance_name" in await refused(await node_with(realm))
        found = await login(await node_with(realm, remove_instance_name=True))
        assert found["metadata"]["user"] == "ada"
    finally:
        realm.kinit()


async def test_groups_come_from_ldap(realm: Kerberos, tmp_path: Path) -> None:
    with slapd(tmp_path) as directory:
        node = await node_with(realm, add_group_aliases=True)
        where = {"url": directory.plain, "binddn": SEARCHER, "bindpass": PASSWORDS["searcher"], "userattr": "uid"}
        below = {"userdn": f"ou=people,{BASE}", "groupdn": f"ou=groups,{BASE}"}
        await node.ask("update", "auth/kerberos/config/ldap", {**where, **below})
        assert PASSWORDS["searcher"] not in repr(await node.ask("read", "auth/kerberos/config/ldap"))
        await node.ask("update", "auth/kerberos/groups/ops", {"policies": "ops"})
        assert (await login(node))["policies"] == ["default", "ops", "staff"]
        await node.ask("update", "auth/kerberos/config/ldap", {**where, **below, "userdn": f"ou=groups,{BASE}"})
        assert "no user with this name" in await refused(node)


def test_spnego_login_over_http(realm: Kerberos, running: Running, holdfast: Holdfast, tmp_path: Path) -> None:
    holdfast("auth enable kerberos")
    holdfast(
        "write auth/kerberos/config token_policies=staff keytab=-",
        f"service_account={SERVICE}",
        stdin=b64encode(realm.keytab).decode(),
    )
    found = holdfast(f"login -method=kerberos -no-store -field=token_policies service={SERVICE}", HOLDFAST_TOKEN="")
    assert "staff" in found
    port, ca = running.cluster.nodes[0].api_address.rpartition(":")[2], str(running.cluster.ca_file)
    address = f"https://localhost:{port}"
    options = ["-sS", "--negotiate", "-u", ":", "--cacert", ca, "-X", "POST"]
    curl = [require("curl"), *options, f"{address}/v1/auth/kerberos/login"]
    answer = subprocess.run(curl, capture_output=True, text=True, timeout=60, check=True)
    assert json.loads(answer.stdout)["auth"]["metadata"]["user"] == "ada", answer.stdout
    realm.run("kadmin.local", stdin=f"ktadd -k {tmp_path}/ada -norandkey ada\n")
    environment = {"PATH": os.environ["PATH"], "HOME": str(tmp_path), "VAULT_ADDR": address, "VAULT_CACERT": ca}
    said = [f"service={SERVICE}", "username=ada", "realm=EXAMPLE.COM", f"keytab_path={tmp_path}/ada"]
    command = [vault_command(), "login", "-method=kerberos", *said, f"krb5conf_path={realm.settings}"]
    printed = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=60, check=False)
    assert printed.returncode == 0, printed.stderr
    assert "staff" in printed.stdout
    assert PASSWORD not in printed.stdout


def test_agent_logs_in_as_the_configured_principal(
    realm: Kerberos, running: Running, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    keytab = str(tmp_path / "keytab")
    for name in ("web", "batch"):
        realm.run("kadmin.local", stdin=f"addprinc -randkey {name}\nktadd -k {keytab} {name}\n")
    with running.client() as client:
        client.logical.write("sys/auth/machines", {"type": "kerberos"})
        client.logical.write("auth/machines/config", config(realm))

    def user_of(**settings: str) -> str:
        method = Method("kerberos", "machines", config={"service": SERVICE, **settings})
        return str(AutoAuth(method, running.config()).log_in()["metadata"]["user"])

    assert user_of(keytab_path=keytab) == "web", "the ticket cache has ada's ticket"
    assert user_of(keytab_path=keytab, username="batch", realm="EXAMPLE.COM") == "batch"
    assert user_of(keytab_path=keytab, username="web") == "web"
    assert user_of() == user_of(username="ada") == "ada"
    assert user_of(keytab_path=keytab, username="WEB", realm="example.com") == "web"
    assert user_of(username="Ada") == "ada"
    with pytest.raises(LocalError, match="cannot get a Kerberos ticket"):
        user_of(keytab_path=keytab, username="web", realm="OTHER.EXAMPLE.COM")
    for wrong in ({"keytab_path": f"{keytab}.absent"}, {"keytab_path": keytab, "username": "ada"}, {"username": "web"}):
        with pytest.raises(LocalError, match="cannot get a Kerberos ticket"):
            user_of(**wrong)
    realm.run("kadmin.local", stdin=f"addprinc -randkey db/host\nktadd -k {keytab}.db db/host\n")
    assert token_for(SERVICE, keytab=f"{keytab}.db", principal="db@EXAMPLE.COM")
    cache = tmp_path / "tickets"
    monkeypatch.setenv("KRB5CCNAME", f"FILE:{cache}")
    assert user_of(keytab_path=keytab) == "web"
    assert not cache.exists(), "other programs would use the agent's tickets"


async def test_replay_is_rejected_after_the_clock_steps_back(realm: Kerberos) -> None:
    node = await node_with(realm)
    ticket = token_for(SERVICE)
    node.time += USED_S - node.runtime.now().timestamp() % USED_S + 1
    await login(node, ticket)
    node.time -= 2
    assert "is a replay" in await refused(node, ticket)

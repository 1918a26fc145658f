"""Insecure settings that Vault permits: accepted with a warning, listed, and unusable on a node that forbids them."""

import socket
from collections.abc import Iterator
from typing import Any, NamedTuple

import pytest
from support.fakes.issuer import issuer
from support.node.core_node import CoreNode

from holdfast.auth.common.jwt_keys import check_discovered_url
from holdfast.common import insecure
from holdfast.proto.errors import HoldfastError, InvalidArgument
from holdfast.server import plugins

pytestmark = pytest.mark.usefixtures("network")

HTTP, LDAP = "http://remote.invalid", "ldap://remote.invalid"
DIRECTORY = {"userdn": "dc=example", "binddn": "cn=admin", "bindpass": "password"}
LDIF = "dn: cn={{.Username}},dc=example\nchangetype: delete"
PODS = {"bound_service_account_names": "app", "bound_service_account_namespaces": "shop", "audience": "vault"}

Call = tuple[str, str, dict[str, Any]]


class Case(NamedTuple):
    mount: str
    path: str
    data: dict[str, Any]
    problem: str
    use: tuple[Call, ...] = ()
    """Requests of which the last would use the setting."""


LDAP_LOGIN: Call = ("update", "login/ada", {"password": "password"})
CASES = [
    Case("auth/ldap", "config", {**DIRECTORY, "url": LDAP}, "url is not encrypted", (LDAP_LOGIN,)),
    Case(
        "auth/ldap",
        "config",
        {**DIRECTORY, "url": "ldaps://remote.invalid", "insecure_tls": True},
        "insecure_tls disables",
        (LDAP_LOGIN,),
    ),
    Case("auth/kerberos", "config/ldap", {**DIRECTORY, "url": LDAP}, "url is not encrypted"),
    Case(
        "auth/kubernetes",
        "config",
        {"kubernetes_host": HTTP},
        "kubernetes_host does not use TLS",
        (("update", "role/app", PODS), ("update", "login", {"role": "app", "jwt": "a.b.c"})),
    ),
    Case(
        "auth/github",
        "config",
        {"base_url": HTTP, "organization": "acme", "organization_id": 1},
        "base_url does not use TLS",
        (("update", "login", {"token": "token"}),),
    ),
    Case("auth/aws", "config/client", {"sts_endpoint": HTTP}, "sts_endpoint does not use TLS"),
    Case("auth/gcp", "config", {"custom_endpoint": {"api": HTTP}}, "custom_endpoint does not use TLS"),
    Case(
        "ldap",
        "config",
        {**DIRECTORY, "url": LDAP},
        "url is not encrypted",
        (("update", "role/app", {"creation_ldif": LDIF, "deletion_ldif": LDIF}), ("read", "creds/app", {})),
    ),
    Case(
        "aws",
        "config/root",
        {"access_key": "key", "secret_key": "secret", "sts_endpoint": HTTP},
        "sts_endpoint does not use TLS",
        (("update", "roles/app", {"credential_type": "session_token"}), ("read", "creds/app", {})),
    ),
    Case("kubernetes", "config", {"kubernetes_host": HTTP, "service_account_jwt": "jwt"}, "kubernetes_host does not"),
    Case(
        "rabbitmq",
        "config/connection",
        {"connection_uri": HTTP, "username": "admin", "password": "password", "verify_connection": False},
        "connection_uri does not use TLS",
        (("update", "roles/app", {"tags": "management"}), ("read", "creds/app", {})),
    ),
    Case(
        "database",
        "config/db",
        {
            "plugin_name": "postgresql-database-plugin",
            "connection_url": "postgresql://admin@127.0.0.1:1/db?sslmode=disable",
            "verify_connection": False,
        },
        "certificate is not verified",
        (("update", "reset/db", {}),),
    ),
]


@pytest.fixture
def network(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Resolve remote.invalid to loopback, and restore the node setting afterwards."""
    resolve = socket.getaddrinfo
    monkeypatch.setattr(socket, "getaddrinfo", lambda _, *more, **named: resolve("127.0.0.1", *more, **named))
    yield
    insecure.export(forbid=False)


async def node_with(mount: str) -> CoreNode:
    loaded, type_ = plugins.load(()), mount.removeprefix("auth/")
    engines, methods = (list(plugins.served(loaded, kind).values()) for kind in ("secret", "auth"))
    node = await CoreNode(engines=engines, methods=methods).bootstrap()
    await node.ask("update", f"sys/{mount}" if "/" in mount else f"sys/mounts/{mount}", {"type": type_})
    return node


async def write(node: CoreNode, path: str, data: dict[str, Any]) -> str:
    return "\n".join((await node.core.handle(node.request("update", path, data))).warnings)


async def results(node: CoreNode, path: str, problem: str) -> list[str]:
    findings = (await node.ask("read", "sys/diagnostics"))["findings"]
    return [finding["result"] for finding in findings if finding["path"] == path and problem in finding["problem"]]


@pytest.mark.parametrize("case", CASES, ids=lambda case: f"{case.mount}-{case.problem.split()[0]}")
async def test_an_insecure_setting_warns_until_the_node_forbids_it(case: Case) -> None:
    node, path = await node_with(case.mount), f"{case.mount}/{case.path}"
    warnings = await write(node, path, case.data)
    if case.mount == "database":  # Vault and release 0.2.0 respond with 204, which cannot carry a warning
        assert not warnings
        warnings = "\n".join((await node.core.handle(node.request("read", path, {}))).warnings)
    assert case.problem in warnings
    assert await results(node, path, case.problem) == ["warn"]

    insecure.export(forbid=True)
    assert await results(node, path, case.problem) == ["fail"]
    with pytest.raises(InvalidArgument, match=f"insecure_settings: forbid.*{case.problem}"):
        await write(node, path, case.data)
    for operation, target, data in case.use[:-1]:
        await node.ask(operation, f"{case.mount}/{target}", data)
    for operation, target, data in case.use[-1:]:
        with pytest.raises(HoldfastError, match="insecure_settings: forbid"):
            await node.ask(operation, f"{case.mount}/{target}", data)


async def test_a_role_for_every_pod_stops_accepting_logins_when_it_is_forbidden() -> None:
    node, path = await node_with("auth/kubernetes"), "auth/kubernetes/role/all"
    role = {"bound_service_account_names": "*", "bound_service_account_namespaces": "*"}
    assert not await write(node, "auth/kubernetes/config", {"kubernetes_host": "http://127.0.0.1:1"})
    assert "accepts every pod" in await write(node, path, role)

    insecure.export(forbid=True)
    assert await results(node, path, "accepts every pod") == ["fail"]
    with pytest.raises(InvalidArgument, match="accepts every pod"):
        await write(node, path, role)
    with pytest.raises(HoldfastError) as rejected:
        await node.ask("update", "auth/kubernetes/login", {"role": "all", "jwt": "a.b.c"}, token="")
    assert "insecure_settings: forbid" in getattr(rejected.value, "why", "")
    assert not await write(node, path, PODS)


async def test_keys_that_were_fetched_without_tls_are_not_used_once_that_is_forbidden() -> None:
    node = await node_with("auth/jwt")
    with issuer() as provider:
        url = provider.url.replace("127.0.0.1", "remote.invalid")
        assert "jwks_url does not use TLS" in await write(node, "auth/jwt/config", {"jwks_url": f"{url}/keys"})
    await write(node, "auth/jwt/role/app", {"role_type": "jwt", "user_claim": "sub", "bound_audiences": "vault"})
    login = {"role": "app", "jwt": provider.token(sub="ada", aud="vault", iat=int(node.time), exp=int(node.time) + 600)}
    assert await node.auth("auth/jwt/login", login, token="")

    insecure.export(forbid=True)
    with pytest.raises(HoldfastError, match="insecure_settings: forbid"):
        await node.auth("auth/jwt/login", login, token="")


def test_a_provider_with_tls_cannot_redirect_the_node_to_plain_http() -> None:
    assert check_discovered_url(f"{HTTP}/keys", "jwks_uri", HTTP)
    with pytest.raises(InvalidArgument, match="must begin with https://"):
        check_discovered_url(f"{HTTP}/keys", "jwks_uri", "https://remote.invalid")

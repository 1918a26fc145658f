"""Token renewal checks the current role, configuration and account."""

from collections.abc import Callable
from typing import Any
from unittest.mock import AsyncMock

import pytest
from support.fakes.issuer import issuer
from support.node.core_node import CoreNode
from support.samples.engines import KEYTAB

from holdfast.auth import kerberos, kubernetes, ldap, radius
from holdfast.auth.aws import api, documents
from holdfast.auth.aws.engine import AwsMethod
from holdfast.auth.common import ldap_renewal
from holdfast.auth.common.ldap_search import Person
from holdfast.auth.common.rejections import LoginRejected
from holdfast.auth.jwt.engine import JwtMethod
from holdfast.auth.kerberos import KerberosMethod, TicketVerification
from holdfast.auth.kubernetes import KubernetesMethod
from holdfast.auth.ldap import LdapMethod
from holdfast.auth.radius import RadiusMethod
from holdfast.core.plugin import Engine
from holdfast.proto.errors import FailedPrecondition, Unauthenticated, Unreachable

ROLE = {"bound_service_account_names": "web,db", "bound_service_account_namespaces": "shop"}


async def renewed(node: CoreNode, found: dict[str, Any]) -> None:
    await node.core.handle(node.request("update", "auth/token/renew-self", token=found["client_token"]))


async def login(node: CoreNode, method: str, **data: str) -> dict[str, Any]:
    return await node.auth(f"auth/{method}/login", data, token="")


async def test_kubernetes_renewal_fails_for_unbound_service_account(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(kubernetes, "reviewed", AsyncMock(return_value=("shop", "web", "uid-1")))
    node = await CoreNode(methods=[KubernetesMethod()]).bootstrap()
    await node.ask("update", "sys/auth/kubernetes", {"type": "kubernetes"})
    await node.ask("update", "auth/kubernetes/config", {"kubernetes_host": "http://127.0.0.1:1"})
    await node.ask("update", "auth/kubernetes/role/web", ROLE)
    found = await login(node, "kubernetes", role="web", jwt="x")
    await renewed(node, found)
    await node.ask("update", "auth/kubernetes/role/web", {"bound_service_account_names": "db"})
    with pytest.raises(FailedPrecondition, match="log in again"):
        await renewed(node, found)
    await node.ask("update", "auth/token/revoke-accessor", {"accessor": found["accessor"]})
    with pytest.raises(Unauthenticated):
        await renewed(node, found)


async def test_same_name_in_another_realm_is_another_user(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(kerberos, "verify_ticket", lambda *_: TicketVerification(who="ada@EXAMPLE.COM", known_by="t-1"))
    node = await CoreNode(methods=[KerberosMethod()]).bootstrap()
    await node.ask("update", "sys/auth/kerberos", {"type": "kerberos"})
    config = {"keytab": KEYTAB, "service_account": "HTTP/vault.example.com"}
    await node.ask("update", "auth/kerberos/config", config)
    found = await login(node, "kerberos", authorization="Negotiate YQ==")
    await renewed(node, found)
    monkeypatch.setattr(kerberos, "principals_in", lambda _: ["HTTP/vault.example.com@OTHER.EXAMPLE.COM"])
    await node.ask("update", "auth/kerberos/config", config)
    with pytest.raises(FailedPrecondition, match="log in again"):
        await renewed(node, found)


async def node_with(method: Engine) -> CoreNode:
    node = await CoreNode(methods=[method]).bootstrap()
    await node.ask("update", f"sys/auth/{method.type}", {"type": method.type})
    return node


@pytest.mark.parametrize(
    ("change", "counts"),
    [
        ({}, True),
        ({"bound_claims": {"env": "pr*"}, "bound_claims_type": "glob"}, True),
        ({"bound_claims": {"env": "test"}}, False),
        ({"bound_claims": {"env": "prod", "team": "web"}}, False),  # a claim that was not bound at login
        ({"bound_audiences": "others"}, False),
        ({"bound_subject": "build-8"}, False),
        ({"bound_issuer": "https://elsewhere.example.com"}, False),
    ],
)
async def test_jwt_renewal_checks_current_role(change: dict[str, Any], counts: bool) -> None:
    role = {"user_claim": "sub", "bound_audiences": "holdfast", "bound_claims": {"env": ["prod", "stage"]}}
    with issuer() as signer:
        node = await node_with(JwtMethod())
        keys = {"jwt_validation_pubkeys": [signer.pem()]}
        await node.ask("update", "auth/jwt/config", keys)
        await node.ask("update", "auth/jwt/role/ci", role)
        said = {"sub": "build-7", "aud": ["x", "holdfast"], "iss": signer.url, "env": "prod", "team": "web"}
        shown = signer.token(**said, iat=int(node.time), exp=int(node.time) + 600)
        found = await login(node, "jwt", role="ci", jwt=shown)
    assert found["metadata"] == {"role": "ci"}
    await node.ask(
        "update", "auth/jwt/config", keys | {name: change[name] for name in change if name == "bound_issuer"}
    )
    await node.ask("update", "auth/jwt/role/ci", {name: change[name] for name in change if name != "bound_issuer"})
    if counts:
        await renewed(node, found)
        return
    with pytest.raises(FailedPrecondition, match="log in again"):
        await renewed(node, found)


async def test_ldap_renewal_rechecks_groups(monkeypatch: pytest.MonkeyPatch) -> None:
    def says(answer: Callable[[], Person | None]) -> None:
        monkeypatch.setattr(ldap_renewal, "look_up", lambda *_: answer())

    monkeypatch.setattr(ldap, "authenticate_user", lambda *_: Person("cn=ada", ("ops",)))
    monkeypatch.setattr(ldap, "canonical_name", lambda *_: "")
    node = await node_with(LdapMethod())
    config = {"url": "ldaps://127.0.0.1:1", "userdn": "dc=x", "binddn": "cn=s", "bindpass": "x"}
    await node.ask("update", "auth/ldap/config", config)
    await node.ask("update", "auth/ldap/groups/ops", {"policies": "ops"})
    answer = await node.auth("auth/ldap/login/ada", {"password": "x"}, token="")

    def silent() -> Person:
        raise Unreachable("no directory")

    for who in (lambda: Person("cn=ada", ("Ops",)), silent):
        says(who)
        await renewed(node, answer)
    for other in (
        lambda: Person("cn=ada", ()),
        lambda: None,
        lambda: Person("cn=ada", ("ops",), disabled=True),
        lambda: Person("cn=ada", ("ops",), expires=node.time),
    ):
        says(other)
        with pytest.raises(FailedPrecondition, match="log in again"):
            await renewed(node, answer)
    says(silent)
    await renewed(node, answer)  # a rejected renewal changes nothing
    await node.ask("update", "auth/ldap/config", config | {"binddn": "", "bindpass": ""})
    says(lambda: pytest.fail("nobody may search"))
    await renewed(node, answer)


async def test_stopped_instance_cannot_renew_token(monkeypatch: pytest.MonkeyPatch) -> None:
    runs = api.Instance("i-1", "123456789012", "ami-1", "vpc-1", "subnet-1", "")
    document = documents.Document("i-1", "123456789012", "eu-west-1", "ami-1", "2027-01-01T00:00:00Z")
    monkeypatch.setattr(documents, "verify_document", lambda *_: document)
    monkeypatch.setattr(api, "instance", lambda *_: runs)
    node = await node_with(AwsMethod())
    client = {"endpoint": "http://127.0.0.1:1", "access_key": "x", "secret_key": "x"}
    await node.ask("update", "auth/aws/config/client", client)
    role = {"auth_type": "ec2", "bound_account_id": "123456789012"}
    await node.ask("update", "auth/aws/role/db", role)
    found = await login(node, "aws", role="db", pkcs7="x")
    await renewed(node, found)
    await node.ask("update", "auth/aws/role/db", {"bound_vpc_id": "vpc-2"})
    with pytest.raises(FailedPrecondition, match="log in again"):
        await renewed(node, found)
    await node.ask("update", "auth/aws/role/db", {"bound_vpc_id": "vpc-1"})

    def stopped(*_: Any) -> api.Instance:
        raise LoginRejected("the instance does not run")

    def silent(*_: Any) -> api.Instance:
        raise Unreachable("EC2 does not answer")

    monkeypatch.setattr(api, "instance", silent)
    await renewed(node, found)
    node.time += 24 * 3600
    with pytest.raises(FailedPrecondition, match="not been confirmed"):
        await renewed(node, found)
    monkeypatch.setattr(api, "instance", stopped)
    with pytest.raises(FailedPrecondition, match="no longer accepts"):
        await renewed(node, found)


@pytest.mark.vault_mode(False)
async def test_renewal_applies_current_bound_cidrs() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/auth/userpass", {"type": "userpass"})

    async def bind(*networks: str) -> None:
        await node.ask("update", "auth/userpass/users/ada", {"password": "p", "token_bound_cidrs": list(networks)})

    async def use(path: str, address: str = "10.1.0.1:9") -> None:
        operation = "update" if path.endswith("renew-self") else "read"
        asked = node.request(operation, path, token=found["client_token"], remote_address=address)
        await node.core.handle(asked)

    await bind("10.0.0.0/8", "192.0.2.0/24")
    found = await node.auth("auth/userpass/login/ada", {"password": "p"}, token="", remote_address="10.1.0.1:9")
    await bind("10.1.0.0/16", "198.51.100.0/24")
    await use("auth/token/renew-self")
    for address in ("10.2.0.1:9", "192.0.2.1:9", "198.51.100.1:9"):
        with pytest.raises(Unauthenticated):
            await use("auth/token/lookup-self", address)
    await use("auth/token/lookup-self")
    await bind("198.51.100.0/24")
    with pytest.raises(FailedPrecondition, match="do not overlap"):
        await use("auth/token/renew-self")


async def test_radius_policy_change_requires_new_login(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        radius, "accepted", lambda _, name, password: name if (name, password) == ("ada", "right") else ""
    )
    node = await node_with(RadiusMethod())
    await node.ask("update", "auth/radius/config", {"host": "127.0.0.1", "secret": "s"})
    await node.ask("update", "auth/radius/users/ada", {"policies": "ops"})
    found = await login(node, "radius", username="Ada", password="right")
    await renewed(node, found)
    told = set()
    for name, password in (("ada", "wrong"), ("nobody", "right")):
        with pytest.raises(Unauthenticated) as refused:
            await login(node, "radius", username=name, password=password)
        told.add(str(refused.value))
    assert len(told) == 1
    await node.ask("update", "auth/radius/users/ada", {"policies": "web"})
    with pytest.raises(FailedPrecondition, match="log in again"):
        await renewed(node, found)
    await node.ask("update", "auth/token/revoke-accessor", {"accessor": found["accessor"]})
    with pytest.raises(Unauthenticated):
        await renewed(node, found)

"""One person is one entity in every auth method, and renewal checks the account and the role.

LDAP is covered by integration/auth/test_ldap_identity.py.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import count
from typing import Any
from unittest.mock import AsyncMock

import jwt
import pytest
from support.fakes.issuer import Issuer
from support.inputs.client_certificates import Authority
from support.node.core_node import CoreNode
from support.samples.engines import KEYTAB

from holdfast.auth import github, kerberos, kubernetes, radius
from holdfast.auth.azure import AzureMethod
from holdfast.auth.cert import CertMethod
from holdfast.auth.common import jwt_keys
from holdfast.auth.gcp import GcpMethod
from holdfast.auth.jwt import JwtMethod
from holdfast.core.identity import directory
from holdfast.proto.errors import FailedPrecondition, PermissionDenied, Unauthenticated

UNUSED_URL = "http://127.0.0.1:1"
ACCOUNT = "web@shop.iam.gserviceaccount.com"


@dataclass
class Person:
    """A person who can log in at auth/m in two ways. `removal` is the request that ends their access."""

    node: CoreNode
    spellings: tuple[Any, Any]
    login: Callable[[Any], Awaitable[dict[str, Any]]]
    removal: tuple[str, str, dict[str, Any]]
    certificates: tuple[str, ...] = ()

    async def renew(self, auth: dict[str, Any]) -> None:
        await self.node.auth("auth/token/renew-self", token=auth["client_token"], certificates=self.certificates)

    async def update_entity(self, auth: dict[str, Any], **data: Any) -> None:
        await self.node.ask("update", f"identity/entity/id/{auth['entity_id']}", data)


async def mount(method: Any, **records: dict[str, Any]) -> CoreNode:
    """Mount a method at auth/m and write records, whose keywords have _ in place of /."""
    node = await CoreNode(methods=[] if isinstance(method, str) else [method]).bootstrap()
    await node.ask("update", "sys/auth/m", {"type": getattr(method, "type", method)})
    for path, data in records.items():
        await node.ask("update", f"auth/m/{path.replace('_', '/')}", data)
    return node


def login_with(node: CoreNode, parameters: Callable[[Any], dict[str, Any]]) -> Any:
    return lambda spelling: node.auth("auth/m/login", parameters(spelling), token="")


def jwt_login(node: CoreNode, patch: pytest.MonkeyPatch, **common: Any) -> Any:
    """Return a login function that takes claims. Signatures are tested in test_auth_azure_gcp.py."""

    async def verified_claims(_ctx: Any, _view: Any, _config: Any, token: str, **_: Any) -> Any:
        return jwt.decode(token, options={"verify_signature": False})

    patch.setattr(jwt_keys, "verified_claims", verified_claims)
    issuer, times = Issuer(), {"iat": int(node.time), "exp": int(node.time) + 60}
    return login_with(node, lambda claims: {"role": "r", "jwt": issuer.token(**times | common | claims)})


async def by_userpass(_: pytest.MonkeyPatch) -> Person:
    node = await mount("userpass", users_ada={"password": "password"})

    async def login(name: str) -> dict[str, Any]:
        return await node.auth(f"auth/m/login/{name}", {"password": "password"}, token="")

    return Person(node, ("ada", "ADA"), login, ("delete", "users/ada", {}))


async def by_approle(_: pytest.MonkeyPatch) -> Person:
    node = await mount("approle", role_r={"role_id": "web"})
    secret_id = (await node.ask("update", "auth/m/role/r/secret-id"))["secret_id"]
    login = login_with(node, lambda role_id: {"role_id": role_id, "secret_id": secret_id})
    return Person(node, ("web", " web\n"), login, ("delete", "role/r", {}))


async def by_radius(patch: pytest.MonkeyPatch) -> Person:
    patch.setattr(radius, "accepted", lambda _, name, _password: name.partition("@")[0])
    node = await mount(radius.RadiusMethod(), config={"host": "127.0.0.1", "secret": "s"}, users_ada={"policies": "a"})
    login = login_with(node, lambda name: {"username": name, "password": "password"})
    return Person(node, ("Ada", "ADA@example.com"), login, ("delete", "users/ada", {}))


async def by_github(patch: pytest.MonkeyPatch) -> Person:
    patch.setattr(github, "member", lambda _url, _org, token: github.Member(token[:-1], (), int(token[-1])))
    config = {"organization": "acme", "organization_id": 7, "base_url": UNUSED_URL}
    node = await mount(github.GithubMethod(), config=config)
    login = login_with(node, lambda name_and_id: {"token": name_and_id})
    return Person(node, ("Ada1", "Lovelace1"), login, ("update", "config", config | {"organization": "other"}))


async def by_kerberos(patch: pytest.MonkeyPatch) -> Person:
    tickets, principal = count(), [""]
    patch.setattr(kerberos, "verify_ticket", lambda *_: kerberos.TicketVerification(principal[0], str(next(tickets))))
    config = {"keytab": KEYTAB, "service_account": "HTTP/vault.example.com", "remove_instance_name": True}
    node = await mount(kerberos.KerberosMethod(), config=config)

    async def login(name: str) -> dict[str, Any]:
        principal[0] = name
        return await node.auth("auth/m/login", {"authorization": "Negotiate YQ=="}, token="")

    removal = "update", "config", config | {"token_policies": "other"}
    return Person(node, ("ada@EXAMPLE.COM", "Ada/admin@EXAMPLE.COM"), login, removal)


async def by_cert(_: pytest.MonkeyPatch) -> Person:
    ca = Authority(now=datetime.fromtimestamp(1_800_000_000, UTC))
    node = await mount(CertMethod(), certs_r={"certificate": ca.pem})

    async def login(name: str) -> dict[str, Any]:
        return await node.auth("auth/m/login", token="", certificates=ca.issue(name).chain)

    names = "Web.example.com", "WEB.example.com"
    return Person(node, names, login, ("delete", "certs/r", {}), ca.issue(names[0]).chain)


async def by_jwt(patch: pytest.MonkeyPatch) -> Person:
    role = {"user_claim": "email", "bound_audiences": "us"}
    node = await mount(JwtMethod(), config={"jwt_validation_pubkeys": [Issuer().pem()]}, role_r=role)
    emails = {"email": "Ada@example.com"}, {"email": "ada@Example.com"}
    return Person(node, emails, jwt_login(node, patch, aud="us"), ("delete", "role/r", {}))


async def by_kubernetes(patch: pytest.MonkeyPatch) -> Person:
    patch.setattr(kubernetes, "reviewed", AsyncMock(return_value=("shop", "web", "uid-1")))
    role = {"bound_service_account_names": "web", "bound_service_account_namespaces": "shop"}
    node = await mount(kubernetes.KubernetesMethod(), config={"kubernetes_host": UNUSED_URL}, role_r=role, role_s=role)
    login = login_with(node, lambda name: {"role": name, "jwt": f"token of pod {name}"})
    return Person(node, ("r", "S"), login, ("delete", "role/r", {}))


async def by_azure(patch: pytest.MonkeyPatch) -> Person:
    config = {"tenant_id": "t-1", "resource": "https://vault.example.com", "jwks_url": UNUSED_URL}
    node = await mount(AzureMethod(), config=config, role_r={"bound_service_principal_ids": "*"})
    login = jwt_login(node, patch, aud=config["resource"], iss="https://sts.example.com/t-1/", tid="t-1", oid="o-1")
    return Person(node, ({"sub": "s-1"}, {"sub": "s-2"}), login, ("update", "config", config | {"tenant_id": "t-2"}))


async def by_gcp(patch: pytest.MonkeyPatch) -> Person:
    config = {"custom_endpoint": {"api": UNUSED_URL}, "iam_alias": "unique_id"}
    node = await mount(GcpMethod(), config=config, role_r={"type": "iam", "bound_service_accounts": ACCOUNT})
    by_google = {"iss": "https://accounts.google.com", "sub": "1001", "email": ACCOUNT, "email_verified": True}
    login = jwt_login(node, patch, aud="vault/r")
    return Person(node, (by_google, {"iss": ACCOUNT, "sub": ACCOUNT}), login, ("delete", "role/r", {}))


every_method = pytest.mark.parametrize(
    "setup",
    [by_userpass, by_approle, by_radius, by_github, by_kerberos, by_cert, by_jwt, by_kubernetes, by_azure, by_gcp],
)


@every_method
@pytest.mark.parametrize("order", [1, -1])
async def test_no_other_spelling_escapes_the_disabled_state_or_mfa(
    setup: Any, order: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    person: Person = await setup(monkeypatch)
    first, second = person.spellings[::order]
    auth = await person.login(first)
    await person.update_entity(auth, disabled=True)
    with pytest.raises(PermissionDenied, match="disabled"):
        await person.login(second)
    await person.update_entity(auth, disabled=False)
    method = (await person.node.ask("update", "identity/mfa/method/totp", {"issuer": "Example"}))["method_id"]
    secret = {"method_id": method, "entity_id": auth["entity_id"]}
    await person.node.ask("update", "identity/mfa/method/totp/admin-generate", secret)
    enforcement = {"mfa_method_ids": [method], "identity_entity_ids": [auth["entity_id"]]}
    await person.node.ask("update", "identity/mfa/login-enforcement/e", enforcement)
    pending = await person.login(second)
    assert pending["mfa_requirement"]
    assert not pending["client_token"]
    assert (await person.node.ask("list", "identity/entity/id"))["keys"] == [auth["entity_id"]]


@every_method
async def test_renewal_fails_after_account_or_role_is_removed(setup: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    person: Person = await setup(monkeypatch)
    auth = await person.login(person.spellings[0])
    await person.renew(auth)
    await person.update_entity(auth, disabled=True)
    with pytest.raises((PermissionDenied, Unauthenticated)):
        await person.renew(auth)
    await person.update_entity(auth, disabled=False)
    operation, path, data = person.removal
    await person.node.ask(operation, f"auth/m/{path}", data)
    with pytest.raises(Unauthenticated if setup is by_userpass else FailedPrecondition, match="log in again"):
        await person.renew(auth)


async def create_entity(node: CoreNode, alias: str) -> str:
    accessor = (await node.ask("read", "sys/auth"))["m/"]["accessor"]
    entity_id: str = (await node.ask("update", "identity/entity", {}))["id"]
    data = {"name": alias, "mount_accessor": accessor, "canonical_id": entity_id}
    await node.ask("update", "identity/entity-alias", data)
    return entity_id


@pytest.mark.parametrize("setup", [by_userpass, by_radius, by_github, by_kerberos])
async def test_an_alias_that_an_operator_created_in_another_case_is_used_and_not_renamed(
    setup: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    person: Person = await setup(monkeypatch)
    entity_id = await create_entity(person.node, "aDA")
    assert (await person.login(person.spellings[0]))["entity_id"] == entity_id
    assert (await person.node.ask("read", f"identity/entity/id/{entity_id}"))["aliases"][0]["name"] == "aDA"


async def test_an_alias_from_an_earlier_release_restricts_other_spellings_once_its_entity_is_written(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    person = await by_cert(monkeypatch)
    with monkeypatch.context() as earlier_release:
        earlier_release.setattr(directory, "_case_path", lambda _: "")
        first, second = [await person.login(name) for name in person.spellings]
    assert first["entity_id"] != second["entity_id"]
    (finding,) = (await person.node.ask("read", "sys/diagnostics", {"prefix": "identity/"}))["findings"]
    assert "2 in all" in finding["problem"]
    await person.update_entity(first)
    (finding,) = (await person.node.ask("read", "sys/diagnostics", {"prefix": "identity/"}))["findings"]
    assert finding["path"] == f"identity/entity/id/{second['entity_id']}"
    assert (await person.login("web.example.com"))["entity_id"] == first["entity_id"]
    assert (await person.login(person.spellings[1]))["entity_id"] == second["entity_id"], "entities are not merged"
    await person.update_entity(first, disabled=True)
    with pytest.raises(PermissionDenied, match="disabled"):
        await person.login(person.spellings[1])


@pytest.mark.parametrize(("claim", "values"), [("sub", ("ab", "aB")), ("email", ("k@a.org", "\N{KELVIN SIGN}@a.org"))])
async def test_different_users_get_distinct_entities(
    claim: str, values: tuple[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    person = await by_jwt(monkeypatch)
    await person.node.ask("update", "auth/m/role/r", {"user_claim": claim})
    assert len({(await person.login({claim: value}))["entity_id"] for value in values}) == 2


async def test_an_azure_entity_under_the_sub_claim_is_adopted(monkeypatch: pytest.MonkeyPatch) -> None:
    person = await by_azure(monkeypatch)
    entity_id = await create_entity(person.node, "s-1")
    assert [(await person.login(claims))["entity_id"] for claims in person.spellings] == [entity_id] * 2


async def test_a_github_token_is_not_renewed_with_the_teams_of_its_names_next_owner(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    person = await by_github(monkeypatch)
    auth = await person.login("Ada1")
    await person.login("Ada2")
    with pytest.raises(FailedPrecondition, match="log in again"):
        await person.renew(auth)


@pytest.mark.parametrize("principal", ["ada@example.com", "ada@OTHER.COM", "ada @EXAMPLE.COM"])
async def test_kerberos_rejects_other_realms_and_unnormalized_names(
    principal: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    with pytest.raises(Unauthenticated):
        await (await by_kerberos(monkeypatch)).login(principal)

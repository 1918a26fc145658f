"""Vault's parameters that limit a login or its token take effect, and patterns that cannot match are reported."""

import contextlib
from datetime import UTC, datetime, timedelta
from typing import Any
from urllib.parse import parse_qs, urlsplit

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509 import ocsp
from support.fakes.issuer import issuer
from support.fakes.stub_http_server import stub_http_server
from support.inputs.client_certificates import Authority
from support.node.core_node import CoreNode
from support.node.stored_state import findings
from support.samples.engines import KEYTAB

from holdfast.auth import github, kerberos
from holdfast.auth.approle import ApproleMethod
from holdfast.auth.cert import CertMethod, bindings
from holdfast.auth.common.ldap_search import Person
from holdfast.auth.jwt import OidcMethod
from holdfast.auth.jwt.browser import COMMAND_URI
from holdfast.auth.radius import RadiusMethod
from holdfast.auth.userpass import UserpassMethod
from holdfast.common import insecure
from holdfast.core.plugin import Engine
from holdfast.core.plugin.declared import parameters
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, Unauthenticated

NOW = datetime.fromtimestamp(1_800_000_000, UTC)
AUTHORITY = Authority(now=NOW)
OIDC_ROLE = {"role_type": "oidc", "user_claim": "sub", "allowed_redirect_uris": COMMAND_URI}


async def node_with(method: Engine) -> CoreNode:
    node = await CoreNode(methods=[method]).bootstrap()
    await node.ask("update", "sys/auth/m", {"type": method.type})
    return node


@pytest.mark.parametrize("order", [("config", "config/ldap"), ("config/ldap", "config")])
async def test_kerberos_obeys_the_token_parameters_of_its_ldap_path(
    monkeypatch: pytest.MonkeyPatch, order: tuple[str, str]
) -> None:
    monkeypatch.setattr(kerberos, "verify_ticket", lambda *_: kerberos.TicketVerification("ada@EXAMPLE.COM", "t-1"))
    monkeypatch.setattr(kerberos, "look_up", lambda *_: Person("uid=ada", ()))
    node = await node_with(kerberos.KerberosMethod())
    limits = {"token_bound_cidrs": "192.0.2.0/24", "token_max_ttl": "1h"}
    data = {
        "config": {"keytab": KEYTAB, "service_account": "HTTP/vault.example.com", "token_policies": "staff"},
        "config/ldap": {"url": "ldap://127.0.0.1:1", "userdn": "ou=people", **limits},
    }
    for path in order:
        await node.ask("update", f"auth/m/{path}", data[path])
    for path in order:
        stored = await node.ask("read", f"auth/m/{path}")
        assert (stored["token_max_ttl"], stored["token_policies"]) == (3600, ["staff"])
    ticket = {"authorization": "Negotiate eA=="}
    with pytest.raises(Unauthenticated):
        await node.auth("auth/m/login", ticket, token="", remote_address="198.51.100.1:1")
    assert (await node.auth("auth/m/login", ticket, token="", remote_address="192.0.2.1:1"))["lease_duration"] == 3600


async def test_github_obeys_ttl_and_max_ttl(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(github, "member", lambda *_: github.Member("ada", (), 1))
    node = await node_with(github.GithubMethod())
    config = {"organization": "acme", "organization_id": 7, "base_url": "http://127.0.0.1:1"}
    await node.ask("update", "auth/m/config", {**config, "ttl": "1h", "max_ttl": "2h"})
    login = await node.auth("auth/m/login", {"token": "x"}, token="")
    renewed = await node.auth("auth/token/renew-self", {"increment": "9h"}, token=login["client_token"])
    assert (login["lease_duration"], renewed["lease_duration"]) == (3600, 7200)


@pytest.mark.parametrize(("more", "ttl_s"), [({}, 60), ({"ttl": 90}, 90), ({"ttl": 90, "token_ttl": 120}, 120)])
async def test_lease_is_deprecated_alias_of_cert_role_ttl(more: dict[str, int], ttl_s: int) -> None:
    node = await node_with(CertMethod())
    await node.ask("update", "auth/m/certs/web", {"certificate": AUTHORITY.pem, "lease": 60, **more})
    assert (await node.auth("auth/m/login", token="", certificates=AUTHORITY.issue().chain))["lease_duration"] == ttl_s


async def test_an_ocsp_response_older_than_the_maximum_age_is_rejected() -> None:
    client, ca = AUTHORITY.issue(), AUTHORITY.held
    builder = ocsp.OCSPResponseBuilder().add_response(
        client.certificate,
        ca.certificate,
        hashes.SHA256(),
        ocsp.OCSPCertStatus.GOOD,
        NOW,
        NOW + timedelta(7),
        None,
        None,
    )
    response = builder.responder_id(ocsp.OCSPResponderEncoding.HASH, ca.certificate).sign(ca.key, hashes.SHA256())
    node = await node_with(CertMethod())
    with stub_http_server(lambda _: (200, response.public_bytes(Encoding.DER))) as url:
        role = {"certificate": AUTHORITY.pem, "ocsp_enabled": True, "ocsp_servers_override": url}
        await node.ask("update", "auth/m/certs/web", {**role, "ocsp_this_update_max_age": "2h"})
        node.time += 7200
        await node.auth("auth/m/login", token="", certificates=client.chain)
        node.time += 1
        with pytest.raises(Unauthenticated):
            await node.auth("auth/m/login", token="", certificates=client.chain)
        await node.ask("update", "auth/m/certs/web", {"ocsp_this_update_max_age": 0})
        await node.auth("auth/m/login", token="", certificates=client.chain)


async def test_a_required_extension_can_be_given_in_hexadecimal() -> None:
    node, client = await node_with(CertMethod()), AUTHORITY.issue()
    key_id = client.certificate.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value.digest.hex().upper()
    role = {"certificate": AUTHORITY.pem, "required_extensions": f"hex:2.5.29.14:*{key_id}"}
    await node.ask("update", "auth/m/certs/web", role)
    await node.auth("auth/m/login", token="", certificates=client.chain)
    with pytest.raises(Unauthenticated):
        await node.auth("auth/m/login", token="", certificates=AUTHORITY.issue().chain)


@pytest.mark.parametrize(
    ("name", "pattern"),
    [
        ("allowed_common_names", "{{identity.entity.name}}"),
        ("allowed_dns_sans", "bücher.example"),
        ("allowed_email_sans", "example.com"),
        ("allowed_uri_sans", "example.com/web"),
        ("required_extensions", "subjectAltName:web"),
        ("required_extensions", "hex:1.2.3:xyz"),
        ("allowed_metadata_extensions", "1-2-3"),
        ("ocsp_servers_override", "ocsp.example.com"),
    ],
)
async def test_a_certificate_pattern_that_can_never_match_is_reported(
    name: str, pattern: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = await node_with(CertMethod())
    role = {"certificate": AUTHORITY.pem, name: pattern}
    assert (await node.core.handle(node.request("update", "auth/m/certs/web", role))).warnings
    assert (await node.ask("read", "auth/m/certs/web"))[name] == [pattern]
    assert await findings(node) == [("auth/m/certs/web", "warn")]
    monkeypatch.setattr(insecure, "is_forbidden", lambda: True)
    with pytest.raises(InvalidArgument, match=name):
        await node.ask("update", "auth/m/certs/web", role)
    assert await findings(node) == [("auth/m/certs/web", "fail")]


@pytest.mark.parametrize(
    "data",
    [
        *({name: [""]} for name in parameters(bindings.Role) if name.startswith("allowed_") and "metadata" not in name),
        {"required_extensions": [""]},
        {"ocsp_enabled": True, "ocsp_servers_override": "ocsp.invalid"},
        {"ocsp_enabled": True, "ocsp_ca_certificates": "none"},
    ],
    ids=str,
)
async def test_an_unusable_certificate_constraint_fails_closed(data: dict[str, Any]) -> None:
    node = await node_with(CertMethod())
    request = node.request("update", "auth/m/certs/web", {"certificate": AUTHORITY.pem, **data})
    assert (await node.core.handle(request)).warnings
    with pytest.raises(Unauthenticated):
        await node.auth("auth/m/login", token="", certificates=AUTHORITY.issue().chain)


@pytest.mark.parametrize("audience", [{}, {"aud": "us"}, {"aud": []}])
async def test_an_empty_bound_audience_does_not_lift_the_constraint(audience: dict[str, Any]) -> None:
    with issuer() as provider:
        node = await node_with(OidcMethod())
        await node.ask("update", "auth/m/config", {"jwt_validation_pubkeys": [provider.pem()]})
        await node.ask("update", "auth/m/role/ci", {"user_claim": "sub", "bound_subject": "a", "bound_audiences": [""]})
        token = provider.token(sub="a", iat=int(node.time), **audience)
        assert "aud" in (await node.ask("update", "auth/m/explain/ci", {"jwt": token}))["reason"]


@pytest.mark.parametrize(
    ("method", "path", "data"),
    [
        (ApproleMethod(), "role/web", {"token_policies": [" Root"]}),
        (UserpassMethod(), "users/ada", {"password": "a-long-password", "policies": "root"}),
        (CertMethod(), "certs/web", {"certificate": AUTHORITY.pem, "token_policies": "root"}),
        (RadiusMethod(), "users/ada", {"policies": "root"}),
        (RadiusMethod(), "config", {"host": "127.0.0.1", "secret": "s", "token_policies": "root"}),
        (RadiusMethod(), "config", {"host": "127.0.0.1", "secret": "s", "unregistered_user_policies": "root"}),
    ],
)
async def test_granting_the_root_policy_is_reported(
    method: Engine, path: str, data: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    node = await node_with(method)
    (warning,) = (await node.core.handle(node.request("update", f"auth/m/{path}", data))).warnings
    assert "root policy" in warning
    assert await findings(node) == [(f"auth/m/{path}", "warn")]
    monkeypatch.setattr(insecure, "is_forbidden", lambda: True)
    with pytest.raises(InvalidArgument, match="root policy"):
        await node.ask("update", f"auth/m/{path}", data)


async def test_a_role_with_the_root_policy_neither_issues_nor_renews_a_root_token() -> None:
    node, chain = await node_with(CertMethod()), AUTHORITY.issue().chain
    await node.ask("update", "auth/m/certs/web", {"certificate": AUTHORITY.pem})
    token = (await node.auth("auth/m/login", token="", certificates=chain))["client_token"]
    await node.ask("update", "auth/m/certs/web", {"token_policies": "Root"})
    with pytest.raises(FailedPrecondition, match="root policy"):
        await node.auth("auth/m/login", token="", certificates=chain)
    with contextlib.suppress(FailedPrecondition):
        await node.auth("auth/token/renew-self", token=token, certificates=chain)
    assert (await node.ask("read", "auth/token/lookup-self", token=token))["policies"] == ["default"]


@pytest.mark.parametrize(("age_s", "accepted"), [(600, True), (661, False), (None, False)])
async def test_max_age_is_sent_to_the_provider_and_checked(age_s: int | None, accepted: bool) -> None:
    with issuer() as provider:
        node = await node_with(OidcMethod())
        await node.ask("update", "auth/m/config", {"oidc_discovery_url": provider.url, "oidc_client_id": "us"})
        await node.ask("update", "auth/m/role/staff", {**OIDC_ROLE, "max_age": "10m"})
        begun = await node.ask(
            "update", "auth/m/oidc/auth_url", {"role": "staff", "redirect_uri": COMMAND_URI}, token=""
        )
        query = {name: value for name, (value,) in parse_qs(urlsplit(begun["auth_url"]).query).items()}
        assert query["max_age"] == "600"
        claims = {"sub": "ada", "aud": "us", "iss": provider.url, "nonce": query["nonce"], "iat": int(node.time)}
        provider.id_token = provider.token(**claims, **({} if age_s is None else {"auth_time": node.time - age_s}))
        callback = node.request("read", "auth/m/oidc/callback", {"state": query["state"], "code": "once"}, token="")
        if accepted:
            assert (await node.core.handle(callback)).auth
        else:
            with pytest.raises(Unauthenticated):
                await node.core.handle(callback)


@pytest.mark.parametrize(
    "data",
    [
        {"bound_claims": {"team": []}},
        {"bound_claims": {"team": None}},
        {"bound_subject": "{{ identity.entity.id }}"},
        {"bound_audiences": [""]},
        {"max_age": 60},
    ],
)
async def test_a_jwt_role_restriction_that_cannot_work_is_reported(data: dict[str, Any]) -> None:
    node = await node_with(OidcMethod())
    role = {"user_claim": "sub", "bound_audiences": "us", **data}
    (warning,) = (await node.core.handle(node.request("update", "auth/m/role/ci", role))).warnings
    assert next(iter(data)) in warning
    assert await findings(node) == [("auth/m/role/ci", "warn")]


async def test_a_wildcard_in_a_claim_that_is_compared_exactly_causes_a_warning() -> None:
    node = await node_with(OidcMethod())
    role = {"user_claim": "sub", "bound_claims": {"repository": "acme/*"}}
    assert (await node.core.handle(node.request("update", "auth/m/role/ci", role))).warnings
    assert await findings(node) == [("auth/m/role/ci", "warn")]
    await node.ask("update", "auth/m/role/ci", {"bound_claims_type": "glob"})
    assert await findings(node) == []

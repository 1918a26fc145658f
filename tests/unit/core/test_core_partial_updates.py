"""Terraform's Vault provider relies on this: a write changes only the given fields, and they read back unchanged."""

import base64
from typing import Any
from unittest.mock import AsyncMock

import jwt
import pytest
from cryptography import x509
from support.inputs.client_certificates import Authority
from support.node.core_node import CoreNode

from holdfast.auth import kubernetes
from holdfast.auth.aws import AwsMethod
from holdfast.auth.azure import AzureMethod
from holdfast.auth.cert import CertMethod
from holdfast.auth.gcp.engine import GcpMethod
from holdfast.auth.github import GithubMethod
from holdfast.auth.kubernetes import KubernetesMethod
from holdfast.auth.ldap import LdapMethod
from holdfast.auth.radius import RadiusMethod
from holdfast.engines.aws import AwsEngine
from holdfast.engines.kubernetes import KubernetesEngine
from holdfast.engines.ldap import LdapEngine
from holdfast.engines.pki import PkiEngine
from holdfast.proto.errors import InvalidArgument, Unauthenticated

HERE = "http://127.0.0.1:1"
DIRECTORY = {"url": "ldaps://a.example", "binddn": "cn=x", "bindpass": "p"}
MAKING = {
    "creation_ldif": "dn: cn={{.Username}}\nuserPassword: {{.Password}}\n",
    "deletion_ldif": "dn: cn={{.Username}}\nchangetype: delete\n",
}
METHODS = (AwsMethod, AzureMethod, CertMethod, GcpMethod, GithubMethod, KubernetesMethod, LdapMethod, RadiusMethod)
ENGINES = (AwsEngine, KubernetesEngine, LdapEngine, PkiEngine)


async def node_with(*parts: Any) -> CoreNode:
    made = [part() for part in parts]
    methods = [part for part in made if getattr(part, "kind", "") == "auth"]
    node = await CoreNode(methods=methods, engines=[part for part in made if part not in methods]).bootstrap()
    for part in made:
        await node.ask("update", f"sys/{'auth' if part in methods else 'mounts'}/{part.type}", {"type": part.type})
    return node


@pytest.mark.parametrize(
    ("part", "path", "first", "then"),
    [
        (LdapMethod, "auth/ldap/config", DIRECTORY | {"userdn": "u", "groupdn": "g"}, {"request_timeout": 15}),
        (RadiusMethod, "auth/radius/config", {"host": "127.0.0.1", "secret": "x", "nas_port": 7}, {"port": 1}),
        (GithubMethod, "auth/github/config", {"organization": "a", "organization_id": 7, "base_url": f"{HERE}/"},
         {"token_ttl": 60}),
        (AzureMethod, "auth/azure/config", {"tenant_id": "t", "resource": "x", "jwks_url": HERE}, {"resource": "y"}),
        (GcpMethod, "auth/gcp/config", {"custom_endpoint": {"api": HERE}}, {"iam_alias": "unique_id"}),
        (CertMethod, "auth/cert/config", {"disable_binding": True}, {"enable_identity_alias_metadata": True}),
        (AwsMethod, "auth/aws/config/identity", {"iam_alias": "full_arn", "iam_metadata": ["client_arn"]},
         {"ec2_alias": "image_id"}),
        (AwsEngine, "aws/config/root", {"access_key": "a", "secret_key": "b", "iam_endpoint": HERE}, {"region": "r"}),
        (AwsEngine, "aws/roles/r", {"credential_type": "iam_user", "policy_document": "{}", "iam_groups": ["g"]},
         {"iam_tags": {"a": "b"}}),
        (KubernetesEngine, "kubernetes/config", {"kubernetes_host": HERE, "service_account_jwt": "x"},
         {"disable_local_ca_jwt": True}),
        (KubernetesEngine, "kubernetes/roles/r",
         {"allowed_kubernetes_namespaces": ["*"], "service_account_name": "a", "extra_labels": {"a": "b"}},
         {"token_default_ttl": 700}),
        (LdapEngine, "ldap/config", DIRECTORY | {"userdn": "u"}, {"request_timeout": 90}),
        (LdapEngine, "ldap/role/r", MAKING, {"default_ttl": 60}),
    ],
)  # fmt: skip
async def test_partial_update_changes_only_given_fields(
    part: Any, path: str, first: dict[str, Any], then: dict[str, Any]
) -> None:
    node = await node_with(part)
    await node.ask("update", path, first)
    before = await node.ask("read", path)
    assert before.items() >= {name: value for name, value in first.items() if name in before}.items()
    await node.ask("update", path, then)
    assert await node.ask("read", path) == before | then


@pytest.mark.parametrize(
    ("part", "path", "first", "then"),
    [
        (LdapMethod, "auth/ldap/config", DIRECTORY | {"userdn": "u"}, {"url": "ldaps://b.example"}),
        (LdapEngine, "ldap/config", DIRECTORY, {"url": "ldaps://b.example"}),
        (
            KubernetesEngine,
            "kubernetes/config",
            {"kubernetes_host": HERE, "service_account_jwt": "x"},
            {"kubernetes_host": f"{HERE}1"},
        ),
    ],
)
async def test_stored_credential_is_not_sent_to_changed_address(
    part: Any, path: str, first: dict[str, Any], then: dict[str, Any]
) -> None:
    node = await node_with(part)
    await node.ask("update", path, first)
    with pytest.raises(InvalidArgument, match="send it whenever"):
        await node.ask("update", path, then)


async def test_required_field_is_needed_at_creation_and_cannot_be_cleared() -> None:
    node = await node_with(RadiusMethod)
    with pytest.raises(InvalidArgument, match="host is missing"):
        await node.ask("update", "auth/radius/config", {"secret": "x"})
    await node.ask("update", "auth/radius/config", {"host": "127.0.0.1", "secret": "x"})
    with pytest.raises(InvalidArgument, match="host is missing"):
        await node.ask("update", "auth/radius/config", {"host": ""})


async def test_response_shapes_match_vault() -> None:
    node = await node_with(AwsMethod, GcpMethod, KubernetesMethod, LdapMethod)
    pem = Authority().pem
    await node.ask("update", "auth/ldap/users/ada", {"policies": "a,b", "groups": "g,h"})
    assert await node.ask("read", "auth/ldap/users/ada") == {"policies": ["a", "b"], "groups": "g,h"}
    config = {"kubernetes_host": HERE, "kubernetes_ca_cert": pem, "issuer": "x", "disable_iss_validation": False}
    await node.ask("update", "auth/kubernetes/config", config)
    assert (await node.ask("read", "auth/kubernetes/config")).items() >= (config | {"pem_keys": []}).items()
    role = {"type": "gce", "bound_projects": ["p"], "bound_labels": ["a:b"]}
    await node.ask("update", "auth/gcp/role/r", role)
    assert (await node.ask("read", "auth/gcp/role/r"))["bound_labels"] == {"a": "b"}
    given = {"aws_public_cert": base64.b64encode(pem.encode()).decode(), "type": "identity"}
    await node.ask("update", "auth/aws/config/certificate/c", given)
    assert await node.ask("read", "auth/aws/config/certificate/c") == {"aws_public_cert": pem, "type": "identity"}


async def test_mount_stores_vault_header_settings() -> None:
    node = await node_with(PkiEngine)
    given = {"passthrough_request_headers": ["If-Modified-Since"], "allowed_response_headers": ["Location"]}
    await node.ask("update", "sys/mounts/pki/tune", given)
    assert (await node.ask("read", "sys/mounts/pki"))["config"].items() >= given.items()


async def test_a_wrapped_secret_id_can_be_named() -> None:
    node = await node_with()
    await node.ask("update", "sys/auth/approle", {"type": "approle"})
    await node.ask("update", "auth/approle/role/ci", {"token_policies": "ci"})
    answer = await node.core.handle(node.request("update", "auth/approle/role/ci/secret-id", wrap_ttl_s=60))
    assert answer.wrap_info is not None
    named = {"secret_id_accessor": answer.wrap_info["wrapped_accessor"]}
    assert await node.ask("update", "auth/approle/role/ci/secret-id-accessor/lookup", named)


async def test_the_crl_configuration_returns_durations_as_they_were_written() -> None:
    node = await node_with(PkiEngine)
    given = {"expiry": "72h", "ocsp_expiry": "90m", "auto_rebuild_grace_period": "12h"}
    await node.ask("update", "pki/config/crl", given)
    assert (await node.ask("read", "pki/config/crl")).items() >= given.items()


async def test_certificate_policy_includes_cps_url() -> None:
    node = await node_with(PkiEngine)
    await node.ask("update", "pki/root/generate/internal", {"common_name": "ca", "key_type": "ec"})
    given = '[{"oid":"1.3.6.1.4.1.7.8","notice":"Mind"},{"oid":"1.2.3.4","cps":"https://a.example"}]'
    role = {"allow_any_name": True, "key_type": "ec", "policy_identifiers": given}
    await node.ask("update", "pki/roles/r", role)
    shown = (await node.ask("read", "pki/roles/r"))["policy_identifiers"]
    assert f"[{','.join(shown)}]" == given
    issued = await node.ask("update", "pki/issue/r", {"common_name": "a.example"})
    certificate = x509.load_pem_x509_certificate(issued["certificate"].encode())
    found = certificate.extensions.get_extension_for_class(x509.CertificatePolicies).value
    assert [(one.policy_identifier.dotted_string, one.policy_qualifiers) for one in found] == [
        ("1.3.6.1.4.1.7.8", [x509.UserNotice(None, "Mind")]),
        ("1.2.3.4", ["https://a.example"]),
    ]
    for wrong in ("x", '[{"oid":"x"}]', "[", [{"oid": "1.2.3", "more": 1}]):
        with pytest.raises(InvalidArgument, match="policy_identifiers"):
            await node.ask("update", "pki/roles/r", role | {"policy_identifiers": wrong})


async def test_kubernetes_issuer_is_validated_when_configured(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(kubernetes, "reviewed", AsyncMock(return_value=("apps", "web", "u-1")))
    node = await node_with(KubernetesMethod)
    role = {"bound_service_account_names": "web", "bound_service_account_namespaces": "apps"}
    await node.ask("update", "auth/kubernetes/role/web", role)

    async def login(made_by: str, **config: Any) -> None:
        await node.ask("update", "auth/kubernetes/config", {"kubernetes_host": HERE, **config})
        token = jwt.encode({"iss": made_by}, jwt.Key.load("key of more than thirty-two bytes", "HS256"))
        await node.ask("update", "auth/kubernetes/login", {"role": "web", "jwt": token}, token="")

    await login("any")
    await login("mine", disable_iss_validation=False, issuer="mine")
    await login("kubernetes/serviceaccount", disable_iss_validation=False)
    with pytest.raises(Unauthenticated):
        await login("other", disable_iss_validation=False, issuer="mine")


async def test_kubernetes_host_ignores_trailing_newline() -> None:
    node = await node_with(KubernetesMethod, KubernetesEngine)
    await node.ask("update", "auth/kubernetes/config", {"kubernetes_host": f" {HERE}\n"})
    assert (await node.ask("read", "auth/kubernetes/config"))["kubernetes_host"] == HERE
    await node.ask("update", "kubernetes/config", {"kubernetes_host": HERE, "service_account_jwt": "x"})
    await node.ask("update", "kubernetes/config", {"kubernetes_host": f" {HERE}\n"})
    assert (await node.ask("read", "kubernetes/config"))["kubernetes_host"] == HERE

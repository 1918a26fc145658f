"""Auth methods accept the same configuration requests as a real Vault, and return the same responses."""

import json
from collections.abc import Iterator
from typing import Any

import hvac
import pytest
from support.inputs.client_certificates import Authority
from support.node.core_node import CoreNode
from support.samples.engines import KEYTAB
from support.servers.vault_server import vault_server

from holdfast.auth.aws import AwsMethod
from holdfast.auth.azure import AzureMethod
from holdfast.auth.cert import CertMethod
from holdfast.auth.gcp.engine import GcpMethod
from holdfast.auth.github import GithubMethod
from holdfast.auth.kerberos import KerberosMethod
from holdfast.auth.radius import RadiusMethod
from holdfast.proto.errors import HoldfastError

pytestmark = pytest.mark.slow

AUTHORITY = Authority()
HERE = "http://127.0.0.1:1"
ACCOUNT = "123456789012"
PRINCIPAL = {"bound_iam_principal_arn": f"arn:aws:iam::{ACCOUNT}:role/web", "resolve_aws_unique_ids": False}

METHODS = (CertMethod, AwsMethod, AzureMethod, GcpMethod, GithubMethod, RadiusMethod, KerberosMethod)
OPERATIONS = {"POST": "update", "GET": "read", "LIST": "list", "DELETE": "delete"}

REQUESTS: tuple[tuple[str, str, dict[str, Any] | None], ...] = (
    ("POST", "cert/certs/web", {"certificate": AUTHORITY.pem, "allowed_dns_sans": "a,b", "token_policies": "web"}),
    ("GET", "cert/certs/web", None),
    ("LIST", "cert/certs", None),
    ("GET", "cert/certs/none", None),
    ("LIST", "cert/crls", None),
    ("GET", "cert/config", None),
    ("POST", "cert/crls/x", {"crl": AUTHORITY.revoke(AUTHORITY.issue())}),
    ("GET", "cert/crls/x", None),
    ("POST", "cert/certs/bad", {"certificate": "x"}),
    ("POST", "aws/config/client", {"sts_endpoint": HERE, "access_key": "a", "secret_key": "b"}),
    ("GET", "aws/config/client", None),
    ("GET", "aws/config/identity", None),
    ("POST", "aws/role/web", {"auth_type": "iam", **PRINCIPAL, "token_ttl": "20m"}),
    ("GET", "aws/role/web", None),
    ("LIST", "aws/roles", None),
    ("LIST", "aws/identity-accesslist", None),
    ("POST", f"aws/config/sts/{ACCOUNT}", {"sts_role": f"arn:aws:iam::{ACCOUNT}:role/look", "external_id": "x"}),
    ("GET", f"aws/config/sts/{ACCOUNT}", None),
    ("LIST", "aws/config/sts", None),
    ("GET", "aws/config/sts/none", None),
    ("DELETE", "aws/config/client", None),
    ("POST", "azure/config", {"tenant_id": "t", "resource": "x", "jwks_url": HERE}),
    ("GET", "azure/config", None),
    ("POST", "azure/role/web", {"bound_resource_groups": "a"}),
    ("GET", "azure/role/web", None),
    ("POST", "gcp/config", {"custom_endpoint": {"api": HERE}}),
    ("GET", "gcp/config", None),
    ("POST", "gcp/role/web", {"type": "gce", "bound_projects": "a"}),
    ("GET", "gcp/role/web", None),
    ("LIST", "gcp/roles", None),
    ("POST", "github/config", {"organization": "acme", "organization_id": 7, "base_url": HERE}),
    ("GET", "github/config", None),
    ("POST", "github/map/teams/dev", {"value": "a,b"}),
    ("GET", "github/map/teams/dev", None),
    ("LIST", "github/map/teams", None),
    ("POST", "radius/config", {"host": "127.0.0.1", "port": 1, "secret": "x"}),
    ("GET", "radius/config", None),
    ("POST", "radius/users/ada", {"policies": "a"}),
    ("GET", "radius/users/ada", None),
    ("POST", "kerberos/config", {"keytab": KEYTAB, "service_account": "HTTP/vault.example.com@EXAMPLE.COM"}),
    ("GET", "kerberos/config", None),
    ("POST", "kerberos/groups/ops", {"policies": "a"}),
    ("GET", "kerberos/groups/ops", None),
    ("POST", "cert/config", {"disable_binding": True}),
    ("POST", "cert/config", {"enable_identity_alias_metadata": True}),  # omitted parameters are preserved
    ("GET", "cert/config", None),
    ("POST", "aws/config/identity", {"iam_alias": "full_arn", "iam_metadata": "canonical_arn"}),
    ("POST", "aws/config/identity", {"ec2_alias": "instance_id", "ec2_metadata": "default"}),
    ("GET", "aws/config/identity", None),
    ("POST", "azure/config", {"resource": "y"}),
    ("GET", "azure/config", None),
    ("POST", "gcp/config", {"iam_alias": "unique_id"}),
    ("GET", "gcp/config", None),
    ("POST", "github/config", {"token_ttl": "20m"}),
    ("GET", "github/config", None),
    ("POST", "radius/config", {"nas_port": 7}),
    ("GET", "radius/config", None),
)

OWN = {"role_id", "display_name", "read_timeout"}
"""Fields whose values each server generates, or whose defaults differ."""


@pytest.fixture(scope="module")
def vault() -> Iterator[hvac.Client]:
    with vault_server() as server:
        yield server.client


def plain(value: Any) -> Any:
    """Normalize None, an empty list and an empty string, which clients treat alike."""
    return value or None


async def test_login_requests_and_responses_match_vault(vault: hvac.Client) -> None:
    node = await CoreNode(methods=[method() for method in METHODS]).bootstrap()
    for kind in ("cert", "aws", "azure", "gcp", "github", "radius", "kerberos"):
        vault.sys.enable_auth_method(kind)
        await node.ask("update", f"sys/auth/{kind}", {"type": kind})
    wrong = []
    for method, path, data in REQUESTS:
        theirs = vault.session.request(
            method, f"{vault.url}/v1/auth/{path}", headers={"X-Vault-Token": vault.token}, json=data, timeout=30
        )
        said = (json.loads(theirs.text or "{}") or {}).get("data") or {}
        request = node.request(OPERATIONS[method], f"auth/{path}", data, vault_api=True)
        try:
            ours, refused = (await node.core.handle(request)).data or {}, ""
        except HoldfastError as error:
            ours, refused = {}, error.reason
        if bool(refused) != (theirs.status_code >= 400):
            wrong.append(f"{method} {path}: {theirs.status_code} and {refused or 'done'}")
        wrong += [
            f"{method} {path}: {name} is {said[name]!r} and {ours[name]!r}"
            for name in (said.keys() & ours.keys()) - OWN
            if plain(said[name]) != plain(ours[name])
        ]
    assert not wrong, "\n".join(wrong)

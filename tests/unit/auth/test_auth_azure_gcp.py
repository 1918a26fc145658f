"""Azure and GCP logins, with signing keys from the configured endpoints."""

import json
from collections.abc import Iterator
from contextlib import nullcontext
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from structlog.testing import capture_logs
from support.fakes.google_cloud import GoogleCloud, google_cloud
from support.fakes.stub_http_server import ReceivedRequest, stub_http_server
from support.node.cloud_identity import cloud_identity_for
from support.node.core_node import CoreNode

from holdfast.auth.azure import AzureMethod
from holdfast.auth.gcp.engine import GcpMethod
from holdfast.common import http
from holdfast.core.outbound import http_calls
from holdfast.core.plugin.helpers.credentials import node_identity
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, Unauthenticated, Unavailable

pytestmark = pytest.mark.loopback_only

KEYS = {name: rsa.generate_private_key(65537, 2048) for name in ("cloud", "account")}
ACCOUNT = "web@shop.iam.gserviceaccount.com"
TENANT = "11111111-2222-3333-4444-555555555555"


class Cloud:
    """Azure. asked: the requested paths. machines: VM details by path, for any caller with a token."""

    url: str

    def __init__(self) -> None:
        self.asked: list[str] = []
        self.machines: dict[str, Any] = {}

    def answer(self, asked: ReceivedRequest) -> tuple[int, bytes]:
        self.asked.append(asked.path)
        if asked.path == "/example.com/.well-known/openid-configuration":
            return 200, json.dumps({"issuer": f"https://sts.windows.net/{TENANT}/"}).encode()
        if asked.path == "/token":
            return 200, json.dumps({"access_token": f"for {asked.body.decode()[:10]}"}).encode()
        if "/keys" not in asked.path:
            found = self.machines.get(asked.path.partition("?")[0])
            assert asked.headers["Authorization"] == "Bearer for grant_type"
            return (404, b"{}") if found is None else (200, json.dumps(found).encode())
        shown = json.loads(jwt.algorithms.RSAAlgorithm.to_jwk(KEYS["cloud"].public_key()))
        return 200, json.dumps({"keys": [{**shown, "kid": "cloud"}]}).encode()


@pytest.fixture
def cloud() -> Iterator[Cloud]:
    found = Cloud()
    with stub_http_server(found.answer) as found.url:
        yield found


def token(node: CoreNode, by: str = "cloud", **claims: Any) -> str:
    times = {"iat": int(node.time), "nbf": int(node.time), "exp": int(node.time) + 600}
    return jwt.encode({**times, **claims}, jwt.Key.load(KEYS[by], "RS256"), headers={"kid": by})


async def login(node: CoreNode, method: str, shown: str, role: str = "web", **more: str) -> dict[str, Any]:
    return await node.auth(f"auth/{method}/login", {"role": role, "jwt": shown, **more}, token="")


async def refused(node: CoreNode, method: str, shown: str, role: str = "web") -> str:
    """Return the logged rejection reason."""
    with (
        pytest.raises(Unauthenticated, match="invalid or expired, or the role does not accept"),
        capture_logs() as logs,
    ):
        await login(node, method, shown, role)
    return str(next(line["reason"] for line in logs if line["event"] == "login_refused"))


async def check_renewal(node: CoreNode, method: str, found: dict[str, Any], **change: Any) -> None:
    """Check that a token renews until its role's bindings change, and is invalid after revocation."""

    async def renew() -> None:
        await node.core.handle(node.request("update", "auth/token/renew-self", token=found["client_token"]))

    await renew()
    await node.ask("update", f"auth/{method}/role/web", change)
    with pytest.raises(FailedPrecondition, match="log in again"):
        await renew()
    await node.ask("update", "auth/token/revoke-accessor", {"accessor": found["accessor"]})
    with pytest.raises(Unauthenticated):
        await renew()


async def azure(cloud: Cloud, **role: Any) -> CoreNode:
    node = await CoreNode(methods=[AzureMethod()]).bootstrap()
    await node.ask("update", "sys/auth/azure", {"type": "azure"})
    config = {"tenant_id": TENANT, "resource": "https://vault.example.com", "jwks_url": f"{cloud.url}/keys"}
    await node.ask("update", "auth/azure/config", config)
    await node.ask("update", "auth/azure/role/web", {"token_policies": "web", **role})
    return node


def identity(node: CoreNode, resource: str = "Compute/virtualMachines/vm-1", **claims: Any) -> str:
    said = {
        "aud": "https://vault.example.com",
        "iss": f"https://sts.windows.net/{TENANT}/",
        "tid": TENANT,
        "sub": "s-1",
        "oid": "o-1",
        "xms_mirid": f"/subscriptions/Sub-1/resourcegroups/Shop/providers/Microsoft.{resource}",
    }
    return token(node, **{**said, **claims})


async def test_azure_managed_identity_login(cloud: Cloud) -> None:
    node = await azure(cloud, bound_subscription_ids="SUB-1", bound_resource_groups="shop")
    found = await login(node, "azure", identity(node), vm_name="vm-1", subscription_id="sub-1")
    assert found["policies"] == ["default", "web"]
    assert found["metadata"]["resource_name"] == "vm-1"
    assert "aud claim matches none" in await refused(node, "azure", identity(node, aud="https://others.example.com"))
    other = identity(node, tid="t-2", iss="https://sts.windows.net/t-2/")
    assert "another tenant" in await refused(node, "azure", other), "whose tokens have the same keys"
    assert "has expired" in await refused(node, "azure", identity(node, exp=int(node.time) - 600))
    assert "signature" in await refused(node, "azure", identity(node)[:-6] + "AAAAAA")
    assert "bound_subscription_ids" in await refused(node, "azure", identity(node, xms_mirid=""))
    assert set(cloud.asked) == {"/keys"}
    await check_renewal(node, "azure", found, bound_resource_groups="other")


async def test_azure_role_binds_principals_groups_and_scale_sets(cloud: Cloud) -> None:
    node = await azure(cloud, bound_service_principal_ids="O-1", bound_group_ids="g-1,G-2")
    found = await login(node, "azure", identity(node, groups=["g-2", "g-3"]))
    assert "bound_group_ids" in await refused(node, "azure", identity(node))
    assert "bound_service_principal_ids" in await refused(node, "azure", identity(node, oid="o-2"))
    await check_renewal(node, "azure", found, bound_group_ids="g-1")
    node = await azure(cloud, bound_scale_sets="fleet")
    await login(node, "azure", identity(node, "Compute/virtualMachineScaleSets/fleet"))
    assert "bound_scale_sets" in await refused(node, "azure", identity(node, "Compute/virtualMachines/fleet"))
    with pytest.raises(InvalidArgument):
        await azure(cloud)


@pytest.mark.vault_mode(False)
async def test_azure_vm_location_is_looked_up(cloud: Cloud) -> None:
    node = await azure(cloud, bound_locations="West Europe")
    assert "write client_id" in await refused(node, "azure", identity(node))
    config = {"tenant_id": TENANT, "resource": "https://vault.example.com", "jwks_url": f"{cloud.url}/keys"}
    config |= {"client_id": "c", "token_url": f"{cloud.url}/token", "resource_manager_url": f"{cloud.url}/"}
    await node.ask("update", "auth/azure/config", config | {"client_secret": "client's secret"})
    assert "client_secret" not in await node.ask("read", "auth/azure/config")
    assert "bound_locations" in await refused(node, "azure", identity(node)), "there is no such machine"
    place = "/subscriptions/sub-1/resourceGroups/shop/providers/microsoft.compute/virtualmachines/vm-1"
    cloud.machines[place] = {"location": "westeurope"}
    await node.ask("update", "auth/azure/config", config | {"token_url": f"{cloud.url}/other"})
    assert "write client_id" in await refused(node, "azure", identity(node)), "the secret goes to no other place"
    await node.ask("update", "auth/azure/config", config | {"client_secret": "client's secret"})
    await node.ask("update", "auth/azure/config", config)  # the secret stays
    found = await login(node, "azure", identity(node))
    assert found["metadata"]["location"] == "westeurope"
    assert "another resource type" in await refused(node, "azure", identity(node, "ManagedIdentity/identities/i-1"))
    cloud.machines[place] = {"location": "eastus"}
    assert "bound_locations" in await refused(node, "azure", identity(node))
    await check_renewal(node, "azure", found, bound_locations="eastus")


async def opt_in(node: CoreNode) -> None:
    await node.ask("update", "auth/azure/role/web", {"vault_matching": True})


async def test_azure_flexible_scale_set_is_looked_up_after_the_opt_in(cloud: Cloud) -> None:
    node = await azure(cloud, bound_scale_sets="fleet")
    config = {
        "client_id": "c",
        "client_secret": "s",
        "token_url": f"{cloud.url}/token",
        "resource_manager_url": cloud.url,
    }
    await node.ask("update", "auth/azure/config", config)
    machines = "/subscriptions/sub-1/resourceGroups/shop/providers/microsoft.compute/virtualmachines"
    cloud.machines[f"{machines}/vm-1"] = {"properties": {"virtualMachineScaleSet": {"id": "/sets/Fleet"}}}
    cloud.machines[f"{machines}/fleet_0a1b2c3d"] = {"properties": {}}
    assert "bound_scale_sets" in await refused(node, "azure", identity(node))
    await opt_in(node)
    found = await login(node, "azure", identity(node), vmss_name="Fleet")
    assert found["metadata"]["vmss_name"] == "Fleet"
    assert "bound_scale_sets" in await refused(node, "azure", identity(node, "Compute/virtualMachines/fleet_0a1b2c3d"))
    await check_renewal(node, "azure", found, vault_matching=False)


async def test_azure_tenant_domain_is_resolved_after_the_opt_in(cloud: Cloud) -> None:
    node = await azure(cloud, bound_service_principal_ids="o-1")
    config = {"tenant_id": "example.com", "jwks_url": f"{cloud.url}/common/discovery/keys"}
    await node.ask("update", "auth/azure/config", config)
    assert "another tenant" in await refused(node, "azure", identity(node))
    await opt_in(node)
    await login(node, "azure", identity(node))
    assert "another tenant" in await refused(node, "azure", identity(node, tid="t-2", iss="https://sts.test/t-2/"))


async def test_azure_group_wildcard_needs_the_opt_in_and_no_second_wildcard(cloud: Cloud) -> None:
    node = await azure(cloud, bound_service_principal_ids="o-1", bound_group_ids="*")
    assert "bound_group_ids" in await refused(node, "azure", identity(node))
    await opt_in(node)
    await check_renewal(node, "azure", await login(node, "azure", identity(node)), bound_service_principal_ids="*")
    with pytest.raises(InvalidArgument, match="every identity"):
        await azure(cloud, vault_matching=True)


async def test_azure_metadata_has_confirmed_parameters_after_the_opt_in(cloud: Cloud) -> None:
    node = await azure(cloud, bound_resource_groups="shop")
    sent = {"resource_group_name": "Shop", "vm_name": "VM-1"}
    assert not sent.items() & (await login(node, "azure", identity(node), **sent))["metadata"].items()
    await opt_in(node)
    found = await login(node, "azure", identity(node), **sent)
    assert sent.items() <= found["metadata"].items()
    untrue = await login(node, "azure", identity(node), **dict.fromkeys(sent, "other"))
    assert "other" not in untrue["metadata"].values()
    await check_renewal(node, "azure", found, bound_resource_groups="other")


@pytest.fixture
def google() -> Iterator[GoogleCloud]:
    with google_cloud() as mock:
        mock.add_account(ACCOUNT)
        mock.add_instance("web-1")
        mock.instances["web-1"]["id"] = "42"
        yield mock


async def gcp(google: GoogleCloud, **role: Any) -> CoreNode:
    node = await CoreNode(methods=[GcpMethod()]).bootstrap()
    google.clock = lambda: node.time
    await node.ask("update", "sys/auth/gcp", {"type": "gcp"})
    await node.ask(
        "update", "auth/gcp/config", {"custom_endpoint": {"api": f"{google.url}/www"}, "iam_alias": "unique_id"}
    )
    await node.ask("update", "auth/gcp/role/web", {"token_policies": "web", **role})
    return node


def instance(google: GoogleCloud, /, **claims: Any) -> str:
    return google.identity_token(ACCOUNT, "http://vault/web", "web-1", **claims)


async def test_gce_instance_login(google: GoogleCloud) -> None:
    node = await gcp(google, type="gce", bound_projects="shop", bound_regions="europe-west3")
    found = await login(node, "gcp", instance(google))
    assert found["policies"] == ["default", "web"]
    assert found["metadata"]["instance_name"] == "web-1"
    assert "aud claim matches none" in await refused(node, "gcp", instance(google, aud="http://vault/other-web"))
    assert "aud claim matches none" in await refused(node, "gcp", instance(google, aud="http://novault/web"))
    assert "does not identify an instance" in await refused(node, "gcp", instance(google, google=None))
    assert "self-signed" in await refused(node, "gcp", token(node, "account", iss=ACCOUNT, sub=ACCOUNT))
    await check_renewal(node, "gcp", found, bound_regions="us-east1")
    assert list(google.calls.elements()) == ["/www/oauth2/v3/certs"]


@pytest.mark.vault_mode(False)
async def test_gce_labels_and_instance_groups_are_looked_up(google: GoogleCloud) -> None:
    node = await gcp(google, type="gce", bound_projects="shop", bound_labels="env:prod,team:web")
    assert "write credentials" in await refused(node, "gcp", instance(google))
    places = google.login_config()
    key = json.loads(places.pop("credentials"))
    for wrong in ({**key, "private_key": "x"}, {"client_email": ACCOUNT}, {**key, "token_uri": "http://192.0.2.1/"}):
        with pytest.raises(InvalidArgument, match="credentials"):
            await node.ask("update", "auth/gcp/config", places | {"credentials": wrong})
    await node.ask("update", "auth/gcp/config", places | {"credentials": json.dumps(key)})
    assert "PRIVATE KEY" not in repr(await node.ask("read", "auth/gcp/config"))
    await node.ask("update", "auth/gcp/config", places)  # updating another field does not require them
    with pytest.raises(InvalidArgument, match="credentials is missing"):  # otherwise they could be sent to another host
        await node.ask(
            "update", "auth/gcp/config", {"custom_endpoint": {"api": f"{google.url}/www", "compute": "https://x.test"}}
        )
    signed = instance(google)
    google.add_instance("web-1", labels={"env": "prod", "team": "db"})
    assert "does not exist" in await refused(node, "gcp", signed)
    known = google.instances["web-1"]
    assert "lacks the label team:web" in await refused(node, "gcp", instance(google))
    known["labels"] = {"env": "prod", "team": "web", "more": ""}
    await login(node, "gcp", instance(google))
    await node.ask("update", "auth/gcp/role/web", {"bound_instance_groups": "db,front"})
    assert "bound_instance_groups" in await refused(node, "gcp", instance(google))
    google.instance_groups["europe-west3/front"] = ["web-1"]
    found = await login(node, "gcp", instance(google))
    await node.core.handle(node.request("update", "auth/token/renew-self", token=found["client_token"]))
    known["labels"] = {}
    with pytest.raises(FailedPrecondition, match="log in again"):
        await node.core.handle(node.request("update", "auth/token/renew-self", token=found["client_token"]))


async def test_a_service_account_logs_in_with_a_token_that_it_has_signed(google: GoogleCloud) -> None:
    node = await gcp(google, type="iam", bound_service_accounts=ACCOUNT)
    own = {"sub": ACCOUNT, "iss": ACCOUNT, "aud": "vault/web"}
    found = await login(node, "gcp", google.self_signed_token(ACCOUNT, "vault/web"))
    assert found["metadata"]["service_account_email"] == ACCOUNT
    assert found["metadata"]["project_id"] == "shop"
    long_lived = google.self_signed_token(ACCOUNT, "vault/web", exp=int(node.time) + 3000)
    assert "max_jwt_exp" in await refused(node, "gcp", long_lived)
    assert "does not name" in await refused(node, "gcp", token(node, "account", **own | {"sub": "x@y"}))
    assert "names a key" in await refused(node, "gcp", token(node, "cloud", **own))
    await login(node, "gcp", instance(google))  # as the account of the instance
    assert "bound_service_accounts" in await refused(node, "gcp", instance(google, email_verified="false"))
    assert list(google.calls.elements()) == [f"/www/service_accounts/v1/jwk/{ACCOUNT}", "/www/oauth2/v3/certs"], (
        "nobody else's keys"
    )
    await node.ask("update", "auth/gcp/role/web", {"allow_gce_inference": False})
    assert "allow_gce_inference" in await refused(node, "gcp", instance(google))
    await check_renewal(node, "gcp", found, bound_service_accounts="other@shop.iam.gserviceaccount.com")


@pytest.mark.parametrize(
    "role",
    [
        {},
        {"type": "iam"},
        {"type": "gce", "bound_projects": "a", "bound_labels": "a"},
        {"type": "iam", "bound_service_accounts": ACCOUNT, "bound_zones": "a"},
    ],
)
async def test_invalid_gcp_role_is_rejected(google: GoogleCloud, role: dict[str, Any]) -> None:
    with pytest.raises(InvalidArgument):
        await gcp(google, **role)


@pytest.mark.vault_mode(False)
@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("bound_zone", "bound_zones"),
        ("bound_instance_group", "bound_instance_groups"),
        ("project_id", "bound_projects"),
    ],
)
async def test_a_binding_is_enforced_under_its_deprecated_name(google: GoogleCloud, old: str, new: str) -> None:
    node = await gcp(google, type="gce", bound_projects="shop")
    await node.ask("update", "auth/gcp/role/web", {old: "x"})
    assert (await node.ask("read", "auth/gcp/role/web"))[new] == ["x"]
    await refused(node, "gcp", instance(google))
    with pytest.raises(InvalidArgument, match="deprecated name"):
        await node.ask("update", "auth/gcp/role/web", {old: "x", new: "y"})


@pytest.mark.vault_mode(False)
@pytest.mark.parametrize("role", [{"type": "gce"}, {"type": "iam", "bound_service_accounts": f"*,{ACCOUNT}"}])
async def test_unbound_gcp_role_accepts_only_readable_identities(google: GoogleCloud, role: dict[str, str]) -> None:
    node = await gcp(google, **role)
    assert "in any project" in str(await node.ask("read", "sys/diagnostics"))
    assert "write credentials" in await refused(node, "gcp", instance(google))
    await node.ask("update", "auth/gcp/config", google.login_config())
    google.failing = dict.fromkeys(("compute.instances.get", "iam.projects.serviceAccounts.get"), 404)
    await refused(node, "gcp", instance(google))
    google.failing.clear()
    await login(node, "gcp", instance(google))


async def test_gcp_group_aliases_and_alias_metadata(google: GoogleCloud) -> None:
    node = await gcp(google, type="gce", bound_projects="shop", add_group_aliases=True)
    await node.ask("update", "auth/gcp/config", {**google.login_config(), "gce_metadata": "zone"})
    accessor = (await node.ask("read", "sys/auth"))["gcp/"]["accessor"]
    for name in ("folder-7", "folder-8", "project-shop"):
        group = await node.ask("update", "identity/group", {"name": name, "type": "external", "policies": name})
        alias = {"name": name, "mount_accessor": accessor, "canonical_id": group["id"]}
        await node.ask("update", "identity/group-alias", alias)
    found = await login(node, "gcp", instance(google))
    assert found["identity_policies"] == ["folder-7", "project-shop"]
    entity = await node.ask("read", f"identity/entity/id/{found['entity_id']}")
    assert entity["aliases"][0]["metadata"] == {"zone": "europe-west3-a"}


@pytest.fixture
def outside(monkeypatch: pytest.MonkeyPatch) -> list[tuple[str, str]]:
    """Replace the transport to all but the mock. Returns the host and the Authorization header of each request."""
    requests, send = list[tuple[str, str]](), http_calls.request

    def request(method: str, url: str, *, headers: Any, **options: Any) -> http.Response:
        if url.startswith("http://127.0.0.1:"):
            return send(method, url, headers=headers, **options)
        requests.append((url.split("/")[2], headers.get("Authorization", "")))
        if "token" in url and method == "POST":  # the token repeats the URL and the grant
            grant = {"url": url, **dict(parse_qsl(options["body"].decode()))}
            return http.Response(200, {}, json.dumps({"access_token": json.dumps(grant), "expires_in": 60}).encode())
        is_metadata = headers in ({"Metadata": "true"}, {"Metadata-Flavor": "Google"})
        machine = {"id": "42", "labels": {"env": "prod"}, "location": "westeurope"}
        return http.Response(200, {}, json.dumps({"access_token": "node"} if is_metadata else machine).encode())

    monkeypatch.setattr(http_calls, "request", request)
    return requests


@pytest.mark.vault_mode(False)
async def test_only_vault_mode_uses_the_nodes_google_identity(
    google: GoogleCloud, outside: list[tuple[str, str]]
) -> None:
    node = await gcp(google, type="gce", bound_projects="shop", bound_labels="env:prod")
    assert "write credentials" in await refused(node, "gcp", instance(google))
    await node.ask("update", "sys/config/vault-mode", {"enabled": True})
    await login(node, "gcp", instance(google))
    await node.ask("update", "auth/gcp/config", {"custom_endpoint": {"compute": "https://other.test"}})
    assert "write credentials" in await refused(node, "gcp", instance(google))
    assert outside == [("metadata.google.internal", ""), ("compute.googleapis.com", "Bearer node")]


@pytest.mark.vault_mode(False)
async def test_only_vault_mode_uses_the_nodes_azure_identity(cloud: Cloud, outside: list[tuple[str, str]]) -> None:
    node = await azure(cloud, bound_locations="westeurope")
    assert "write client_id" in await refused(node, "azure", identity(node))
    await node.ask("update", "sys/config/vault-mode", {"enabled": True})
    await login(node, "azure", identity(node))
    await node.ask("update", "auth/azure/config", {"resource_manager_url": "https://other.test"})
    assert "write client_id" in await refused(node, "azure", identity(node))
    assert outside == [("169.254.169.254", ""), ("management.azure.com", "Bearer node")]


@pytest.mark.parametrize("can_look_up", [False, True])
async def test_gcp_renewals_end_after_24_hours_without_lookups(
    google: GoogleCloud, outside: list[tuple[str, str]], can_look_up: bool
) -> None:
    node = await gcp(google, type="gce", bound_projects="shop")
    await node.ask("update", "sys/config/vault-mode", {"enabled": can_look_up})
    found = await login(node, "gcp", instance(google))
    node.time += 24 * 3600
    with nullcontext() if can_look_up else pytest.raises(FailedPrecondition, match="not been confirmed"):
        await node.auth("auth/token/renew-self", token=found["client_token"])
    assert bool(outside) == can_look_up


async def copy_to_namespace(node: CoreNode, method: str, **role: Any) -> None:
    """Enable a method in the namespace team/, with the configuration that it has in the root."""
    await node.ask("update", "sys/namespaces/team")
    await node.ask("update", f"team/sys/auth/{method}", {"type": method})
    config = await node.ask("read", f"auth/{method}/config")
    names = ("tenant_id", "resource", "jwks_url", "custom_endpoint")
    await node.ask("update", f"team/auth/{method}/config", {name: config[name] for name in names if name in config})
    await node.ask("update", f"team/auth/{method}/role/web", role)


@pytest.mark.vault_mode(True)
@pytest.mark.parametrize("source", ["google", "azure", "azure variables"])
async def test_only_listed_namespaces_look_up_machines_as_the_node(
    cloud: Cloud, google: GoogleCloud, outside: list[tuple[str, str]], monkeypatch: pytest.MonkeyPatch, source: str
) -> None:
    if source == "azure variables":
        monkeypatch.setenv("AZURE_CLIENT_ID", "node")
        monkeypatch.setenv("AZURE_CLIENT_SECRET", "node-secret")
    if source == "google":
        method, role = "gcp", {"type": "gce", "bound_projects": "shop", "bound_labels": "env:prod"}
        node = await gcp(google, **role)
        signed = instance(google)
    else:
        method, role = "azure", {"bound_locations": "westeurope"}
        node = await azure(cloud, **role)
        signed = identity(node)
    await copy_to_namespace(node, method, **role)
    with pytest.raises(Unauthenticated):
        await node.auth(f"team/auth/{method}/login", {"role": "web", "jwt": signed}, token="")
    assert outside == []
    with cloud_identity_for("team"):
        await node.auth(f"team/auth/{method}/login", {"role": "web", "jwt": signed}, token="")


def bearer_grant(authorization: str) -> Any:
    return json.loads(authorization.removeprefix("Bearer "))


@pytest.mark.vault_mode(False)
async def test_google_credentials_file_precedes_the_metadata_service(
    google: GoogleCloud, outside: list[tuple[str, str]], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    user = {"type": "authorized_user", "client_id": "i", "client_secret": "s", "refresh_token": "r"}
    (tmp_path / "application_default_credentials.json").write_text(json.dumps(user))
    monkeypatch.setenv("CLOUDSDK_CONFIG", str(tmp_path))
    assert json.loads(node_identity.google_token(["a"], 0))["refresh_token"] == "r"

    key = KEYS["account"].private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()
    (tmp_path / "key").write_text(json.dumps({"type": "service_account", "client_email": ACCOUNT, "private_key": key}))
    monkeypatch.setenv("GOOGLE_APPLICATION_CREDENTIALS", str(tmp_path / "key"))
    node = await gcp(google, type="gce", bound_projects="shop", bound_labels="env:prod")
    assert "write credentials" in await refused(node, "gcp", instance(google))
    await node.ask("update", "sys/config/vault-mode", {"enabled": True})
    await login(node, "gcp", instance(google))
    await node.ask("update", "auth/gcp/config", {"custom_endpoint": {"compute": "https://other.test"}})
    assert "write credentials" in await refused(node, "gcp", instance(google))
    assert [host for host, _ in outside] == [*["oauth2.googleapis.com"] * 2, "compute.googleapis.com"]
    grant = bearer_grant(outside[-1][1])
    claims = jwt.decode(
        grant["assertion"],
        jwt.Key.load(KEYS["account"].public_key(), "RS256"),
        ["RS256"],
        audience=grant["url"],
        options={"verify_iat": False, "verify_exp": False},
    )
    assert (claims["iss"], claims["scope"]) == (ACCOUNT, "https://www.googleapis.com/auth/compute.readonly")


@pytest.mark.parametrize(
    "content",
    [
        None,
        "secret",
        '["secret"]',
        '{"type": "external_account"}',
        '{"type": "service_account", "client_email": "a", "private_key": "secret"}',
    ],
)
def test_unusable_google_credentials_file_has_no_fallback(
    outside: list[tuple[str, str]], monkeypatch: pytest.MonkeyPatch, tmp_path: Path, content: str | None
) -> None:
    if content is not None:
        (tmp_path / "key").write_text(content)
    monkeypatch.setenv("GOOGLE_APPLICATION_CREDENTIALS", str(tmp_path / "key"))
    with pytest.raises(Unavailable, match="GOOGLE_APPLICATION_CREDENTIALS") as raised:
        node_identity.google_token(["a"], 0)
    assert "secret" not in raised.value.message
    assert outside == []


@pytest.mark.vault_mode(False)
async def test_azure_variables_supply_missing_credentials_only_for_default_endpoints(
    cloud: Cloud, outside: list[tuple[str, str]], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("AZURE_CLIENT_ID", "node")
    monkeypatch.setenv("AZURE_CLIENT_SECRET", "node-secret")
    node = await azure(cloud, bound_locations="westeurope")
    await node.ask("update", "auth/azure/config", {"client_id": "mount", "client_secret": "mount-secret"})

    async def credentials(**config: str) -> tuple[str, str]:
        await node.ask("update", "auth/azure/config", {"client_secret": "mount-secret", **config})
        await login(node, "azure", identity(node))
        grant = bearer_grant(outside[-1][1])
        return grant["client_id"], grant["client_secret"]

    await node.ask("update", "sys/config/vault-mode", {"enabled": True})
    assert await credentials() == ("mount", "mount-secret")
    assert await credentials(client_id="", client_secret="") == ("node", "node-secret")
    assert (await node.ask("read", "auth/azure/config"))["client_id"] == ""
    await node.ask("update", "auth/azure/config", {"resource_manager_url": "https://other.test"})
    assert "write client_id" in await refused(node, "azure", identity(node))


@pytest.mark.vault_mode(False)
async def test_azure_variables_supply_only_a_missing_tenant_in_vault_mode(
    cloud: Cloud, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("AZURE_TENANT_ID", "t-2")
    monkeypatch.setenv("AZURE_AD_RESOURCE", "other")
    node = await azure(cloud, bound_subscription_ids="sub-1")
    other, empty = (
        identity(node, tid="t-2", iss="https://sts.test/t-2/", aud="other"),
        {"tenant_id": "", "resource": ""},
    )
    await refused(node, "azure", other)
    with pytest.raises(InvalidArgument, match="tenant_id is missing"):
        await node.ask("update", "auth/azure/config", empty)
    await node.ask("update", "sys/config/vault-mode", {"enabled": True})
    await refused(node, "azure", other)
    await login(node, "azure", identity(node))
    await node.ask("update", "auth/azure/config", empty)
    await node.ask("update", "auth/token/renew-self", token=(await login(node, "azure", other))["client_token"])
    monkeypatch.delenv("AZURE_TENANT_ID")
    with pytest.raises(FailedPrecondition, match="no valid tenant_id"):
        await login(node, "azure", other)


def test_google_external_account_exchanges_the_pods_token(
    outside: list[tuple[str, str]], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    account = {
        "type": "external_account",
        "audience": "pool",
        "subject_token_type": "jwt",
        "token_url": "https://sts.test/token",
        "credential_source": {"file": str(tmp_path / "pod")},
    }
    (tmp_path / "account").write_text(json.dumps(account))
    monkeypatch.setenv("GOOGLE_APPLICATION_CREDENTIALS", str(tmp_path / "account"))
    with pytest.raises(Unavailable, match="credential source"):
        node_identity.google_token(["a"], 0)
    (tmp_path / "pod").write_text("of the pod")
    grant = json.loads(node_identity.google_token(["a"], 0))
    assert (grant["subject_token"], grant["scope"], outside) == ("of the pod", "a", [("sts.test", "")])


def test_azure_workload_identity_has_no_fallback_to_the_machine(
    outside: list[tuple[str, str]], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setenv("AZURE_FEDERATED_TOKEN_FILE", str(tmp_path / "pod"))
    monkeypatch.setenv("AZURE_TENANT_ID", "tenant")
    monkeypatch.setenv("AZURE_AUTHORITY_HOST", "https://login.test/")
    with pytest.raises(Unavailable, match="unreadable"):
        node_identity.azure_token("https://arm.test/", "app")
    (tmp_path / "pod").write_text("of the pod\n")
    grant = json.loads(node_identity.azure_token("https://arm.test/", "app"))
    assert (grant["client_assertion"], grant["client_id"]) == ("of the pod", "app")
    assert (grant["url"], grant["scope"]) == (
        "https://login.test/tenant/oauth2/v2.0/token",
        "https://arm.test/.default",
    )
    assert outside == [("login.test", "")]

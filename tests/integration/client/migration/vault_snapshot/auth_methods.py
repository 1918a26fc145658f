"""Every auth method: its configuration, its roles, the credentials that clients hold, and the tokens that it issued."""

import base64
import json
import time
from contextlib import ExitStack
from datetime import UTC, datetime
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any
from urllib.parse import parse_qs

import pytest
import requests
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from support.fakes.instance_documents import ACCOUNT, DocumentSigner
from support.fakes.issuer import issuer
from support.fakes.stub_http_server import ReceivedRequest, stub_http_server
from support.inputs.client_certificates import Authority, CertificateWithKey
from support.samples.engines import KEYTAB
from support.servers import freeradius
from support.servers.slapd import BASE, PASSWORDS, SEARCHER, slapd
from support.vault.vault_snapshots import Api, RaftVault

UNREACHABLE = "http://127.0.0.1:1"
PASSWORD = "first-pässword"
TOKEN = {"token_policies": ["app"], "token_ttl": 1200, "token_max_ttl": 7200, "token_bound_cidrs": ["127.0.0.0/8"]}
LOGINS = ("approle", "userpass", "jwt", "kubernetes", "ldap", "nested ldap", "radius", "github", "aws iam", "aws ec2")
COMPARED = (
    "approle/role/web",
    "approle/role/web/role-id",
    "approle/role/local",
    "userpass/users/ada",
    "jwt/config",
    "jwt/role/web",
    "oidc/config",
    "oidc/role/web",
    "kubernetes/config",
    "kubernetes/role/web",
    "ldap/config",
    "ldap/groups/ops",
    "ldap/users/ada",
    "nested/config",
    "nested/groups/Sales/contractors",
    "aws/config/tidy/identity-accesslist",
    "aws/config/tidy/roletag-denylist",
    "azure/config",
    "cert/config",
    "cert/certs/web",
    "cert/certs/ocsp",
    "cert/crls/revoked",
    "aws/config/client",
    "aws/config/identity",
    "aws/config/certificate/region",
    f"aws/config/sts/2{ACCOUNT[1:]}",
    "aws/role/iam",
    "aws/role/ec2",
    "azure/role/web",
    "gcp/config",
    "gcp/role/iam",
    "gcp/role/gce",
    "github/config",
    "github/map/teams/dev-team",
    "github/map/users/ada",
    "kerberos/config",
    "kerberos/config/ldap",
    "kerberos/groups/ops",
    "radius/config",
    "radius/users/ada",
)


class Providers:
    """Responds like the Kubernetes API server, GitHub, and AWS's STS, IAM and EC2. `tag` is the instance's role tag."""

    def __init__(self) -> None:
        self.url = self.aws_url = self.tag = ""
        self.is_member = True

    def respond(self, request: ReceivedRequest) -> tuple[int, bytes]:
        if "tokenreviews" in request.path and request.headers["Authorization"] != "Bearer reviewer":
            return 403, b"{}"
        user = {"username": "system:serviceaccount:shop:web", "uid": "uid-1"}
        organization = {"login": "acme", "id": 7}
        documents = {
            "/apis/authentication.k8s.io/v1/tokenreviews": {
                "status": {"authenticated": True, "user": user, "audiences": ["vault"]}
            },
            "/api/v1/namespaces/shop": {"metadata": {"name": "shop", "labels": {"tier": "web"}}},
            "/user": {"login": "Ada", "id": 1},
            "/user/orgs": [organization] if self.is_member else [],
            "/user/teams": [{"name": "Dev Team", "slug": "dev-team", "organization": organization}],
        }
        return 200, json.dumps(documents[request.path.partition("?")[0]]).encode()

    def respond_as_aws(self, request: ReceivedRequest) -> tuple[int, bytes]:
        return 200, self._aws(parse_qs(request.body.decode())["Action"][0]).encode()

    def _aws(self, action: str) -> str:
        if action == "DescribeInstances":
            tags = f"<tagSet><item><key>VaultRole</key><value>{self.tag}</value></item></tagSet>"
            instance = "<instanceId>i-1</instanceId><imageId>ami-1</imageId>"
            instance += f"<instanceState><name>running</name></instanceState>{tags}"
            reservation = f"<ownerId>{ACCOUNT}</ownerId><instancesSet><item>{instance}</item></instancesSet>"
            return f"<{action}Response><reservationSet><item>{reservation}</item></reservationSet></{action}Response>"
        result = {
            "GetCallerIdentity": f"<Arn>arn:aws:sts::{ACCOUNT}:assumed-role/web/job</Arn>"
            f"<UserId>AROAWEB:job</UserId><Account>{ACCOUNT}</Account>",
            "GetRole": f"<Role><Arn>arn:aws:iam::{ACCOUNT}:role/web</Arn><RoleId>AROAWEB</RoleId></Role>",
        }[action]
        return f"<{action}Response><{action}Result>{result}</{action}Result></{action}Response>"


def fill(vault: RaftVault, stack: ExitStack) -> dict[str, Any]:
    providers = Providers()
    providers.url = stack.enter_context(stub_http_server(providers.respond))
    providers.aws_url = stack.enter_context(stub_http_server(providers.respond_as_aws, "text/xml"))
    for method in {path.partition("/")[0] for path in COMPARED}:
        vault.write(f"sys/auth/old-{method}", type="ldap" if method == "nested" else method)
    held: dict[str, Any] = {"logins": {}, "providers": providers}
    for fill_methods in (_fill_stored, _fill_jwt, _fill_directories, _fill_cert, _fill_aws, _fill_other_providers):
        fill_methods(vault, stack, held)
    held["issued"] = {
        name: vault.call("POST", f"auth/old-{path}", body, token="")["auth"]
        for name, (path, body) in held["logins"].items()
    }
    return held


def _write(vault: Api, path: str, **body: Any) -> Any:
    return vault.write(f"auth/old-{path}", **body).get("data")


def _log_in(api: Api, path: str, body: Any) -> requests.Response:
    return api.request("POST", f"auth/old-{path}", body, token="")


def _fill_stored(vault: RaftVault, stack: ExitStack, held: dict[str, Any]) -> None:
    _write(vault, "approle/role/Web", **TOKEN, secret_id_bound_cidrs=["127.0.0.0/8"], alias_metadata={"team": "shop"})
    _write(vault, "approle/role/local", local_secret_ids=True, period="1h", policies="app", secret_id_ttl="9h")
    _write(vault, "approle/role/labelled", token_policies=["too-long-" * 20])

    def credentials(role: str, **body: Any) -> dict[str, str]:
        secret_id = _write(vault, f"approle/role/{role}/secret-id", **body)["secret_id"]
        return {**vault.read(f"auth/old-approle/role/{role}/role-id"), "secret_id": secret_id}

    held["approle"] = {
        "limited": credentials("web", num_uses=3, ttl="5h", metadata='{"host": "a"}'),
        "elsewhere": credentials("web", cidr_list=["127.9.0.0/16"]),
        "destroyed": credentials("web"),
        "local": credentials("local"),
    }
    _log_in(vault, "approle/login", held["approle"]["limited"])
    _write(vault, "approle/role/web/secret-id/destroy", secret_id=held["approle"]["destroyed"]["secret_id"])
    accessors = f"sys/raw/auth/{vault.read('sys/auth')['old-approle/']['uuid']}/accessor/"
    before = set(vault.list(accessors))
    held["approle"]["half destroyed"] = credentials("web")  # Vault deletes the accessor first
    vault.call("DELETE", accessors + (set(vault.list(accessors)) - before).pop())
    for name in ("ada", "locked"):
        _write(vault, f"userpass/users/{name}", password=PASSWORD, **TOKEN)
    for _ in range(5):
        _log_in(vault, "userpass/login/locked", {"password": "wrong"})
    held["logins"] |= {
        "approle": ("approle/login", credentials("web")),
        "withheld approle": ("approle/login", credentials("labelled")),
        "userpass": ("userpass/login/Ada", {"password": PASSWORD}),
    }


def _fill_jwt(vault: RaftVault, stack: ExitStack, held: dict[str, Any]) -> None:
    signer, now = stack.enter_context(issuer()), int(time.time())
    _write(vault, "jwt/config", jwks_url=f"{signer.url}/keys", bound_issuer="ci", default_role="web")
    claims = {"bound_claims": {"ref": ["main", "v*"]}, "bound_claims_type": "glob", "claim_mappings": {"ref": "ref"}}
    role = {"user_claim": "sub", "bound_audiences": ["vault"], "clock_skew_leeway": 30, **claims, **TOKEN}
    _write(vault, "jwt/role/web", role_type="jwt", groups_claim="groups", **role)
    token = signer.token(iss="ci", sub="job", aud="vault", ref="v1", groups=["a"], iat=now, exp=now + 7200)
    held["logins"]["jwt"] = "jwt/login", {"jwt": token}
    with issuer() as stopped:  # the import must not need the provider
        _write(vault, "oidc/config", oidc_discovery_url=stopped.url, oidc_client_id="id", oidc_client_secret="secret")
    _write(vault, "oidc/role/web", allowed_redirect_uris=[UNREACHABLE], oidc_scopes=["email"], max_age=600, **role)

    url = held["providers"].url
    ca = Authority().pem
    _write(vault, "kubernetes/config", kubernetes_host=url, kubernetes_ca_cert=ca, token_reviewer_jwt="reviewer")
    selector = {"bound_service_account_namespace_selector": '{"matchLabels":{"tier":"web"}}'}
    _write(vault, "kubernetes/role/web", bound_service_account_names=["web"], audience="vault", **selector, **TOKEN)
    account = {"kubernetes.io": {"namespace": "shop", "serviceaccount": {"name": "web", "uid": "uid-1"}}}
    token = signer.token(sub="system:serviceaccount:shop:web", aud=["vault"], iat=now, exp=now + 7200, **account)
    held["logins"]["kubernetes"] = "kubernetes/login", {"role": "web", "jwt": token}


def _fill_directories(vault: RaftVault, stack: ExitStack, held: dict[str, Any]) -> None:
    directory = stack.enter_context(slapd(Path(stack.enter_context(TemporaryDirectory()))))
    config = {"url": directory.secure, "certificate": directory.certificate, "userattr": "uid", **TOKEN}
    config |= {"binddn": SEARCHER, "bindpass": PASSWORDS["searcher"], "request_timeout": 15}
    config |= {"userdn": f"ou=people,{BASE}", "groupdn": f"ou=groups,{BASE}"}
    _write(vault, "ldap/config", **config)
    _write(vault, "ldap/users/ada", policies="own", groups="extra")
    service = "HTTP/vault.example.com@EXAMPLE.COM"
    _write(vault, "kerberos/config", keytab=KEYTAB, service_account=service, add_group_aliases=True)
    _write(vault, "kerberos/config/ldap", **config)
    for method in ("ldap", "kerberos"):
        _write(vault, f"{method}/groups/ops", policies="ops")
    held["logins"]["ldap"] = "ldap/login/ada", {"password": PASSWORDS["ada"]}
    _write(vault, "nested/config", **config, case_sensitive_names=True, connection_timeout=7, password_policy="strong")
    _write(vault, "nested/groups/Sales/contractors", policies="denies")
    _write(vault, "nested/groups/sales/contractors", policies="other")
    _write(vault, "nested/users/bob", groups="Sales/contractors")
    held["logins"]["nested ldap"] = "nested/login/bob", {"password": PASSWORDS["bob"]}
    radius_directory = Path(stack.enter_context(TemporaryDirectory()))
    radius_port = stack.enter_context(freeradius.freeradius(radius_directory))
    server = {"host": "127.0.0.1", "port": radius_port, "secret": freeradius.SECRET, "nas_identifier": "vault"}
    _write(vault, "radius/config", **server, unregistered_user_policies="guest", **TOKEN)
    _write(vault, "radius/users/ada", policies="own")
    held["logins"]["radius"] = "radius/login/ada", {"password": freeradius.PASSWORD}


def _fill_cert(vault: RaftVault, stack: ExitStack, held: dict[str, Any]) -> None:
    ca = Authority()
    held["certificates"] = {name: ca.issue(name, unit="shop") for name in ("web-1", "web-revoked", "other")}
    _write(vault, "cert/config", enable_identity_alias_metadata=True)
    names = {"allowed_common_names": ["web-*"], "allowed_organizational_units": ["shop"]}
    _write(vault, "cert/certs/web", certificate=ca.pem, display_name="web", **names, **TOKEN)
    _write(vault, "cert/certs/ocsp", certificate=ca.pem, ocsp_enabled=True, allowed_common_names="checked")
    _write(vault, "cert/crls/revoked", crl=ca.revoke(held["certificates"]["web-revoked"]))


def _fill_aws(vault: RaftVault, stack: ExitStack, held: dict[str, Any]) -> None:
    providers, signer = held["providers"], DocumentSigner()
    endpoints = dict.fromkeys(("endpoint", "iam_endpoint", "sts_endpoint"), providers.aws_url)
    _write(vault, "aws/config/client", **endpoints, access_key="fake", secret_key="fake", sts_region="us-east-1")
    unused = {"max_retries": 0, "identity_token_ttl": 60, "disable_automated_rotation": True}
    _write(vault, "aws/config/client", allowed_sts_header_values=["x-trace"], **unused)
    for name in ("identity-accesslist", "roletag-denylist"):
        _write(vault, f"aws/config/tidy/{name}", safety_buffer=60, disable_periodic_tidy=True)
    _write(vault, "aws/config/identity", ec2_alias="instance_id", iam_metadata=["canonical_arn"])
    _write(vault, "aws/config/certificate/region", aws_public_cert=_base64(signer.pem), type="identity")
    other_account = f"2{ACCOUNT[1:]}"
    _write(vault, f"aws/config/sts/{other_account}", sts_role=f"arn:aws:iam::{other_account}:role/r", external_id="x")
    _write(vault, "aws/role/iam", bound_iam_principal_arn=[f"arn:aws:iam::{ACCOUNT}:role/web"], **TOKEN)
    _write(vault, "aws/role/ec2", auth_type="ec2", bound_ami_id=["ami-1"], role_tag="VaultRole", **TOKEN)
    providers.tag, held["denied tag"] = (_write(vault, "aws/role/ec2/tag", max_ttl=7000)["tag_value"] for _ in range(2))
    _write(vault, f"aws/roletag-denylist/{_base64(held['denied tag'])}")
    held["logins"]["aws iam"] = "aws/login", _signed_sts_request(providers)
    document = {name: value.replace("\n", "") for name, value in signer.document("i-1").items()}
    held["logins"]["aws ec2"] = "aws/login", {"role": "ec2", "nonce": "first", **document}


def _signed_sts_request(providers: Providers) -> dict[str, str]:
    date = datetime.now(UTC).strftime("%Y%m%dT%H%M%SZ")
    scope = f"Credential=fake/{date[:8]}/us-east-1/sts/aws4_request"
    authorization = f"AWS4-HMAC-SHA256 {scope}, SignedHeaders=host;x-amz-date, Signature={'0' * 64}"
    return {
        "role": "iam",
        "iam_http_request_method": "POST",
        "iam_request_url": _base64(providers.aws_url),
        "iam_request_body": _base64("Action=GetCallerIdentity&Version=2011-06-15"),
        "iam_request_headers": _base64(json.dumps({"Authorization": [authorization], "X-Amz-Date": [date]})),
    }


def _fill_other_providers(vault: RaftVault, stack: ExitStack, held: dict[str, Any]) -> None:
    _write(vault, "github/config", organization="acme", organization_id=7, base_url=held["providers"].url, **TOKEN)
    _write(vault, "github/map/teams/dev-team", value="dev,ops")
    _write(vault, "github/map/users/ada", value="own")
    held["logins"]["github"] = "github/login", {"token": "ghp_ada"}

    # An import adds the cloud's endpoints to these two records, so they are kept out of the snapshot.
    _write(vault, "azure/config", tenant_id="tenant", resource=UNREACHABLE, client_id="id", client_secret="fake")
    _write(vault, "azure/config", environment="AzureChinaCloud", retry_delay=9, identity_token_ttl=60)
    _write(vault, "azure/role/web", bound_subscription_ids=["sub"], bound_resource_groups=["shop"], **TOKEN)

    key = rsa.generate_private_key(65537, 2048).private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    account = "vault@shop.iam.gserviceaccount.com"
    credentials = {"client_email": account, "private_key": key.decode(), "private_key_id": "1", "project_id": "shop"}
    endpoints = dict.fromkeys(("api", "compute"), UNREACHABLE)
    _write(vault, "gcp/config", credentials=json.dumps(credentials), custom_endpoint=endpoints)
    _write(vault, "gcp/config", custom_endpoint=endpoints, gce_alias="instance_id", gce_metadata="zone")
    _write(vault, "gcp/role/iam", type="iam", bound_service_accounts=[account], max_jwt_exp=600, **TOKEN)
    _write(vault, "gcp/config", service_account_email=account, identity_token_ttl=60)
    _write(vault, "gcp/role/iam", add_group_aliases=True)
    _write(vault, "gcp/role/gce", type="gce", bound_projects=["shop"], bound_zones=["a-b"], bound_labels=["k:v"])


def _base64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def _log_in_with_certificate(imported: Any, cluster: Api, client: CertificateWithKey, directory: Path) -> int:
    file = directory / "client.pem"
    file.write_text(client.pem + client.key_pem)
    with requests.Session() as session:
        session.trust_env, session.verify, session.cert = False, str(imported.running.cluster.ca_file), str(file)
        return session.post(f"{cluster.url}/v1/auth/old-cert/login", timeout=60).status_code


class TestAuthMethods:
    @pytest.mark.parametrize("path", COMPARED)
    def test_auth_config_and_roles_match_vault(self, cluster: Api, vault: RaftVault, path: str) -> None:
        actual, expected = (api.read(f"auth/old-{path}") for api in (cluster, vault))
        common = actual.keys() & expected.keys()
        assert common
        assert {name: actual[name] or None for name in common} == {name: expected[name] or None for name in common}

    @pytest.mark.parametrize("name", LOGINS)
    def test_an_old_token_is_renewed(self, cluster: Api, held: Any, name: str) -> None:
        issued = held["issued"][name]
        auth = cluster.call("POST", "auth/token/renew-self", token=issued["client_token"])["auth"]
        assert (auth["lease_duration"], auth["policies"]) == (1200, issued["policies"])
        assert auth["metadata"] == issued["metadata"]

    @pytest.mark.parametrize("name", LOGINS)
    def test_old_credentials_log_in_as_the_same_entity(self, cluster: Api, held: Any, name: str) -> None:
        path, body = held["logins"][name]
        response = _log_in(cluster, path, _signed_sts_request(held["providers"]) if name == "aws iam" else body)
        assert response.ok, response.text
        for field in ("entity_id", "policies", "lease_duration"):
            assert response.json()["auth"][field] == held["issued"][name][field], field

    def test_an_old_github_token_is_not_renewed_after_its_owner_leaves(
        self, cluster: Api, held: Any, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        monkeypatch.setattr(held["providers"], "is_member", False)
        token = held["issued"]["github"]["client_token"]
        assert not cluster.request("POST", "auth/token/renew-self", token=token).ok

    def test_secret_id_limits_are_preserved(self, cluster: Api, vault: RaftVault, held: Any) -> None:
        limited = held["approle"]["limited"]
        actual, expected = (_write(api, "approle/role/web/secret-id/lookup", **limited) for api in (cluster, vault))
        for name in ("secret_id_accessor", "secret_id_num_uses", "secret_id_ttl", "metadata"):
            assert actual[name] == expected[name], name
        assert actual["expiration_time"][:19] == expected["expiration_time"][:19]
        assert [_log_in(cluster, "approle/login", limited).ok for _ in range(3)] == [True, True, False]
        accepted = {name: _log_in(cluster, "approle/login", body).ok for name, body in held["approle"].items()}
        assert [name for name in accepted if accepted[name]] == ["local"]
        assert not _log_in(vault, "approle/login", held["approle"]["half destroyed"]).ok

    def test_an_imported_role_issues_new_secret_ids(self, cluster: Api, held: Any) -> None:
        created = _write(cluster, "approle/role/local/secret-id")
        response = _log_in(cluster, "approle/login", {**held["approle"]["local"], "secret_id": created["secret_id"]})
        assert response.json()["auth"]["lease_duration"] == 3600

    @pytest.mark.parametrize("name", ["withheld approle"])
    def test_a_lost_restriction_withholds_logins_and_tokens(self, cluster: Api, held: Any, name: str) -> None:
        assert not _log_in(cluster, *held["logins"][name]).ok
        token = held["issued"][name]["client_token"]
        assert cluster.request("GET", "auth/token/lookup-self", token=token).status_code == 403

    def test_report_names_exactly_the_withheld_objects(self, imported: Any) -> None:
        findings = [item for item in imported.findings("auth/old-") if item["severity"] != "note"]
        assert sorted((item["severity"], item["kind"], item["name"].partition(" ")[0]) for item in findings) == [
            ("withheld", "auth role", "auth/old-approle/labelled"),
            ("withheld", "token", "auth/old-approle/login"),
        ]

    def test_a_service_account_key_is_imported(self, cluster: Api) -> None:
        assert cluster.read("auth/old-gcp/config")["client_email"] == "vault@shop.iam.gserviceaccount.com"

    def test_cloud_roles_match_as_in_vault(self, cluster: Api) -> None:
        for path in ("azure/role/web", "gcp/role/iam"):
            assert cluster.read(f"auth/old-{path}")["vault_matching"]

    def test_radius_renewals_are_checked_as_in_vault(self, cluster: Api) -> None:
        assert cluster.read("auth/old-radius/config")["reauthenticate_on_renewal"]

    def test_a_locked_user_stays_locked(self, cluster: Api) -> None:
        assert "locked" in _log_in(cluster, "userpass/login/locked", {"password": PASSWORD}).json()["errors"][0]

    def test_certificate_roles_and_crls_apply(self, cluster: Api, held: Any, imported: Any, tmp_path: Path) -> None:
        certificates = held["certificates"].items()
        accepted = {
            name: _log_in_with_certificate(imported, cluster, one, tmp_path) == 200 for name, one in certificates
        }
        assert accepted == {"web-1": True, "web-revoked": False, "other": False}

    def test_ec2_login_requires_nonce_and_allowed_role_tag(
        self, cluster: Api, held: Any, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        path, body = held["logins"]["aws ec2"]
        assert not _log_in(cluster, path, {**body, "nonce": "another"}).ok
        monkeypatch.setattr(held["providers"], "tag", held["denied tag"])
        assert not _log_in(cluster, path, body).ok

    def test_disabling_an_auth_method_revokes_its_old_tokens(self, cluster: Api, held: Any) -> None:
        cluster.call("DELETE", "sys/auth/old-github")
        token = held["issued"]["github"]["client_token"]
        assert cluster.request("GET", "auth/token/lookup-self", token=token).status_code == 403

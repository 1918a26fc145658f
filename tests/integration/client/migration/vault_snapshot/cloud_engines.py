"""The AWS, GCP, Kubernetes and RabbitMQ engines and their leases, against loopback substitutes for those services."""

import base64
import hashlib
import json
import time
from contextlib import ExitStack
from typing import Any

import jwt
import pytest
from support.fakes.google_cloud import google_cloud
from support.samples.gcp import ENGINE, one_key
from support.servers.moto_server import ENVIRONMENT, REGION, moto_server
from support.vault.imported_engines import differences, raw_prefix, read_raw, recording_server, write_raw
from support.vault.vault_snapshots import Api, RaftVault

AWS, FEDERATED, GCP, KUBERNETES, RABBITMQ = "aws-prod", "aws-federated", "gcp-prod", "k8s-prod", "broker"
POLICY = json.dumps({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "s3:Get*", "Resource": "*"}]})
BINDINGS = 'resource "//cloudresourcemanager.googleapis.com/projects/shop" { roles = ["roles/viewer"] }'
SCOPES = ["https://www.googleapis.com/auth/devstorage.read_only"]
RULES = '{"rules": [{"apiGroups": [""], "resources": ["pods"], "verbs": ["list"]}]}'
KUBERNETES_ROLES: dict[str, dict[str, Any]] = {
    "existing": {"service_account_name": "shop", "token_default_audiences": "api"},
    "bound": {"kubernetes_role_name": "view", "kubernetes_role_type": "ClusterRole", "extra_labels": {"a": "b"}},
    "generated": {"generated_role_rules": RULES, "token_default_ttl": "1h", "token_max_ttl": "2h"},
}
UNUSED = {"identity_token_ttl": 60, "disable_automated_rotation": True}


def fill(vault: RaftVault, stack: ExitStack) -> dict[str, Any]:
    held = _fill_aws(vault, stack) | _fill_kubernetes(vault, stack) | _fill_rabbitmq(vault, stack)
    return held | _fill_gcp(vault, stack, held["rabbitmq_user"]["lease_id"])


def _fill_aws(vault: RaftVault, stack: ExitStack) -> dict[str, Any]:
    moto = stack.enter_context(moto_server())
    iam = moto.client("iam")
    iam.create_user(UserName="reports")
    root = {
        "access_key": ENVIRONMENT["AWS_ACCESS_KEY_ID"], "secret_key": ENVIRONMENT["AWS_SECRET_ACCESS_KEY"],
        "region": REGION, "iam_endpoint": moto.endpoint, "sts_endpoint": moto.endpoint, "sts_region": REGION,
    }  # fmt: skip
    for mount in (AWS, FEDERATED):
        vault.write(f"sys/mounts/{mount}", type="aws")
        vault.write(f"{mount}/config/root", **root, **UNUSED)
        vault.write(
            f"{mount}/roles/user", credential_type="iam_user", policy_document=POLICY, user_path="/apps/",
            iam_tags={"team": "shop"},
        )  # fmt: skip
    vault.write(f"{AWS}/config/lease", lease="1h", lease_max="3h")
    vault.write(
        f"{AWS}/roles/assumed", credential_type="assumed_role", role_arns=["arn:aws:iam::123456789012:role/deploy"],
        default_sts_ttl="20m", max_sts_ttl="40m", external_id="shop", session_tags={"team": "shop"},
    )  # fmt: skip
    vault.write(f"{AWS}/static-roles/reports", username="reports", rotation_period="24h")
    path = f"{raw_prefix(vault, FEDERATED)}/config/root"  # only Vault Enterprise accepts these settings
    write_raw(vault, path, {**read_raw(vault, path), "identity_token_audience": "aws", "role_arn": "arn:aws:iam::1:x"})
    return {"iam": iam, "aws_user": vault.call("GET", f"{AWS}/creds/user"), "sts": vault.write(f"{AWS}/sts/assumed")}


def _respond_as_kubernetes(method: str, path: str) -> Any:
    if path.endswith("/token"):
        claims = {"iat": int(time.time()), "exp": int(time.time()) + 3600}
        return {"status": {"token": jwt.encode(claims, jwt.Key.load(one_key(), "RS256"))}}
    return {"metadata": {"name": "created"}}


def _fill_kubernetes(vault: RaftVault, stack: ExitStack) -> dict[str, Any]:
    server = stack.enter_context(recording_server(_respond_as_kubernetes))
    vault.write(f"sys/mounts/{KUBERNETES}", type="kubernetes")
    vault.write(f"{KUBERNETES}/config", kubernetes_host=server.url, service_account_jwt="x", disable_local_ca_jwt=True)
    held: dict[str, Any] = {"kubernetes": server}
    for name, role in KUBERNETES_ROLES.items():
        vault.write(f"{KUBERNETES}/roles/{name}", allowed_kubernetes_namespaces="shop", **role)
        start = len(server.requests)
        lease = vault.write(f"{KUBERNETES}/creds/{name}", cluster_role_binding=name == "bound")
        account = lease["data"]["service_account_name"]
        created = [f"{path}/{account}" for _, path in server.requests[start:] if not path.endswith("/token")]
        held[name] = lease, created
    return held


def _fill_rabbitmq(vault: RaftVault, stack: ExitStack) -> dict[str, Any]:
    server = stack.enter_context(recording_server(lambda method, _: [] if method == "GET" else None))
    vault.write(f"sys/mounts/{RABBITMQ}", type="rabbitmq")
    vault.write(f"{RABBITMQ}/config/connection", connection_uri=server.url, username="admin", password="secret")
    vault.write(f"{RABBITMQ}/config/lease", ttl="1h", max_ttl="3h")
    vault.write(
        f"{RABBITMQ}/roles/app", tags="management", vhosts='{"/": {"write": "^app", "read": ".*"}}',
        vhost_topics='{"/": {"amq.topic": {"write": "^app", "read": ".*"}}}',
    )  # fmt: skip
    held = {"rabbitmq": server, "rabbitmq_user": vault.call("GET", f"{RABBITMQ}/creds/app")}
    return held | {"rabbitmq_requests": len(server.requests)}


def _fill_gcp(vault: RaftVault, stack: ExitStack, model_lease_id: str) -> dict[str, Any]:
    """Store the accounts and the lease directly, because Vault's plug-in cannot be pointed away from Google."""
    cloud = stack.enter_context(google_cloud())
    vault.write(f"sys/mounts/{GCP}", type="gcp")
    credentials = {**json.loads(cloud.config()["credentials"]), "type": "service_account"}
    vault.write(f"{GCP}/config", credentials=json.dumps(credentials), ttl="1h", max_ttl="3h", **UNUSED)
    vault.write(f"{GCP}/config", service_account_email=ENGINE)
    storage, email = raw_prefix(vault, GCP), "shop@shop.iam.gserviceaccount.com"
    cloud.accounts[email] = dict.fromkeys(("tokens", "leased"), cloud.accounts[ENGINE]["first"])
    account, keys = {"Project": "shop", "EmailOrId": email}, f"projects/shop/serviceAccounts/{email}/keys"
    key_file = base64.b64encode(json.dumps({**credentials, "private_key_id": "tokens"}).encode()).decode()
    bindings = {"RawBindings": BINDINGS, "Bindings": {BINDINGS.split('"')[1]: {"roles/viewer": {}}}}
    generator = {"KeyName": f"{keys}/tokens", "B64KeyJSON": key_file, "Scopes": SCOPES}
    for path, record in {
        "roleset/tokens": {"SecretType": "access_token", "AccountId": account, "TokenGen": generator, **bindings},
        "static-account/keys": {"SecretType": "service_account_key", **account, **bindings},
        "impersonated-account/shop": {"TokenScopes": SCOPES, "Ttl": 600, **account},
    }.items():
        write_raw(vault, f"{storage}/{path}", {"Name": path.partition("/")[2], **record})
    lease_id = f"{GCP}/static-account/keys/key/GiVenByTheTest0123456789"
    lease = read_raw(vault, f"sys/raw/sys/expire/id/{model_lease_id}")
    lease["secret"]["internal_data"] = {
        "secret_type": "service_account_key", "key_name": f"{keys}/leased", "static_account": "keys",
        "static_account_bindings": base64.b64encode(hashlib.sha256(BINDINGS.encode()).digest()).decode(),
    }  # fmt: skip
    write_raw(vault, f"sys/raw/sys/expire/id/{lease_id}", {**lease, "lease_id": lease_id})
    return {"google": cloud, "email": email, "gcp_lease_id": lease_id}


def renew_and_revoke(cluster: Api, lease_id: str) -> None:
    assert cluster.write("sys/leases/renew", lease_id=lease_id, increment="2h")["lease_duration"] == 7200
    cluster.write("sys/leases/revoke", lease_id=lease_id)


class TestCloudEngines:
    @pytest.mark.parametrize(
        "path",
        [
            *(f"{AWS}/{path}" for path in ("config/root", "config/lease", "roles/user", "roles/assumed")),
            f"{AWS}/static-creds/reports",
            *(f"{GCP}/{path}" for path in ("roleset/tokens", "static-account/keys", "config")),
            f"{KUBERNETES}/config",
            *(f"{KUBERNETES}/roles/{name}" for name in KUBERNETES_ROLES),
            f"{RABBITMQ}/config/lease",
        ],
    )
    def test_config_and_roles_match_vault(self, vault: Api, cluster: Api, path: str) -> None:
        assert not differences(vault, cluster, path)

    def test_rabbitmq_role_matches_vault(self, vault: Api, cluster: Api) -> None:
        stored = read_raw(vault, f"{raw_prefix(vault, RABBITMQ)}/role/app")  # reading it fails in an audited Vault
        assert cluster.read(f"{RABBITMQ}/roles/app") == stored

    def test_import_contacts_no_cloud(self, imported: Any, held: Any) -> None:
        assert not [finding for mount in (AWS, GCP, KUBERNETES, RABBITMQ) for finding in imported.findings(f"{mount}/")]
        assert len(held["rabbitmq"].requests) == held["rabbitmq_requests"]
        assert not held["google"].tokens

    def test_aws_roles_do_not_fall_back_to_the_credentials_of_the_node(self, cluster: Api, imported: Any) -> None:
        assert {finding["severity"] for finding in imported.findings(f"{FEDERATED}/")} == {"withheld"}
        assert cluster.request("GET", f"{FEDERATED}/roles/user").status_code == 404


@pytest.mark.usefixtures("activated")
class TestActivatedCloudEngines:
    def test_an_iam_user_is_renewed_and_deleted(self, cluster: Api, held: Any) -> None:
        assert len(held["iam"].list_users()["Users"]) == 2
        renew_and_revoke(cluster, held["aws_user"]["lease_id"])
        assert [user["UserName"] for user in held["iam"].list_users()["Users"]] == ["reports"]

    def test_the_lease_of_sts_credentials_is_not_renewable(self, cluster: Api, held: Any) -> None:
        assert cluster.write("sys/leases/lookup", lease_id=held["sts"]["lease_id"])["data"]["renewable"] is False

    def test_deleting_an_aws_static_role_deletes_the_imported_key(self, cluster: Api, held: Any) -> None:
        assert held["iam"].list_access_keys(UserName="reports")["AccessKeyMetadata"]
        cluster.call("DELETE", f"{AWS}/static-roles/reports")
        assert not held["iam"].list_access_keys(UserName="reports")["AccessKeyMetadata"]

    def test_assumed_role_has_vaults_session_names(self, cluster: Api) -> None:
        assert cluster.read(f"{AWS}/roles/assumed")["vault_session_names"]

    def test_gcp_accounts_issue_tokens_and_a_key_is_renewed_and_deleted(self, cluster: Api, held: Any) -> None:
        cloud, email = held["google"], held["email"]
        cluster.write(f"{GCP}/config", endpoint=cloud.config()["endpoint"])
        for path in ("roleset/tokens", "impersonated-account/shop"):
            assert cloud.who(cluster.read(f"{GCP}/{path}/token")["token"]) == email
        renew_and_revoke(cluster, held["gcp_lease_id"])
        assert list(cloud.accounts[email]) == ["tokens"]

    @pytest.mark.parametrize(("name", "count"), [("existing", 0), ("bound", 2), ("generated", 3)])
    def test_a_revocation_deletes_the_kubernetes_objects(self, cluster: Api, held: Any, name: str, count: int) -> None:
        lease, created = held[name]
        start = len(held["kubernetes"].paths("DELETE"))
        cluster.write("sys/leases/revoke", lease_id=lease["lease_id"])
        assert len(created) == count
        assert sorted(held["kubernetes"].paths("DELETE")[start:]) == sorted(created)

    def test_a_rabbitmq_user_is_renewed_and_deleted(self, cluster: Api, held: Any) -> None:
        renew_and_revoke(cluster, held["rabbitmq_user"]["lease_id"])
        assert held["rabbitmq"].paths("DELETE") == [f"/api/users/{held['rabbitmq_user']['data']['username']}"]

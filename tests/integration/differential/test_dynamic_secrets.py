"""The engines that manage accounts in other systems. Every configured address is on loopback."""

import json
from datetime import UTC, datetime
from pathlib import Path

import pytest
from support.differential import Result, Servers, Session
from support.inputs.client_certificates import Authority
from support.samples import gcp as gcp_samples
from support.servers.moto_server import ENVIRONMENT, moto_server
from support.servers.postgres import CREATION, postgres
from support.servers.slapd import BASE, MANAGER, PASSWORDS, slapd

UNUSED_URL = "https://127.0.0.1:1"


def use_lease(api: Session, credentials: Result) -> None:
    for operation in ("lookup", "renew", "revoke"):
        api.post(f"sys/leases/{operation}", lease_id=credentials["lease_id"], sync=True)


def end_withdrawn_lease(api: Session, credentials: Result) -> None:
    """Renew with PUT, so that the known difference accepts no other renewal, and revoke."""
    api.request("PUT", "sys/leases/renew", {"lease_id": credentials["lease_id"]})
    api.post("sys/leases/revoke", lease_id=credentials["lease_id"], sync=True)


@pytest.mark.requires("initdb")
def test_database(servers: Servers) -> None:
    with postgres() as server, servers.compare("database", "withdrawn-roles") as api:
        server.sql("CREATE ROLE app LOGIN")
        config = {**server.config, "allowed_roles": "web,app"}
        role = {"db_name": "db", "creation_statements": CREATION.partition(";")[0], "default_ttl": "1h"}
        static = {"db_name": "db", "username": "app", "rotation_period": "1h"}
        api.post("sys/mounts/database", type="database")
        api.crud("database/config", config, {"max_open_connections": 100, "max_idle_connections": -1})
        api.post("database/config/db", **config, max_open_connections=-1)
        api.crud("database/roles", role, {"max_ttl": "2h"})
        for name in ("web", "other"):
            api.post(f"database/roles/{name}", **role)
        use_lease(api, api.get("database/creds/web"))
        issued = api.get("database/creds/web")
        api.post("database/config/db", allowed_roles="app")
        end_withdrawn_lease(api, issued)
        api.get("database/creds/absent", error="unknown role")
        api.get("database/creds/other", error="not an allowed role")
        api.configure("database/static-roles/app", **static)
        distant = f"0 3 1 {(datetime.now(UTC).month + 5) % 12 + 1} *"  # no rotation falls due during the test
        api.configure("database/static-roles/app", username="app", rotation_schedule=distant)
        api.list("database/static-roles")
        api.post("database/rotate-role/app")
        api.get("database/static-creds/app")
        api.get("database/static-creds/absent", error="unknown role")
        api.delete("database/static-roles/app")
        api.post("database/reset/db")
        api.post("database/reload/postgresql-database-plugin")
        api.post("database/reload/mysql-database-plugin")
        url = "{{username}}:{{password}}@(127.0.0.1:1)/?tls=true&autocommit=true&time_zone=%27UTC%27"
        mysql = {"plugin_name": "mysql-database-plugin", "connection_url": url, "verify_connection": False}
        api.configure("database/config/mysql", **config | mysql)
        for product in api.servers:  # the statuses differ, because Holdfast warns
            assert product.send("POST", "database/config/db", {"owner": "payments"}).status < 300
        assert api.get("database/config/db").values("data.connection_details.owner") == ["payments"] * 3
        issuer = Authority().held
        signing = {"ca_cert": issuer.pem, "ca_private_key": issuer.key_pem, "key_type": "ec", "key_bits": 256}
        signing["common_name_template"] = "{{.RoleName}}"
        api.configure("database/roles/signed", **role, credential_type="client_certificate", credential_config=signing)


@pytest.mark.requires("slapd")
def test_ldap(servers: Servers, tmp_path: Path) -> None:
    people = f"ou=people,{BASE}"
    entry = f"dn: cn={{{{.Username}}}},{people}"
    role = {
        "creation_ldif": f"{entry}\nobjectClass: person\nsn: x\n",
        "deletion_ldif": f"{entry}\nchangetype: delete\n",
        "default_ttl": "1h",
    }
    with slapd(tmp_path) as server, servers.compare("ldap-engine") as api:
        api.post("sys/mounts/ldap", type="ldap")
        api.get("ldap/config", error="")
        login = {"binddn": MANAGER, "bindpass": PASSWORDS["manager"], "certificate": server.certificate}
        api.configure("ldap/config", url=server.secure, userdn=people, userattr="uid", **login)
        api.crud("ldap/role", role, {"max_ttl": "2h"})
        api.post("ldap/role/web", **role)
        use_lease(api, api.get("ldap/creds/web"))
        static = {"username": "ada", "rotation_period": "1h"}
        api.crud("ldap/static-role", static, {**static, "rotation_period": "2h"})
        api.post("ldap/static-role/ada", **static)
        api.post("ldap/rotate-role/ada")
        api.get("ldap/static-cred/ada")
        api.get("ldap/static-cred/absent", error="unknown role")
        api.crud("ldap/library", {"service_account_names": "bob"}, {"ttl": "1h"})
        api.post("ldap/library/team", service_account_names="bob")
        api.post("ldap/library/team/check-out")
        api.reject("ldap/library/team/check-out", "No service accounts available for check-out")
        api.get("ldap/library/team/status")
        api.post("ldap/library/team/check-in")
        api.delete("ldap/library/team")
        api.post("ldap/library/org/team", service_account_names="bob")
        api.list("ldap/library")
        api.list("ldap/library/org")
        api.post("ldap/library/org/team/check-out")
        api.post("ldap/library/manage/org/team/check-in")
        api.get("ldap/library/org/team/status")


@pytest.mark.slow
def test_aws(servers: Servers) -> None:
    keys = {"access_key": ENVIRONMENT["AWS_ACCESS_KEY_ID"], "secret_key": ENVIRONMENT["AWS_SECRET_ACCESS_KEY"]}
    policy = json.dumps(
        {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "s3:*", "Resource": "*"}]}
    )
    user = {"credential_type": "iam_user", "policy_document": policy}
    with moto_server() as server, servers.compare("aws-engine", "withdrawn-roles") as api:
        endpoints = {"iam_endpoint": server.endpoint, "sts_endpoint": server.endpoint, "sts_region": "us-east-1"}
        api.post("sys/mounts/aws", type="aws")
        api.configure("aws/config/root", region="us-east-1", **keys, **endpoints)
        api.configure("aws/config/lease", lease="1h", lease_max="2h")
        api.crud("aws/roles", user, {"user_path": "/a/"})
        api.post("aws/roles/user", **user)
        use_lease(api, api.get("aws/creds/user"))
        issued = api.get("aws/creds/user")
        api.delete("aws/roles/user")
        end_withdrawn_lease(api, issued)
        api.get("aws/creds/absent", error="")
        api.post("aws/roles/assumed", credential_type="assumed_role", role_arns="arn:aws:iam::123456789012:role/r")
        api.post("aws/sts/assumed")
        managed = server.client("iam").create_policy(PolicyName="s3", PolicyDocument=policy)["Policy"]["Arn"]
        for arn, served, rejected in ((managed, "creds", "sts"), ("arn:aws:iam::123456789012:role/r", "sts", "creds")):
            api.configure("aws/roles/legacy", arn=arn)
            issued = api.get(f"aws/{served}/legacy")
            api.post("sys/leases/revoke", lease_id=issued["lease_id"], sync=True)
            api.get(f"aws/{rejected}/legacy", error="")
            api.configure("aws/roles/legacy", policy_document=policy)
            issued = api.get(f"aws/{rejected}/legacy")
            api.post("sys/leases/revoke", lease_id=issued["lease_id"], sync=True)
        names = [f"web-{index}" for index in range(len(servers.all))]  # a user can have only two access keys
        for name in names:
            server.client("iam").create_user(UserName=name)
        api.configure("aws/static-roles/web", username=api.placeholder(names), rotation_period="1h")
        api.get("aws/static-creds/web")
        api.delete("aws/static-roles/web")


def test_kubernetes(servers: Servers) -> None:
    role = {"allowed_kubernetes_namespaces": "shop", "service_account_name": "web"}
    with servers.compare("kubernetes-engine") as api:
        api.post("sys/mounts/kubernetes", type="kubernetes")
        api.configure(
            "kubernetes/config", kubernetes_host=UNUSED_URL, service_account_jwt="token", disable_local_ca_jwt=True
        )
        api.crud("kubernetes/roles", role, {"token_max_ttl": "2h"})
        api.reject("kubernetes/creds/absent", kubernetes_namespace="shop")
        api.delete("kubernetes/config")


def test_rabbitmq(servers: Servers) -> None:
    with servers.compare("rabbitmq") as api:
        api.post("sys/mounts/rabbitmq", type="rabbitmq")
        api.post(
            "rabbitmq/config/connection", connection_uri=UNUSED_URL, username="u", password="p", verify_connection=False
        )
        api.configure("rabbitmq/config/lease", ttl=60, max_ttl=120)
        api.crud("rabbitmq/roles", {"tags": "management"}, {"vhosts": '{"/": {"write": ".*", "read": ".*"}}'})
        api.get("rabbitmq/creds/absent", error="unknown role")


def test_gcp(servers: Servers) -> None:
    with servers.compare("gcp-engine") as api:
        api.post("sys/mounts/gcp", type="gcp")
        api.configure("gcp/config", credentials=gcp_samples.credentials(token_uri=UNUSED_URL), ttl="1h")
        for folder in ("rolesets", "static-accounts", "impersonated-accounts"):
            api.list(f"gcp/{folder}", error="")

"""`holdfast operator upgrade-check` against the nodes of earlier releases."""

import json
import os
from pathlib import Path
from typing import Any

import pytest
from support.fakes.issuer import issuer
from support.processes.command import Holdfast
from support.processes.running import Running, configure, eventually, running_cluster
from support.released import install

from holdfast.client.local import LocalCluster
from holdfast.client.sync import Client
from holdfast.client.upgrade.changes import PRECONDITIONS

pytestmark = pytest.mark.slow

DATABASE = {
    "plugin_name": "postgresql-database-plugin",
    "connection_url": "postgresql://{{username}}:{{password}}@127.0.0.1:1/a?sslkeylogfile=/dev/null",
    "username": "a",
    "password": "b",
    "verify_connection": False,
}
OBJECTS: dict[str, dict[str, Any]] = {
    "sys/namespaces/team": {},
    "team/sys/mounts/pki": {"type": "pki"},
    "team/sys/policies/acl/reader": {"policy": 'path "pki/*" { capabilities = ["read"] }'},
    "sys/policies/acl/top": {
        "policy": 'path "secret/metadata/" { capabilities = ["list"] } path "secret/data/*" { capabilities = ["read"] }'
    },
    **{f"sys/auth/{kind}": {"type": kind} for kind in ("approle", "aws", "azure", "gcp", "jwt", "kubernetes", "cert")},
    **{f"sys/mounts/{name}": {"type": "database"} for name in "ab"},
    **{f"{name}/config/db": DATABASE for name in "ab"},
    "auth/approle/role/app": {},
    "auth/token/roles/ui": {"disallowed_policies": ["admin, ops"]},
    "auth/jwt/role/any": {"role_type": "jwt", "user_claim": "sub", "bound_subject": "a", "bound_audiences": [""]},
    "auth/kubernetes/config": {"kubernetes_host": "https://127.0.0.1:1"},
    "sys/quotas/rate-limit/app": {"path": "auth/approle/", "role": "app", "rate": 5},
    "identity/oidc/config": {"issuer": "https://127.0.0.1:1"},
    "secret/rotators/function": {"type": "http", "url": "https://127.0.0.1:1/"},
    "sys/mounts/old": {"type": "kv", "options": {"version": "1"}},
    "old/config": {"purge_protection": "a secret"},
    "secret/config": {"purge_protection": True, "recovery_window": "168h"},
    "sys/replication/dr/primary/enable": {},
    "sys/replication/dr/primary/config": {"stop_writes_after": "60s"},
}
AFFECTED = {
    "wildcards": "team/sys/policies/acl/reader",
    "recursive lists": "sys/policies/acl/top",
    "database connections": "a/config/db, b/config/db",
    "PostgreSQL connections": "a/config/db: sslkeylogfile",
    "empty constraints": "auth/jwt/role/any",
    "lists from the web UI": "auth/token/roles/ui",
    "stored objects": "a/config/db",
    "role quotas": "sys/quotas/rate-limit/app",
    "cloud logins": "auth/aws/config/client",
    "auth configurations": "auth/aws/",
    "identity/oidc/config": "identity/oidc/config",
    "rotators": "secret/rotators/function",
    "PKI": "team/pki/",
    "kv move with purge protection": "secret/",
    "outbound connections": "auth/kubernetes/config",
    "rejected renewal checks": "auth/aws/",
    "cached signing keys": "auth/azure/",
    "deleted Google identities": "auth/gcp/",
    "Azure variables": "auth/azure/",
    "audit location": "sys/audit/",
    "audit destinations": "sys/audit/inside/",
    "members": "with fewer than three",
    **dict.fromkeys(
        ("promote", "long promotions", "audit volume", "update-primary", "revoked secondaries"), "sys/replication/dr"
    ),
}

JWT_ROLE = {"role_type": "jwt", "user_claim": "sub", "bound_subject": "a"}
OIDC_ROLE = {"role_type": "oidc", "user_claim": "sub", "allowed_redirect_uris": "http://localhost/"}
BOUND_ROLE = {"orphan": True, "token_bound_cidrs": "127.0.0.0/8"}
LOGINS: dict[str, dict[str, Any]] = {
    **{f"sys/auth/{kind}": {"type": kind} for kind in ("approle", "jwt", "oidc", "ldap", "kerberos")},
    "auth/jwt/role/plain": JWT_ROLE,
    "auth/jwt/role/grouped": JWT_ROLE | {"groups_claim": "groups"},
    "auth/oidc/role/plain": OIDC_ROLE,
    "auth/oidc/role/mapped": OIDC_ROLE | {"claim_mappings": {"email": "email"}},
    "auth/ldap/config": {"url": "ldap://127.0.0.1:1", "groupdn": "o=x", "groupattr": "memberOf", "upndomain": "a.test"},
    "auth/kerberos/config/ldap": {"url": "ldap://127.0.0.1:1/", "groupdn": "o=x", "max_page_size": 5},
    "auth/token/roles/unchanged": BOUND_ROLE,
    "auth/token/roles/bare": BOUND_ROLE | {"token_no_default_policy": True},
    "auth/token/roles/jobs": {"disallowed_policies_glob": "def*"},
    "auth/token/roles/yearly": BOUND_ROLE | {"token_period": "9000h"},
    "sys/policies/acl/billing": {"policy": 'path "auth/approle/role/Billing/*" { capabilities = ["update"] }'},
    "sys/policies/acl/orphans": {"policy": 'path "auth/token/create-orphan" { capabilities = ["update"] }'},
}
AFFECTED_LOGINS = {
    "external groups": ["apps/auth/jwt/role/plain: no groups_claim"],
    "LDAP groups": ["apps/auth/ldap/config: groupattr=memberOf"],
    "LDAP letter case": ["apps/auth/kerberos/config/ldap", "apps/auth/ldap/config"],
    "LDAP searches": [
        "apps/auth/kerberos/config/ldap: url has a path",
        "apps/auth/kerberos/config/ldap: max_page_size",
        "apps/auth/ldap/config: upndomain without binddn",
    ],
    "rejected renewal checks": ["apps/auth/kerberos/", "apps/auth/ldap/"],
    "cached signing keys": ["apps/auth/oidc/"],
    "OIDC UserInfo": ["apps/auth/oidc/role/mapped: email"],
}
AFFECTED_IN_VAULT_MODE = {
    "token CIDRs": ["apps/auth/token/roles/jobs", 'apps/sys/policies/acl/orphans: "auth/token/create-orphan"'],
    "token roles": [
        "apps/auth/token/roles/bare: tokens can get the default policy",
        "apps/auth/token/roles/jobs: a request with the default policy is rejected; no_parent is ignored",
        "apps/auth/token/roles/yearly: batch tokens ignore token_period",
    ],
    "token periods": ["apps/auth/token/roles/yearly: token_period exceeds 2764800 s"],
    "mixed-case grants": ['apps/sys/policies/acl/billing: "auth/approle/role/Billing/*"'],
}


@pytest.fixture(autouse=True)
def without_host_variables(monkeypatch: pytest.MonkeyPatch) -> None:
    """The check would report the host's proxy and CA variables."""
    for name in list(os.environ):
        if any(word in name.upper() for word in ("PROXY", "SSL_", "CA_BUNDLE")):
            monkeypatch.delenv(name)


def write_logins(client: Client) -> None:
    client.logical.write("sys/namespaces/apps", {})
    for path, data in LOGINS.items():
        client.logical.write(f"apps/{path}", data)
    with issuer() as provider:
        client.logical.write("apps/auth/oidc/config", {"oidc_discovery_url": provider.url})
    alias = {
        "name": "ops",
        "mount_accessor": client.logical.read("apps/sys/auth").data["jwt/"]["accessor"],
        "canonical_id": client.logical.write("apps/identity/group", {"type": "external"}).data["id"],
    }
    client.logical.write("apps/identity/group-alias", alias)


def check(running: Running, *flags: str, code: int = 0, **environment: str) -> dict[str, Any]:
    output = Holdfast(running)("operator upgrade-check -format=json", *flags, code=code, **environment)
    return {result["area"]: result for result in json.loads(output)["results"]}


def file_device(path: Path) -> dict[str, Any]:
    return {"type": "file", "options": {"file_path": str(path)}}


@pytest.mark.exhaustive
def test_check_of_0_3_0_names_the_affected_objects_and_predicts_the_audit_devices() -> None:
    with running_cluster(1, lambda cluster: install(cluster.nodes[0], "0.3.0")) as running, running.client() as client:
        (node,) = running.cluster.nodes
        config = f"-config={node.config_file}"
        client.logical.write("sys/audit/inside", file_device(node.data_dir / "state/audit"))
        results = check(running, code=2)
        assert "-config" in results["audit destinations"]["not_checked"][0]
        assert {area for area, result in results.items() if result["affected"]} == {"members", "audit location"}
        assert "fail  audit destinations" in Holdfast(running)("operator upgrade-check", config, code=1)

        for path, data in OBJECTS.items():
            client.logical.write(path, data)
        log = node.data_dir / "audit.log"
        client.logical.write("sys/audit/kept", file_device(log))
        start = log.stat().st_size
        results = check(running, config, HOLDFAST_NAMESPACE="team")
        assert {area for area, result in results.items() if result["affected"]} == set(AFFECTED)
        for area, name in AFFECTED.items():
            assert results[area]["affected"][0].startswith(name), area
            assert results[area]["not_checked"] == [], area
        assert results["irrevocable leases"]["not_checked"] == []
        entries = [json.loads(line) for line in log.read_bytes()[start:].splitlines()]
        assert {entry["request"]["operation"] for entry in entries if entry["type"] == "request"} == {"read", "list"}

        node.kill()
        install(node, None)
        running.restart([node])
        eventually(lambda: client.kv.put("upgraded", {"a": "b"}), "the upgraded node serves")
        assert "secret/data/upgraded" in log.read_text()
        assert "secret/data/upgraded" not in (node.data_dir / "state/audit").read_text()
        mount = {"type": "kv", "force_no_cache": True, "plugin_version": "latest"}
        assert len(client.logical.write("sys/mounts/ignored", mount).warnings) == 2
        assert set(check(running)) == {change.area for change in PRECONDITIONS}


@pytest.mark.exhaustive
def test_check_of_0_4_0_reports_denied_reads_and_an_invalid_configuration(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with running_cluster(1, lambda cluster: install(cluster.nodes[0], "0.4.0")) as running, running.client() as client:
        (node,) = running.cluster.nodes
        running.set_vault_mode(enabled=True)
        client.logical.write("sys/mounts/secret/tune", {"max_lease_ttl": "9000h"})
        client.logical.write("sys/mounts/database", {"type": "database"})
        cache = {"plugin_name": "redis-database-plugin", "host": "127.0.0.1", "port": 1, "verify_connection": False}
        client.logical.write("database/config/cache", cache | {"username": "a", "password": "b"})
        client.logical.write("sys/replication/performance/primary/enable", {})
        client.logical.write("sys/replication/performance/primary/secondary-token", {"id": "west"})
        write_logins(client)
        results = check(running)
        assert {area: results[area]["affected"] for area in AFFECTED_LOGINS} == AFFECTED_LOGINS
        assert results["revocation by prefix"]["affected"] == ["sys/replication/performance: primary"]
        assert "HOLDFAST_REVOKE_LOCAL" in results["revocation by prefix"]["advice"]
        assert results["Redis and Valkey"]["affected"] == ["database/config/cache"]
        assert results["default TTL"]["affected"] == ["secret/"]
        assert "wildcards" not in results
        running.set_vault_mode(enabled=False)

        token = client.logical.write("auth/token/create", {"policies": ["default"]}).auth["client_token"]
        assert "sudo on sys/feature-level" in Holdfast(running)("operator upgrade-check", code=2, HOLDFAST_TOKEN=token)

        policy = 'path "sys/feature-level" { capabilities = ["read", "sudo"] }'
        policy += ' path "sys/namespaces/*" { capabilities = ["list"] }'
        client.logical.write("sys/policies/acl/level", {"policy": policy})
        token = client.logical.write("auth/token/create", {"policies": ["level"]}).auth["client_token"]
        client.logical.write("sys/namespaces/team", {})
        results = check(running, code=2, HOLDFAST_TOKEN=token)
        assert any(gap.startswith("sys/mounts: ") for gap in results["database connections"]["not_checked"])
        denied = {gap.partition(":")[0] for gap in results["irrevocable leases"]["not_checked"]}
        assert {"sys/leases/count", "team/sys/leases/count"} <= denied

        check(running, f"-config={node.config_file}")
        (foreign,) = LocalCluster.create(tmp_path / "other", 1).nodes
        results = check(running, f"-config={foreign.config_file}", code=2)
        assert "has no member at" in results["configuration"]["not_checked"][0]

        plugin = tmp_path / "crashing.py"
        plugin.write_text("import os\nos._exit(9)\n")
        monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=":")
        configure(node, plugins=["crashing:Engine"])
        assert "code 9" in check(running, f"-config={node.config_file}", code=2)["configuration"]["not_checked"][0]

        configure(node, plugins=["not_installed:Engine"])
        assert "not_installed" in check(running, f"-config={node.config_file}", code=1)["configuration"]["outages"][0]

        assert "node node-1 needs an upgrade" in Holdfast(running)("operator feature-level raise", code=2)
        Holdfast(running)("operator feature-level raise -level=3")


def test_check_of_0_5_0_names_the_affected_roles_and_policies_until_the_upgrade() -> None:
    with running_cluster(1, lambda cluster: install(cluster.nodes[0], "0.5.0")) as running, running.client() as client:
        write_logins(client)
        for vault_mode, expected in ((False, AFFECTED_LOGINS), (True, AFFECTED_LOGINS | AFFECTED_IN_VAULT_MODE)):
            running.set_vault_mode(enabled=vault_mode)
            results = check(running)
            del results["members"]
            assert {area: result["affected"] for area, result in results.items() if result["affected"]} == expected
            assert [gap for area in expected for gap in results[area]["not_checked"]] == []
            assert "default TTL" not in results

        (node,) = running.cluster.nodes
        node.kill()
        install(node, None)
        running.restart([node])
        eventually(lambda: client.kv.put("upgraded", {"a": "b"}), "the upgraded node serves")
        assert set(check(running)) == {change.area for change in PRECONDITIONS}


@pytest.mark.exhaustive
def test_missing_extra_fails_the_check_and_a_denied_read_leaves_it_incomplete(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with running_cluster(1, lambda cluster: install(cluster.nodes[0], "0.5.0")) as running, running.client() as client:
        (node,) = running.cluster.nodes
        client.logical.write("sys/namespaces/team", {})
        client.logical.write("team/sys/mounts/sql", {"type": "database"})
        client.logical.write("team/sql/config/db", DATABASE | {"connection_url": "postgresql://127.0.0.1:1/a"})
        policy = 'path "*" { capabilities = ["read", "list", "sudo"] }'
        for denied in ("team/sql/config/db", "sys/policies/acl/default"):
            policy += f' path "{denied}" {{ capabilities = ["deny"] }}'
        client.logical.write("sys/policies/acl/most", {"policy": policy})
        token = client.logical.write("auth/token/create", {"policies": ["most"]}).auth["client_token"]
        gaps = check(running, f"-config={node.config_file}", code=2, HOLDFAST_TOKEN=token)["extras"]["not_checked"]
        assert [gap.partition(":")[0] for gap in gaps] == ["team/sql/config/db"]

        for module in ("psycopg", "boto3", "ldap3"):
            (tmp_path / f"{module}.py").write_text("raise ImportError")
        monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=":")
        configure(node, snapshots={"target": "s3://backups/a", "interval": "1h"})
        assert check(running, f"-config={node.config_file}", code=1)["extras"]["outages"] == [
            f"{node.config_file}: snapshots.target: boto3 of the extra `aws` cannot be imported",
            "team/sql/config/db: psycopg of the extra `databases` cannot be imported",
        ]

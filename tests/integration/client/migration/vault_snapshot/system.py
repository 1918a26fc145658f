"""Mounts and their tuning, policies, password policies, quotas, audit devices and CORS."""

import json
from contextlib import ExitStack
from typing import Any

from support.vault.vault_snapshots import Api, RaftVault

PASSWORD_POLICY = 'length = 12\nrule "charset" { charset = "xyz" }'

LOCKED_ROLE = {"role_id": "Locked-Role", "secret_id": "correct"}

POLICIES = {
    "system-reader": 'path "system-kv/*" { capabilities = ["read"] }',
    # Vault accepts both of these rules, and Holdfast's public API rejects them.
    "system-legacy": 'path "system-kv/*/key" { capabilities = ["deny"] }\n'
    'path "system-kv/{{identity.entity.aliases.auth_ldap_00000000.name}}" { capabilities = ["read"] }',
    "system-odd": 'path "system-kv/own" { capabilities = ["update"] }\n'
    'path "system-kv/hidden" { capabilities = ["read"], control_group = { ttl = "1h", factor = { a = { identity = {'
    ' group_names = ["a"], approvals = 1, unknown = 1 } } } } }',
}


def fill(vault: RaftVault, stack: ExitStack) -> dict[str, Any]:
    tuning = {"default_lease_ttl": "1h", "max_lease_ttl": "2h", "listing_visibility": "unauth"}
    config = {**tuning, "audit_non_hmac_request_keys": ["visible"]}
    vault.write("sys/mounts/system-kv", type="kv", local=True, description="tuned", config=config)
    vault.write("sys/mounts/system-consul", type="consul")
    vault.write("sys/auth/system-users", type="userpass", config={**tuning, "token_type": "batch"})
    lockout = {"lockout_threshold": "3", "lockout_duration": "20m", "lockout_counter_reset_duration": "5m"}
    vault.write("sys/auth/system-users/tune", user_lockout_config=lockout)
    vault.write("sys/auth/system-approle", type="approle")
    vault.write("auth/system-approle/role/slow", role_id="slow")
    vault.write("sys/auth/system-locked", type="approle")
    vault.write("sys/auth/system-locked/tune", user_lockout_config={"lockout_duration": "24h"})
    vault.write("auth/system-locked/role/web", role_id=LOCKED_ROLE["role_id"])
    vault.write("auth/system-locked/role/web/custom-secret-id", secret_id=LOCKED_ROLE["secret_id"])
    attempts = [vault.request("POST", "auth/system-locked/login", {**LOCKED_ROLE, "secret_id": "x"}) for _ in range(6)]
    assert attempts[-1].status_code == 403
    vault.write("sys/auth/token/tune", max_lease_ttl="700h")
    default = vault.read("sys/policies/acl/default")["policy"] + '\npath "system-kv/no" { capabilities = ["deny"] }'
    for name, policy in {**POLICIES, "default": default}.items():
        vault.write(f"sys/policies/acl/{name}", policy=policy)
    vault.write("sys/policies/password/system", policy=PASSWORD_POLICY, entropy_source="platform")
    vault.write("sys/internal/counters/config", enabled="disable", retention_months=50)
    exempt = {"rate_limit_exempt_paths": ["system-kv/a"], "absolute_rate_limit_exempt_paths": ["system-kv/slow/free"]}
    vault.write("sys/quotas/config", enable_rate_limit_response_headers=True, **exempt)
    autopilot = {"cleanup_dead_servers": True, "min_quorum": 3, "server_stabilization_time": "90s"}
    vault.write("sys/storage/raft/autopilot/configuration", **autopilot)
    vault.write("sys/config/ui/headers/X-Environment", values=["a, b", "c"])
    vault.write("sys/activation-flags/force-identity-deduplication/activate")
    vault.write("sys/quotas/rate-limit/system-path", path="system-kv/slow", rate=2, interval="1h", block_interval="1m")
    vault.write("sys/quotas/rate-limit/system-role", path="auth/system-approle", role="slow", rate=2, interval="1h")
    vault.write("sys/quotas/rate-limit/system-mount", path="auth/system-approle", rate=5)
    log = vault.directory / "audit.log"
    options = {"path": str(log), "hmac_accessor": "false", "format": "json", "log_raw": "false"}
    vault.write("sys/audit/system", type="file", options=options, local=True)
    vault.write("sys/config/auditing/request-headers/X-Trace", hmac=True)
    vault.write("sys/config/cors", allowed_origins=["https://app.example"], allowed_headers=["X-App"])
    tokens = [
        vault.write("auth/token/create", policies=["system-reader"], no_default_policy=flag) for flag in (False, True)
    ]
    return {"log": log, "readers": [token["auth"]["client_token"] for token in tokens]}


def capabilities(cluster: Api, policies: list[str], path: str) -> Any:
    token = cluster.write("auth/token/create", policies=policies)["auth"]["client_token"]
    result = cluster.write("sys/capabilities", token=token, paths=[path])["data"][path]
    cluster.write("auth/token/revoke", token=token)
    return result


class TestSystem:
    def test_mounts_keep_their_ids_and_tuning(self, cluster: Api, vault: RaftVault) -> None:
        for table, path in (("mounts", "system-kv/"), ("auth", "system-users/")):
            before, after = (api.read(f"sys/{table}")[path] for api in (vault, cluster))
            for name in ("type", "uuid", "accessor", "description", "local"):
                assert after[name] == before[name]
            before, after = (api.read(f"sys/{table}/{path}tune") for api in (vault, cluster))
            assert after.items() >= {name: value for name, value in before.items() if name != "options"}.items()
        assert cluster.read("sys/auth")["token/"]["accessor"] == vault.read("sys/auth")["token/"]["accessor"]
        assert cluster.read("sys/auth/token/tune")["max_lease_ttl"] == 700 * 3600

    def test_approle_lockouts_apply(self, cluster: Api) -> None:
        response = cluster.request("POST", "auth/system-locked/login", LOCKED_ROLE)
        assert (response.status_code, "is locked" in response.text) == (403, True)
        assert cluster.read("sys/auth/system-approle/tune")["user_lockout_threshold"] == 5

    def test_a_token_sees_the_same_mounts(self, cluster: Api, vault: RaftVault, held: dict[str, Any]) -> None:
        for token in held["readers"]:
            before, after = (
                api.request("GET", "sys/internal/ui/mounts", token=token).json()["data"] for api in (vault, cluster)
            )
            assert "system-kv/" in after["secret"]
            assert (set(after["secret"]), set(after["auth"])) == (set(before["secret"]), set(before["auth"]))

    def test_an_unsupported_mount_is_reported(self, imported: Any) -> None:
        assert [finding["severity"] for finding in imported.findings("system-consul/")] == ["left_out"]

    def test_policies_keep_their_text(self, cluster: Api, vault: RaftVault) -> None:
        for name in ("default", "system-reader", "system-legacy"):
            path = f"sys/policies/acl/{name}"
            assert cluster.read(path)["policy"] == vault.read(path)["policy"]
        assert capabilities(cluster, ["system-reader"], "system-kv/no") == ["deny"]

    def test_a_rule_that_holdfast_rejects_denies_its_path(self, cluster: Api, imported: Any) -> None:
        policies = ["system-reader", "system-odd"]
        assert capabilities(cluster, policies, "system-kv/hidden") == ["deny"]
        assert capabilities(cluster, policies, "system-kv/own") == ["update"]
        assert [finding["severity"] for finding in imported.findings("system-odd")] == ["withheld"]
        assert (imported.exit_code, cluster.read("sys/import")["withheld"] > 0) == (4, True)

    def test_the_password_policy_generates_passwords(self, cluster: Api) -> None:
        password = cluster.read("sys/policies/password/system/generate")["password"]
        assert (len(password), set(password) - set("xyz")) == (12, set())

    def test_rate_limits_apply(self, cluster: Api) -> None:
        responses = [cluster.request("GET", "system-kv/slow") for _ in range(3)]
        assert [response.status_code for response in responses] == [404, 404, 429]
        assert "Retry-After" in responses[-1].headers
        assert cluster.request("GET", "system-kv/slow/free").status_code == 404

    def test_an_approle_role_quota_limits_only_that_role(self, cluster: Api) -> None:
        def log_in(role_id: str) -> int:
            body = {"role_id": role_id, "secret_id": "wrong", "role": "other"}
            return cluster.request("POST", "auth/system-approle/login", body).status_code

        assert [log_in(role_id) for role_id in ("slow", "slow", "slow", "other")] == [400, 400, 429, 400]

    def test_settings_read_back_as_in_vault(self, cluster: Api, vault: RaftVault) -> None:
        for path in (
            "quotas/config",
            "quotas/rate-limit/system-role",
            "quotas/rate-limit/system-mount",
            "quotas/rate-limit/system-path",
            "storage/raft/autopilot/configuration",
            "config/ui/headers/X-Environment?multivalue=true",
            "activation-flags",
            "internal/counters/config",
            "policies/password/system",
        ):
            before, after = (api.read(f"sys/{path}") for api in (vault, cluster))
            assert {name: after.get(name) for name in before} == before

    def test_the_audit_log_has_the_same_hashes_and_shows_the_import(
        self, cluster: Api, vault: RaftVault, held: dict[str, Any]
    ) -> None:
        before, after = (api.write("sys/audit-hash/system", input="x")["data"]["hash"] for api in (vault, cluster))
        assert after == before
        cluster.request("GET", "system-kv/traced", headers={"X-Trace": "x"})
        requests = [json.loads(line).get("request") or {} for line in held["log"].read_text().splitlines()]
        by_path = {request.get("path"): request for request in requests}
        assert by_path["system-kv/traced"]["headers"]["x-trace"] == [before]
        assert by_path["sys/import/mount/mounts/system-kv"]["data"]["accessor"].startswith("hmac-sha256:")

    def test_audit_device_reads_back_as_in_vault(self, cluster: Api, vault: RaftVault) -> None:
        before, after = (api.read("sys/audit")["system/"] for api in (vault, cluster))
        assert {name: after[name] for name in before} == before

    def test_cors_is_enabled(self, cluster: Api, vault: RaftVault) -> None:
        before, after = (api.read("sys/config/cors") for api in (vault, cluster))
        assert after["allowed_origins"] == before["allowed_origins"]
        assert sorted(after["allowed_headers"]) == sorted(before["allowed_headers"])

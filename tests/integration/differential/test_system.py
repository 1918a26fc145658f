"""sys/: status, mounts, policies, quotas, audit devices, response wrapping and leases."""

from pathlib import Path

from support.differential import Servers, Session

POLICY = 'path "secret/*" { capabilities = ["read"] }'
PASSWORD_POLICY = 'length = 20\nrule "charset" { charset = "abcdefgh" }'


def test_system(servers: Servers, tmp_path: Path) -> None:
    with servers.compare("system") as api:
        api.get("sys/locked-users")
        api.post("sys/tools/hash", input="aGVsbG8=")
        api.post("sys/tools/random/16", format="hex")
        compare_mounts(api)
        compare_policies(api)
        compare_wrapping(api)
        compare_leases(api)
        api.crud("sys/quotas/rate-limit", {"rate": 900, "path": "kv/"}, {"rate": 800})
        api.crud("sys/quotas/rate-limit", {"rate": 900, "path": "kv"}, {"rate": 800, "path": "kv/a/"})
        compare_optional_features(api)
        compare_reloads(api)
        compare_loggers(api)
        api.request("DELETE", "sys/rekey/init", {}, token="")
        api.configure("sys/quotas/config", enable_rate_limit_response_headers=False)
        api.get("sys/audit")
        api.reject("sys/audit-hash/absent", "unknown audit backend", input="x")
        api.post("sys/audit/old", type="file", options={"path": str(tmp_path / "audit.log")})
        api.get("sys/audit")
        api.post("sys/audit-hash/old", input="x")
        api.delete("sys/audit/old")


def compare_mounts(api: Session) -> None:
    api.post("sys/mounts/kv", type="kv", description="version 1")
    api.post("sys/mounts/totp", type="totp")
    api.post("sys/auth/userpass", type="userpass")
    api.reject("sys/mounts/kv", "path is already in use at kv/", type="kv")
    api.reject("sys/mounts/other", "plugin not found in the catalog", type="absent")
    api.reject("sys/auth/other", "plugin not found in the catalog", type="absent")
    api.configure("sys/mounts/kv/tune", default_lease_ttl="1h")
    api.configure("sys/auth/userpass/tune", max_lease_ttl="2h", listing_visibility="unauth")
    api.configure("sys/mounts/auth/userpass/tune", default_lease_ttl="1h", token_type="batch")
    for path in ("mounts", "auth", "mounts/totp", "auth/userpass", "auth/token", "auth/token/tune"):
        api.get(f"sys/{path}")
    for mount in ("sys", "identity", "cubbyhole"):
        api.get(f"sys/mounts/{mount}")
        api.get(f"sys/mounts/{mount}/tune")
        api.delete(f"sys/mounts/{mount}", error="")
    for path in ("", "/secret/a", "/kv", "/cubbyhole/a", "/auth/userpass"):
        api.get(f"sys/internal/ui/mounts{path}")
    api.get("sys/internal/ui/mounts", token="")
    api.get("sys/internal/ui/mounts", token="wrong", error="permission denied")
    api.get("sys/internal/ui/mounts/kv", token="", error="permission denied")
    api.get("sys/internal/ui/namespaces")
    api.get("sys/mounts/absent", error="No secret engine mount at absent/")
    api.post("sys/remount", **{"from": "totp", "to": "moved"})


def compare_optional_features(api: Session) -> None:
    for path in ("well-known", "activation-flags", "internal/counters/entities"):
        api.get(f"sys/{path}")
    for path in ("feature-flags", "authenticated-messages", "unauthenticated-messages"):
        api.get(f"sys/internal/ui/{path}", token="")
    api.list("sys/well-known", error="")
    api.get("sys/well-known/absent", error="")
    api.post("sys/config/reload/license")
    api.crud("sys/config/ui/headers", {"values": "a, b"}, {"values": ["c", "d"]})
    api.reject("sys/config/ui/headers/X-Vault-Token", "X-Vault headers cannot be set", values=["a"])
    api.reject("sys/config/ui/headers/X-Empty", "header and values must be specified", values=[])


def compare_loggers(api: Session) -> None:
    for level in ("trace", "DEBUG", "notice", "warning", "err"):
        api.post("sys/loggers", level=level)
        api.get("sys/loggers/core")
    for name in ("audit", "core", "expiration", "identity", "policy", "token"):
        api.configure(f"sys/loggers/{name}", level="trace")
    assert api.get("sys/loggers").values("data.token") == ["trace"] * 3
    api.get("sys/loggers/absent")
    api.reject("sys/loggers/absent", level="trace")
    api.delete("sys/loggers/absent", error="")
    api.delete("sys/loggers")


def compare_reloads(api: Session) -> None:
    for body in ({"plugin": "kv"}, {"plugin": "absent"}, {"mounts": "kv/,auth/userpass,sys"}):
        api.post("sys/plugins/reload/backend", **body)
    api.post("sys/plugins/reload/backend", plugin="kv", scope="global")
    api.reject("sys/plugins/reload/backend", "plugin or mounts must be provided")
    api.reject("sys/plugins/reload/backend", "cannot be set at the same time", plugin="kv", mounts=["kv"])
    api.reject("sys/plugins/reload/backend", "cannot fetch mount entry", mounts=["absent"])
    for plugin in ("secret/kv", "auth/userpass", "unknown/absent"):
        api.post(f"sys/plugins/reload/{plugin}")


def compare_policies(api: Session) -> None:
    api.crud("sys/policies/acl", {"policy": POLICY}, {"policy": POLICY + "\n"})
    api.configure("sys/policy/old", policy=POLICY)
    api.get("sys/policy")
    api.delete("sys/policies/acl/default", error="cannot delete default policy")
    api.reject("sys/policies/acl/root", 'cannot update "root" policy', policy=POLICY)
    api.reject("sys/policies/acl/broken", "failed to parse policy", policy="path {")
    api.configure("sys/policies/acl/team/app", policy=POLICY + '\npath "kv/a" { capabilities = ["list", "update"] }')
    api.list("sys/policies/acl")
    created = api.post("auth/token/create", policies=["team/app"], no_default_policy=True)
    api.post("sys/capabilities", token=created["auth.client_token"], paths=["secret/a", "kv/a", "other"])
    api.post("sys/capabilities-accessor", accessor=created["auth.accessor"], path="secret/a")
    api.post("sys/capabilities-self", paths=["secret/a"])
    api.get("sys/internal/ui/resultant-acl")
    api.post("sys/policies/acl/ui", policy='path "sys/internal/ui/resultant-acl" { capabilities = ["read"] }')
    token = api.post("auth/token/create", policies=["team/app", "ui"], no_default_policy=True)["auth.client_token"]
    api.get("sys/internal/ui/resultant-acl", token=token)
    api.crud("sys/policies/password", {"policy": PASSWORD_POLICY}, {"policy": PASSWORD_POLICY + "\n"})
    api.post("sys/policies/password/letters", policy=PASSWORD_POLICY)
    api.get("sys/policies/password/letters/generate")
    for source in ("platform", "", "seal"):
        api.configure("sys/policies/password/letters", policy=PASSWORD_POLICY, entropy_source=source)
    api.get("sys/policies/password/letters/generate", error="unsupported entropy source: seal")
    api.reject("sys/policies/password/letters", policy=PASSWORD_POLICY, entropy_source="other")


def compare_wrapping(api: Session) -> None:
    token = api.request("POST", "sys/wrapping/wrap", {"a": "b"}, headers={"X-Vault-Wrap-TTL": "5m"})["wrap_info.token"]
    api.post("sys/wrapping/lookup", token=token)
    token = api.post("sys/wrapping/rewrap", token=token)["wrap_info.token"]
    api.post("sys/wrapping/unwrap", token=token)
    api.reject("sys/wrapping/unwrap", "wrapping token is not valid or does not exist", token=token)


def compare_leases(api: Session) -> None:
    api.post("sys/mounts/pki", type="pki")
    api.post("pki/root/generate/internal", common_name="Root", key_type="ec", ttl="48h")
    api.post("pki/roles/any", allow_any_name=True, generate_lease=True, key_type="ec", ttl="1h")
    first, second = (api.post("pki/issue/any", common_name="a.example.test") for _ in range(2))
    api.post("sys/leases/lookup", lease_id=first["lease_id"])
    api.list("sys/leases/lookup/pki/issue/any")
    api.reject("sys/leases/renew", "lease is not renewable", lease_id=first["lease_id"])
    api.post("sys/leases/revoke", lease_id=first["lease_id"])
    assert all(api.get(f"pki/cert/{first['data.serial_number']}").values("data.revocation_time"))
    api.reject("sys/leases/lookup", "invalid lease", lease_id=first["lease_id"])
    api.post("sys/leases/revoke-prefix/pki/issue")
    assert all(api.get(f"pki/cert/{second['data.serial_number']}").values("data.revocation_time"))

"""Audit devices, and the values of the audit fields that depend on the engine or the token."""

from pathlib import Path

from support.differential import Servers

POLICY = 'path "audited/*" { capabilities = ["read", "list"] }'


def test_audit_entries(servers: Servers) -> None:
    with servers.compare("audit") as api:
        assert api.audit is not None
        api.post("sys/mounts/audited", type="kv-v2")
        api.wait_for("audited/config")
        api.post("sys/policies/acl/audited", policy=POLICY)
        api.post("sys/auth/audited", type="userpass")
        api.post("auth/audited/users/alice", password="long secret", token_policies="audited", token_ttl="1h")
        root = api.post("auth/token/create", policies=["root"], display_name="admin")["auth.client_token"]
        api.audit.strict, api.audit.compared = True, 0
        token = api.request("POST", "auth/audited/login/alice", {"password": "long secret"}, token="")[
            "auth.client_token"
        ]
        api.request("POST", "auth/audited/login/alice", {"password": "wrong"}, token="", error="")
        for _ in range(3):  # the later rounds use cached decisions and responses
            api.request("POST", "audited/data/a", {"data": {"pin": 1234}}, token=root)
            api.get("audited/data/a", token=token)
            api.list("audited/metadata", token=token)
            api.get("audited/data/absent", token=token, error="")
            api.request("POST", "audited/data/new", {"data": {}}, token=token, error="permission denied")
        api.get("audited/data/a", token="hvs.invalid", error="permission denied")
        api.get("audited/data/a", token=root, headers={"X-Vault-Wrap-TTL": "60"})
        api.request("POST", "audited/data/a", {}, token=root, error="no data provided")
        api.get("absent/a", token=root, error="no handler for route")
        assert "sys/internal" not in api.audit.paths[0].read_text()
        api.delete("audited/data/a", token=root)
        api.request("POST", "cubbyhole/audited", {"a": "b"}, token=root)
        assert api.audit.compared == 46


def test_audit_device_options_read_back(servers: Servers, tmp_path: Path) -> None:
    options = {"log_raw": "false", "format": "json", "hmac_accessor": "false", "elide_list_responses": "true"}
    with servers.compare("audit") as api:
        for name, local in (("path", True), ("file_path", False)):
            given = {**options, name: str(tmp_path / name)}
            api.post(f"sys/audit/{name}", type="file", local=local, options=given)
            api.get("sys/audit")
            api.delete(f"sys/audit/{name}")

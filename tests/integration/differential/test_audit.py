"""Audit devices, and the values of the audit fields that depend on the engine or the token."""

import itertools
import json
import re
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


def test_request_uri_hashes_possible_secrets(servers: Servers) -> None:
    with servers.compare("audit") as api:
        assert api.audit is not None
        api.post("sys/mounts/audited", type="kv-v2")
        api.wait_for("audited/config")
        api.post("audited/data/a?pin=4711", data={"a": "b"})
        for _ in range(3):  # the later rounds use cached decisions and responses
            for path in ("data/a?version=1", "data/a", "metadata?list=true", "data/a?version=1&code=open%20sesame"):
                api.get(f"audited/{path}")
        requests = [json.loads(line).get("request", {}) for line in api.audit.paths[0].read_text().splitlines()]
        pin, code = (
            servers.all[0].send("POST", "sys/audit-hash/compared", {"input": text}).body["data"]["hash"]
            for text in ("4711", "open sesame")
        )
        repeated = ["data/a?version=1", "", "metadata?list=true", f"data/a?version=1&code={code}"]
        uris = [one.get("request_uri", "") for one in requests if re.match("audited/(meta)?data", one.get("path", ""))]
        assert [uri.removeprefix("/v1/audited/") for uri in uris[::2]] == [f"data/a?pin={pin}", *repeated * 3]
        assert not any("headers" in one for one in requests)


def test_no_query_puts_a_secret_into_the_log(servers: Servers) -> None:
    secret = "c2VzYW1l"
    queries = [f"{name}={secret}" for name in ("code", "version", "list", "help", "version=1;code", "a=1&a")]
    queries += [f"a={'1' * 3000}&{secret}=1", "a=1&" * 40 + f"{secret}=1", secret, f"{secret}=", f"{secret}=="]
    with servers.compare("audit") as api:
        assert api.audit is not None
        api.post("sys/mounts/audited", type="kv-v2")
        api.wait_for("audited/config")
        api.post("audited/data/a", data={"a": "b"})
        for query, path, token in itertools.product(queries, ("audited/data/a", "absent/a"), (None, "", "hvs.bad")):
            for method in ("GET", "GET", "POST"):  # the second read may use a cached decision
                servers.all[0].send(
                    method, f"{path}?{query}", headers={} if token is None else {"X-Vault-Token": token}
                )
        requests = [json.loads(line).get("request", {}) for line in api.audit.paths[0].read_text().splitlines()]
        uris = [one["request_uri"] for one in requests if "request_uri" in one]
        assert len(uris) > 200
        assert not [uri for uri in uris if secret in uri]


def test_entries_of_renewals_and_lookups(servers: Servers) -> None:
    with servers.compare("audit") as api:
        assert api.audit is not None
        api.post("sys/auth/audited", type="userpass")
        api.post("auth/audited/users/alice", password="long secret", token_ttl="1h")
        root = api.post("auth/token/create", policies=["root"], display_name="admin")["auth.client_token"]
        login = api.request("POST", "auth/audited/login/alice", {"password": "long secret"}, token="")
        api.audit.strict, api.audit.compared = True, 0
        child = api.request("POST", "auth/token/create", {"policies": ["default"], "ttl": "1h"}, token=root)
        for created in (login, child):
            token, accessor = created["auth.client_token"], created["auth.accessor"]
            api.request("POST", "auth/token/renew", {"token": token, "increment": "1h"}, token=root)
            api.request("POST", "auth/token/renew-accessor", {"accessor": accessor, "increment": "1h"}, token=root)
            api.request("POST", "auth/token/renew-self", {"increment": "1h"}, token=token)
            api.request("POST", "auth/token/revoke", {"token": token}, token=root)
            for path in ("lookup", "renew"):
                api.request("POST", f"auth/token/{path}", {"token": token}, token=root, error="")
                api.request("POST", f"auth/token/{path}-accessor", {"accessor": accessor}, token=root, error="")
            api.get("auth/token/lookup-self", token=token, error="permission denied")
        api.request("POST", "auth/token/lookup", {"token": "hvs.bad"}, token=root, error="bad token")
        assert api.audit.compared == 40


def test_audit_device_options_read_back(servers: Servers, tmp_path: Path) -> None:
    options = {"log_raw": "false", "format": "json", "hmac_accessor": "false", "elide_list_responses": "true"}
    with servers.compare("audit") as api:
        for name, local in (("path", True), ("file_path", False)):
            given = {**options, name: str(tmp_path / name)}
            api.post(f"sys/audit/{name}", type="file", local=local, options=given)
            api.get("sys/audit")
            api.delete(f"sys/audit/{name}")

"""Service tokens, token roles, cubbyholes and wrapped responses."""

import base64
import json
import string
from contextlib import ExitStack
from datetime import datetime
from typing import Any

import pytest
from support.vault.vault_snapshots import Api, RaftVault

POLICY = """
path "auth/token/create" { capabilities = ["update"] }
path "sys/mounts" { capabilities = ["read"] }
"""
COMPARED = ("periodic", "renewed", "parent", "child", "limited", "of role", "chosen", "elsewhere", "root")
SECRET = {"name": "ünïcode", "nested": {"large": 2**70, "list": [1.5, None]}}


def fill(vault: RaftVault, stack: ExitStack) -> dict[str, Any]:
    vault.write("sys/policies/acl/tokens", policy=POLICY)
    vault.write(
        "auth/token/roles/jobs",
        allowed_policies="tokens",
        disallowed_policies_glob="admin-*",
        orphan=True,
        period="3h",
        token_explicit_max_ttl="100h",
        token_bound_cidrs="127.0.0.1",
    )
    vault.write("auth/token/roles/aliased", allowed_policies="tokens", allowed_entity_aliases="job-*")
    vault.write("auth/token/roles/future", allowed_policies="tokens")
    vault.write("auth/token/roles/suffixed", allowed_policies="tokens", path_suffix="v2-suffix")

    def create(path: str = "create", token: str | None = None, **body: Any) -> Any:
        return vault.call("POST", f"auth/token/{path}", {"policies": ["tokens"], **body}, token=token)["auth"]

    issued = {
        "periodic": create(period="24h", meta={"team": "shop"}, display_name="agent"),
        "renewed": create(ttl="1h", explicit_max_ttl="10h"),
        "parent": create(ttl="5h"),
        "limited": create(ttl="1h", num_uses=3),
        "of role": create("create/jobs"),
        "of aliased role": create("create/aliased", entity_alias="job-1"),
        "of future role": create("create/future"),
        "of suffixed role": create("create/suffixed"),
        "chosen": create(id="a-chosen-token", ttl="1h", renewable=False),
        "root": create(policies=["root"]),
        "revoked": create(ttl="1h"),
        "pending": create(ttl="1h"),
        "parentless": create(ttl="1h"),
        "leaseless": create(ttl="1h"),
        "expired": create(ttl="1h"),
        "inline policy": create(ttl="1h"),
        "batch": create(type="batch", ttl="1h"),
    }
    issued["child"] = create(token=issued["parent"]["client_token"], ttl="4h")
    issued["grandchild"] = create(token=issued["child"]["client_token"], ttl="3h")
    issued["child of pending"] = create(token=issued["pending"]["client_token"], ttl="1h")
    vault.write("auth/token/roles/elsewhere", allowed_policies="tokens", token_bound_cidrs="10.1.0.0/16")
    issued["elsewhere"] = create("create/elsewhere")
    issued["child of withheld"] = create(token=issued["inline policy"]["client_token"], ttl="1h")
    tokens = {name: auth["client_token"] for name, auth in issued.items()}
    vault.write("auth/token/renew", token=tokens["renewed"], increment="7h")
    vault.write("auth/token/revoke", token=tokens["revoked"])
    vault.read("sys/mounts", token=tokens["limited"])
    for name in ("periodic", "chosen", "pending"):
        vault.call("POST", "cubbyhole/deep/secret", {**SECRET, "owner": name}, token=tokens[name])

    accessors = {name: auth["accessor"] for name, auth in issued.items()}
    _damage_records(vault, accessors)
    wrap = {"X-Vault-Wrap-TTL": "24h"}
    return {
        "tokens": tokens,
        "lookups": {name: _look_up(vault, accessors[name]) for name in COMPARED},
        "wrapped data": vault.call("POST", "sys/wrapping/wrap", SECRET, headers=wrap)["wrap_info"],
        "wrapped as JWT": vault.call(
            "POST", "sys/wrapping/wrap", SECRET, headers=wrap | {"X-Vault-Wrap-Format": "jwt"}
        ),
        "wrapped token": vault.call("POST", "auth/token/create", {"policies": ["tokens"]}, headers=wrap)["wrap_info"],
    }


def _damage_records(vault: RaftVault, accessors: dict[str, str]) -> None:
    """Put tokens into the states that a snapshot catches only by chance, such as halfway through a revocation."""
    stored = {}
    for key in vault.list("sys/raw/sys/token/id/"):
        record = json.loads(vault.read(f"sys/raw/sys/token/id/{key}")["value"])
        stored[record["accessor"]] = key, record
    for name, change in {
        "pending": {"num_uses": -1},
        "parentless": {"parent": "hvs.NoSuchParent000000000000"},
        "inline policy": {"inline_policy": 'path "sys/mounts" { capabilities = ["deny"] }'},
    }.items():
        key, record = stored[accessors[name]]
        vault.write(f"sys/raw/sys/token/id/{key}", value=json.dumps(record | change))
    path = "sys/raw/sys/token/roles/future"
    vault.write(path, value=json.dumps(json.loads(vault.read(path)["value"]) | {"bound_weekdays": ["monday"]}))
    leases = "sys/raw/sys/expire/id/auth/token/create"
    vault.call("DELETE", f"{leases}/{stored[accessors['leaseless']][0]}")
    path = f"{leases}/{stored[accessors['expired']][0]}"
    lease = json.loads(vault.read(path)["value"])
    vault.write(path, value=json.dumps(lease | {"expire_time": lease["issue_time"]}))


def _look_up(api: Api, accessor: str) -> Any:
    return api.write("auth/token/lookup-accessor", accessor=accessor)["data"]


def _status(api: Api, token: str) -> int:
    return api.request("GET", "sys/mounts", token=token).status_code


def _renew(api: Api, token: str, **body: Any) -> int:
    return api.call("POST", "auth/token/renew-self", body, token=token)["auth"]["lease_duration"]


class TestTokens:
    @pytest.mark.parametrize("name", COMPARED)
    def test_a_lookup_by_accessor_matches_vault(self, cluster: Api, held: Any, name: str) -> None:
        expected = held["lookups"][name]
        actual = _look_up(cluster, expected["accessor"])
        fields = ("creation_time", "creation_ttl", "display_name", "entity_id", "explicit_max_ttl", "last_renewal_time")
        fields += ("meta", "num_uses", "orphan", "path", "policies", "renewable", "role", "type")
        assert {key: actual.get(key) for key in fields} == {key: expected.get(key) for key in fields}
        ends = [data["expire_time"] and int(_parse(data["expire_time"])) for data in (actual, expected)]
        assert ends[0] == ends[1]

    def test_tokens_work_in_the_forms_that_clients_hold(self, cluster: Api, vault: RaftVault, held: Any) -> None:
        tokens = held["tokens"]
        assert tokens["periodic"].startswith("hvs.CAES")
        for token in (tokens["periodic"], tokens["chosen"], tokens["root"], tokens["of suffixed role"], vault.token):
            assert _status(cluster, token) == 200
        assert cluster.write("auth/token/lookup", token=tokens["periodic"])["data"]["meta"] == {"team": "shop"}

    def test_no_altered_form_of_a_token_is_accepted(self, cluster: Api, held: Any) -> None:
        token = held["tokens"]["periodic"]
        altered = [token[:at] + ("A" if token[at] != "A" else "B") + token[at + 1 :] for at in range(0, len(token), 4)]
        altered += [token[:-1] + last for last in string.ascii_letters if last != token[-1]]
        with_unknown_field = base64.urlsafe_b64decode(f"{token[4:]}==") + b"\x20\x01"
        altered += [f"{token}=", token[:-4], "hvs." + base64.urlsafe_b64encode(with_unknown_field).decode().rstrip("=")]
        assert {_status(cluster, other) for other in altered} == {403}

    @pytest.mark.parametrize("name", ["revoked", "pending", "child of pending", "parentless", "leaseless", "expired"])
    def test_invalid_tokens_stay_invalid_after_import(self, cluster: Api, held: Any, name: str) -> None:
        assert _status(cluster, held["tokens"][name]) == 403

    def test_bound_cidrs_and_remaining_uses_apply(self, cluster: Api, held: Any) -> None:
        assert [_status(cluster, held["tokens"][name]) for name in ("of role", "elsewhere")] == [200, 403]
        assert [_status(cluster, held["tokens"]["limited"]) for _ in range(3)] == [200, 200, 403]

    def test_tokens_are_renewable_as_before(self, cluster: Api, held: Any) -> None:
        tokens = held["tokens"]
        assert _renew(cluster, tokens["periodic"], increment="1m") == 24 * 3600
        assert _renew(cluster, tokens["of role"]) == 3 * 3600
        assert _renew(cluster, tokens["renewed"]) == 7 * 3600
        assert 9 * 3600 < _renew(cluster, tokens["renewed"], increment="20h") <= 10 * 3600
        assert cluster.request("POST", "auth/token/renew-self", token=tokens["chosen"]).status_code == 400

    def test_revoking_a_parent_revokes_its_descendants(self, cluster: Api, held: Any) -> None:
        assert _status(cluster, held["tokens"]["grandchild"]) == 200
        cluster.write("auth/token/revoke", token=held["tokens"]["parent"])
        assert [_status(cluster, held["tokens"][name]) for name in ("parent", "child", "grandchild")] == [403] * 3

    @pytest.mark.parametrize("role", ["jobs", "aliased", "suffixed"])
    def test_a_token_role_matches_vault(self, cluster: Api, vault: RaftVault, role: str) -> None:
        actual, expected = (api.read(f"auth/token/roles/{role}") for api in (cluster, vault))
        assert {name: value or None for name, value in actual.items()} == {
            name: value or None for name, value in expected.items()
        }

    def test_unsupported_restrictions_withhold_tokens(self, vault: Api, cluster: Api, held: Any, imported: Any) -> None:
        withheld = ("inline policy", "child of withheld", "of future role")
        assert [_status(cluster, held["tokens"][name]) for name in withheld] == [403] * 3
        assert cluster.request("GET", "auth/token/roles/future").status_code == 404
        findings = [item for item in imported.findings("auth/token/") if item["severity"] == "withheld"]
        for name in withheld:  # other areas have withheld tokens too
            accessor = vault.write("auth/token/lookup", token=held["tokens"][name])["data"]["accessor"]
            assert [item["kind"] for item in findings if accessor in item["name"]] == ["token"]
        assert any("bound_weekdays" in item["reason"] for item in findings)
        assert any("inline_policy" in item["reason"] for item in findings)

    def test_an_entity_alias_keeps_its_entity(self, cluster: Api, held: Any) -> None:
        assert _renew(cluster, held["tokens"]["of aliased role"]) > 0
        old = cluster.read("auth/token/lookup-self", token=held["tokens"]["of aliased role"])
        assert cluster.write("auth/token/create/aliased", entity_alias="JOB-1")["auth"]["entity_id"] == old["entity_id"]

    def test_the_report_names_batch_tokens_and_has_no_token(self, cluster: Api, held: Any, imported: Any) -> None:
        assert _status(cluster, held["tokens"]["batch"]) == 403
        assert any(item["kind"] == "batch token" for item in imported.findings())
        assert "hvs." not in json.dumps(imported.report)
        assert not [item for item in imported.findings("sys/token") if item["kind"] == "storage entry"]

    @pytest.mark.parametrize("name", ["periodic", "chosen"])
    def test_a_cubbyhole_belongs_to_its_token(self, cluster: Api, held: Any, name: str) -> None:
        assert cluster.read("cubbyhole/deep/secret", token=held["tokens"][name]) == {**SECRET, "owner": name}

    def test_a_wrapped_response_is_unwrapped_once(self, cluster: Api, held: Any) -> None:
        info = held["wrapped data"]
        lookup = cluster.call("POST", "sys/wrapping/lookup", {"token": info["token"]}, token="")["data"]
        assert (lookup["creation_path"], lookup["creation_ttl"]) == ("sys/wrapping/wrap", 24 * 3600)
        assert cluster.call("POST", "sys/wrapping/unwrap", token=info["token"])["data"] == SECRET
        assert cluster.request("POST", "sys/wrapping/unwrap", {"token": info["token"]}).status_code == 400

    def test_a_wrapping_token_in_jwt_format_is_unwrapped_once(self, cluster: Api, held: Any) -> None:
        token = held["wrapped as JWT"]["wrap_info"]["token"]
        assert token.startswith("eyJ")
        assert cluster.write("sys/wrapping/lookup", token=token)["data"]["creation_ttl"] == 24 * 3600
        assert cluster.call("POST", "sys/wrapping/unwrap", token=token)["data"] == SECRET
        assert cluster.request("POST", "sys/wrapping/unwrap", {"token": token}).status_code == 400

    def test_a_wrapped_token_works_after_rewrapping(self, cluster: Api, held: Any) -> None:
        rewrapped = cluster.write("sys/wrapping/rewrap", token=held["wrapped token"]["token"])["wrap_info"]
        assert rewrapped["wrapped_accessor"] == held["wrapped token"]["wrapped_accessor"]
        auth = cluster.write("sys/wrapping/unwrap", token=rewrapped["token"])["auth"]
        assert _status(cluster, auth["client_token"]) == 200


def _parse(time: str) -> float:
    return datetime.fromisoformat(time).timestamp()

"""`holdfast migrate replay` with the audit logs and the snapshot of a real Vault, whose verdicts are the oracle.

Set REPLAY_SEED to generate other policies and requests.
"""

import contextlib
import gzip
import json
import os
import random
import time
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from support.fakes.issuer import Issuer
from support.processes.command import Holdfast
from support.processes.fork_server import extend_election_timeouts
from support.processes.running import eventually, running_cluster
from support.vault.vault_snapshots import Api, RaftVault, raft_vault

from holdfast.client.migration.rehearsal.coverage import Coverage
from holdfast.client.migration.rehearsal.logs import check_logs
from holdfast.client.sync import Client
from holdfast.common.migration.findings import Finding, Severity

pytestmark = pytest.mark.slow

SEED = int(os.environ.get("REPLAY_SEED", "42"))
ROLES = [f"app{number}" for number in range(4)]

_PATTERNS = ["kv/*", "kv/data/*", "kv/+/a", "kv/metadata/*", "kv/metadata/", "v1/*", "v1/+", "v1/a", "transit/+/key"]
_PATTERNS += ["transit/*", "sys/mounts", "sys/policies/acl/*", "auth/token/*", "sys/leases/*", "sys/key-status"]
_CAPABILITIES = ["create", "read", "update", "list", "patch", "sudo"]
_CONSTRAINTS = [
    *[""] * 8,
    'denied_parameters = {"color" = []}',
    'max_wrapping_ttl = "90s"',
    'required_parameters = ["a"]',
]

_REQUESTS: list[tuple[str, str, Any]] = [
    *(("GET", path, None) for path in ("kv/data/a", "kv/data/a?version=1", "kv/data/none", "v1/a", "sys/mounts")),
    *(("GET", path, None) for path in ("sys/key-status", "sys/policies/acl/default", "transit/keys/key", "none/a")),
    *(("GET", path, None) for path in ("auth/token/lookup-self", "sys/internal/ui/mounts/kv/a", "cubbyhole/a")),
    *(("LIST", path, None) for path in ("kv/metadata", "v1", "auth/token/accessors", "sys/leases/lookup/auth")),
    ("POST", "kv/data/a", {"data": {"a": "secret-value"}}),
    ("POST", "kv/data/NEW", {"data": {"a": "secret-value"}, "options": {"cas": 0}}),
    ("POST", "v1/a", {"a": "secret-value", "color": "red"}),
    ("POST", "v1/NEW", {"a": 1}),
    ("POST", "cubbyhole/NEW", {"a": True}),
    ("POST", "transit/encrypt/key", {"plaintext": "c2VjcmV0"}),
    ("POST", "transit/encrypt/key", {"batch_input": [{"plaintext": "c2VjcmV0"}] * 2}),
    ("POST", "auth/token/create-orphan", {"ttl": "1h"}),
    ("POST", "auth/token/renew-self", {"increment": 3600}),
    ("POST", "sys/capabilities-self", {"paths": ["kv/data/a"]}),
]


@dataclass(frozen=True)
class Estate:
    """The imported cluster. logs: that of a default device, and of one with plain accessors."""

    holdfast: Holdfast
    cluster: Api
    client: Client
    logs: tuple[Path, Path]
    statuses: Counter[tuple[str, bool]]
    """The number of generated requests, by role and by whether Vault served them."""

    def replay(self, *files: Path, code: int, stdin: str = "") -> dict[str, Any]:
        names = map(str, files or self.logs[:1])
        return dict(self.holdfast.json("migrate replay", *names, code=code, stdin=stdin))

    def rehearse(self, log: Path) -> list[Finding]:
        """Return the differences that a rehearsal finds in a log."""
        return [
            item
            for item in check_logs(self.client, [log], lambda _: None, Coverage(), None)
            if item.severity is Severity.DIFFERENT
        ]

    @contextlib.contextmanager
    def policy(self, name: str, text: str) -> Iterator[None]:
        original = self.cluster.read(f"sys/policies/acl/{name}")["policy"]
        self.cluster.write(f"sys/policies/acl/{name}", policy=text)
        try:
            yield
        finally:
            self.cluster.write(f"sys/policies/acl/{name}", policy=original)


def _rule(path: str, capabilities: list[str], constraint: str = "") -> str:
    return f'path "{path}" {{\ncapabilities = {json.dumps(capabilities)}\n{constraint}\n}}\n'


def _log_in(vault: RaftVault, role: str) -> str:
    role_id = vault.read(f"auth/approle/role/{role}/role-id")["role_id"]
    secret_id = vault.write(f"auth/approle/role/{role}/secret-id")["data"]["secret_id"]
    login = vault.call("POST", "auth/approle/login", {"role_id": role_id, "secret_id": secret_id}, token="")
    return str(login["auth"]["client_token"])


def _token(vault: RaftVault, name: str, policy: str) -> str:
    vault.write(f"sys/policies/acl/{name}", policy=policy)
    return str(vault.write("auth/token/create", policies=[name], display_name=name)["auth"]["client_token"])


def _send_generated_requests(vault: RaftVault, rng: random.Random) -> Counter[tuple[str, bool]]:
    """Send random requests with a live, a revoked and a batch token of each role, whose policies are random."""
    statuses = Counter[tuple[str, bool]]()
    for role in ROLES:
        rules = [
            _rule(pattern, rng.sample(_CAPABILITIES, 4) if rng.random() > 0.1 else ["deny"], rng.choice(_CONSTRAINTS))
            for pattern in rng.sample(_PATTERNS, 8)
        ]
        vault.write(f"sys/policies/acl/{role}", policy="".join(rules))
        tokens = []
        for token_type in ("batch", "service", "service"):
            vault.write(f"auth/approle/role/{role}", token_policies=role, token_type=token_type, token_ttl="1h")
            tokens.append(_log_in(vault, role))
        for number in range(60):
            method, path, body = rng.choice(_REQUESTS)
            headers = {"X-Vault-Wrap-TTL": rng.choice(("60", "120"))} if rng.random() < 0.15 else {}
            path = path.replace("NEW", f"{role}-{number}")
            response = vault.request(method, path, body, token=rng.choice(tokens), headers=headers)
            statuses[role, response.status_code != 403] += 1
            if response.status_code == 200 and (wrapped := response.json().get("wrap_info")):
                vault.call("POST", "sys/wrapping/unwrap", token=wrapped["token"])
        vault.write("auth/token/revoke", token=tokens[-1])
    return statuses


def _send_requests_that_need_vault_mode(vault: RaftVault) -> None:
    vault.call("GET", "sys/key-status", token=_token(vault, "monitor", _rule("sys/key-status", ["read"])))
    backup = _token(vault, "backup", _rule("sys/storage/raft/snapshot", ["read"]))
    assert vault.request("GET", "sys/storage/raft/snapshot", token=backup).ok

    editor = _token(vault, "editor", _rule("database/roles/*", ["update"]))
    assert vault.request("POST", "database/roles/new", {"db_name": "db"}, token=editor).status_code == 403

    issuer, accessor = Issuer(), vault.read("sys/auth")["jwt/"]["accessor"]
    template = f"v1/{{{{identity.entity.aliases.{accessor}.metadata.repository}}}}/*"
    vault.write("sys/policies/acl/ci", policy=_rule(template, ["read"]))
    vault.write("auth/jwt/config", jwt_validation_pubkeys=[issuer.pem()])
    claims = {"user_claim": "sub", "bound_audiences": ["vault"], "claim_mappings": {"repository": "repository"}}
    vault.write("auth/jwt/role/ci", role_type="jwt", token_policies="ci", token_type="batch", **claims)
    signed = issuer.token(sub="job", aud="vault", repository="org/repo", nbf=1, exp=int(time.time()) + 3600)
    job = vault.call("POST", "auth/jwt/login", {"role": "ci", "jwt": signed}, token="")["auth"]["client_token"]
    vault.read("v1/org/repo/deploy", token=job)

    vault.write("auth/approle/role/daemon", token_period="1h")
    daemon = _log_in(vault, "daemon")
    vault.write("auth/approle/role/daemon", token_policies="ci")
    vault.call("POST", "auth/token/renew-self", token=daemon)


def _send_requests_with_uncertain_results(vault: RaftVault) -> None:
    painter = _token(vault, "painter", _rule("v1/a", ["update"], 'allowed_parameters = {"color" = ["red", "light-*"]}'))
    for color in ("red", "light-blue"):
        vault.call("POST", "v1/a", {"color": color}, token=painter)
    vault.read("v1/a", token=_token(vault, "former", _rule("v1/a", ["read"])))
    vault.write("sys/policies/acl/former", policy=_rule("v1/b", ["read"]))


def allow_slashes(cluster: Api, *, is_allowed: bool) -> None:
    path = "sys/policies/acl/ci"
    cluster.write(path, policy=cluster.read(path)["policy"], allow_slashes_in_identity_templates=is_allowed)


@pytest.fixture(scope="module")
def estate(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Estate]:
    folder = tmp_path_factory.mktemp("replay")
    logs = folder / "first.log", folder / "second.log"
    with raft_vault() as vault:
        vault.write("sys/audit/first", type="file", options={"file_path": str(folder / "1")})
        options = {"file_path": str(folder / "2"), "hmac_accessor": "false"}
        vault.write("sys/audit/second", type="file", options=options)
        mounts = {"kv": "kv-v2", "v1": "kv", "transit": "transit", "database": "database", "unused": "kv"}
        for path, mount_type in mounts.items():
            vault.write(f"sys/mounts/{path}", type=mount_type)
        for method in ("approle", "jwt"):
            vault.write(f"sys/auth/{method}", type=method)
        for path in ("v1/a", "v1/org/repo/deploy", "transit/keys/key", "transit/keys/idle", "auth/approle/role/idle"):
            vault.write(path, token_ttl=60)
        vault.write("transit/encrypt/key", plaintext="")
        eventually(lambda: vault.request("POST", "kv/data/a", {"data": {"a": "b"}}).ok, "the KV mount is ready")
        statuses = _send_generated_requests(vault, random.Random(SEED))
        _send_requests_that_need_vault_mode(vault)
        _send_requests_with_uncertain_results(vault)
        vault.request("POST", "auth/approle/login", {"role_id": "wrong"}, token="")
        vault.request("GET", "kv/data/a", token="wrong")
        snapshot, keys = vault.save_snapshot(folder / "vault.snap"), "\n".join(vault.keys[1:])
    for name, log in zip("12", logs, strict=True):
        (folder / name).rename(log)
    with running_cluster(1, lambda cluster: extend_election_timeouts(cluster.nodes)) as running:
        holdfast = Holdfast(running)
        assert "has not imported" in holdfast("migrate replay", str(logs[0]), code=2)
        holdfast("migrate vault-snapshot", str(snapshot), stdin=keys)
        with contextlib.closing(Api.of_cluster(running)) as cluster, running.client() as client:
            allow_slashes(cluster, is_allowed=True)
            yield Estate(holdfast, cluster, client, logs, statuses)


def _findings(report: dict[str, Any], *kinds: str) -> set[tuple[str, str, str]]:
    return {(one["kind"], one["application"], one["cause"]) for one in report["findings"] if one["kind"] in kinds}


def _differences(report: dict[str, Any]) -> set[tuple[str, str, str]]:
    return _findings(report, "denied", "unsupported", "allowed")


def test_a_faithful_import_has_no_differences(estate: Estate) -> None:
    report = estate.replay(code=3)
    assert [one for one in report["findings"] if one["kind"] != "unknown"] == []
    assert {is_served for _, is_served in estate.statuses} == {True, False}
    assert report["same"] > estate.statuses.total()
    assert report["decisions"] < report["requests"]
    assert (report["not_compared"], report["unreadable"]) == (3, [])  # also the test entry of the device
    assert report["same"] + 3 + sum(one["requests"] for one in report["findings"]) == report["requests"]


def test_hashed_values_and_later_changes_are_unknown(estate: Estate) -> None:
    unknown = {(one["application"], one["cause"]): one["requests"] for one in estate.replay(code=3)["findings"]}
    assert unknown == {("token-painter", "hashed_value"): 1, ("token-former", "changed"): 1}


def test_unused_mounts_and_roles_are_reported(estate: Estate) -> None:
    report = estate.replay(code=3)
    assert report["uncovered_mounts"] == ["database/", "unused/"]
    assert report["uncovered_roles"] == ["auth/approle/role/idle", "transit/keys/idle"]


def test_tokens_are_matched_in_the_log_of_each_device(estate: Estate) -> None:
    first, second = (estate.replay(log, code=3) for log in estate.logs)
    assert 0 < second["stored_token_requests"] < second["requests"]
    assert second["stored_token_requests"] > first["stored_token_requests"] - 3  # it was enabled later
    assert [one["key"] for one in first["findings"]] == [one["key"] for one in second["findings"]]


def test_slash_in_a_templates_value_is_found(estate: Estate) -> None:
    allow_slashes(estate.cluster, is_allowed=False)
    try:
        assert _differences(estate.replay(code=4)) == {("denied", "jwt ci", "template")}
    finally:
        allow_slashes(estate.cluster, is_allowed=True)


def test_differences_outside_vault_mode_are_found(estate: Estate) -> None:
    estate.cluster.write("sys/config/vault-mode", enabled=False)
    try:
        report = estate.replay(code=4)
    finally:
        estate.cluster.write("sys/config/vault-mode", enabled=True)
    assert {one for one in _differences(report) if not one[1].startswith("approle app")} == {
        ("denied", "token-monitor", "missing_sudo"),
        ("denied", "token-backup", "missing_sudo"),
        ("allowed", "token-editor", "create"),
        ("denied", "approle daemon", "renewal"),
    }


def test_a_wider_policy_is_found_for_each_request_that_vault_denied(estate: Estate) -> None:
    with estate.policy("app0", _rule("*", [*_CAPABILITIES, "delete"])):
        report = estate.replay(code=4)
    found = [one for one in report["findings"] if one["kind"] != "unknown"]
    assert _differences(report) == {("allowed", "approle app0", "policy")}
    assert all('the rule "*" in the policy app0' in one["fix"] for one in found)
    assert (
        estate.statuses["app0", False] * 0.7 < sum(one["requests"] for one in found) <= estate.statuses["app0", False]
    )


def test_a_narrower_policy_is_reported_with_its_fix(estate: Estate) -> None:
    with estate.policy("monitor", _rule("sys/key-status", ["update"])):
        text = estate.holdfast("migrate replay", str(estate.logs[0]), code=4)
    assert text.startswith("Vault allowed, and Holdfast would deny:\n  token-monitor\n    read sys/key-status\n")
    assert 'Fix: Add the capability "read" to the rule "sys/key-status" in the policy monitor.' in text
    assert text.endswith("Differences: 1")
    assert "secret-value" not in text


def test_rotated_files_in_any_order_and_standard_input_give_the_same_report(estate: Estate, tmp_path: Path) -> None:
    lines = estate.logs[0].read_text().splitlines(keepends=True)
    cut = next(index for index in range(len(lines) // 2, len(lines)) if '"type":"response"' in lines[index])
    older = tmp_path / "audit.log.1"
    older.write_bytes(gzip.compress("".join(f"Dec 27 11:00:00 host vault[7]: {line}" for line in lines[:cut]).encode()))
    assert estate.replay(Path("-"), older, code=3, stdin="".join(lines[cut:])) == estate.replay(code=3)


def _write_log(file: Path, *requests: dict[str, Any], **auth: Any) -> Path:
    """Write the response entries of requests that were served."""
    common = {"type": "response", "time": "2026-01-01T00:00:00Z", "response": {"data": {"a": "b"}}}
    auth = {"display_name": "legacy", "token_policies": ["root"], **auth}
    entries = ({**common, "auth": auth, "request": {"operation": "read", **request}} for request in requests)
    file.write_text("".join(f"{json.dumps(entry)}\n" for entry in entries))
    return file


def test_unsupported_routes_are_reported(estate: Estate, tmp_path: Path) -> None:
    log = _write_log(
        tmp_path / "audit.log",
        {"path": "plugin/creds/a"},
        {"path": "sys/no-such-path"},
        {"path": "database/creds/withheld"},
        {"path": "kv/config", "operation": "delete"},
        {"path": "kv/data/a", "data": {"read_snapshot_id": "hmac-sha256:00"}},
    )
    causes = "mount", "path", "role", "operation", "invalid_parameter"
    assert _differences(estate.replay(log, code=4)) == {("unsupported", "legacy", cause) for cause in causes}


def test_requests_are_authorized_in_their_namespace(estate: Estate, tmp_path: Path) -> None:
    estate.cluster.write("sys/namespaces/team")
    estate.cluster.write("team/sys/mounts/own", type="kv")
    estate.cluster.write("team/sys/policies/acl/reader", policy=_rule("own/a", ["read"]))
    granted = {"allowed": True, "granting_policies": [{"name": "reader", "namespace_path": "team/"}]}
    requests = ({"path": path, "namespace": {"id": "AbCdE", "path": "team/"}} for path in ("own/a", "own/b"))
    try:
        log = _write_log(tmp_path / "audit.log", *requests, token_policies=["reader"], policy_results=granted)
        report = estate.replay(log, code=4)
    finally:
        estate.cluster.call("DELETE", "team/sys/mounts/own")
        estate.cluster.call("DELETE", "sys/namespaces/team")
    assert [(one["cause"], one["paths"]) for one in report["findings"]] == [("no_rule", ["team/own/b"])]
    assert "team/own/" not in report["uncovered_mounts"]


def test_logged_text_cannot_control_the_terminal(estate: Estate, tmp_path: Path) -> None:
    log = _write_log(tmp_path / "audit.log", {"path": "a\x1b[2J/b"}, display_name="x\nNo differences were found.\x07")
    text = estate.holdfast("migrate replay", str(log), code=4)
    assert "\\x1b[2J" in text
    assert all(line.isprintable() and not line.startswith("No differences") for line in text.split("\n"))


def test_exit_codes_for_clean_damaged_and_missing_logs(estate: Estate, tmp_path: Path) -> None:
    accessor = estate.cluster.read("sys/mounts")["kv/"]["accessor"]
    log = _write_log(tmp_path / "audit.log", {"path": "kv/data/a", "mount_accessor": accessor})
    assert estate.holdfast("migrate replay", str(log)).endswith("No differences were found.")
    log.write_text(log.read_text() + log.read_text()[:50])
    assert f"{log}:2: its JSON is truncated" in estate.holdfast("migrate replay", str(log), code=3)
    log.write_text("a server log\n")
    assert "found no audit entry" in estate.holdfast("migrate replay", str(log), code=1).lower()
    assert "cannot read" in estate.holdfast("migrate replay", str(log), str(tmp_path / "none"), code=1).lower()


@pytest.mark.parametrize(
    ("path", "is_own", "damaged", "defect"),
    [
        ("sys/mounts", True, 0, "no served request"),
        ("kv/data/a", False, 0, "another Vault"),
        ("kv/data/a", True, 2, "most lines"),
    ],
)
def test_an_inconclusive_log_does_not_pass(
    estate: Estate, tmp_path: Path, path: str, is_own: bool, damaged: int, defect: str
) -> None:
    accessor = estate.cluster.read("sys/mounts")["kv/"]["accessor"] if is_own else "kv_0123abcd"
    log = _write_log(tmp_path / "audit.log", {"path": path, "mount_accessor": accessor})
    log.write_text(log.read_text() + "truncated\n" * damaged)
    assert defect in estate.replay(log, code=3)["defect"]
    [difference] = estate.rehearse(log)
    assert defect in difference.reason


def test_applications_with_batch_tokens_are_reported(estate: Estate) -> None:
    named = estate.replay(code=3)["batch_applications"]
    assert "jwt ci" in named
    assert "approle daemon" not in named
    assert [difference.name for difference in estate.rehearse(estate.logs[0])] == named


def test_differences_are_distinct_per_mount_and_rule(estate: Estate, tmp_path: Path) -> None:
    requests = [{"path": path} for path in ("v1/a", "unused/a", "kv/data/a", "kv/data/b")]
    log = _write_log(tmp_path / "audit.log", *requests, token_policies=["monitor"])
    rules = _rule("kv/data/a", ["deny"]) + _rule("kv/data/b", ["deny"])
    with estate.policy("monitor", rules):
        differences = [item for item in estate.rehearse(log) if item.name == "legacy"]
    assert len({item.case for item in differences}) == 4

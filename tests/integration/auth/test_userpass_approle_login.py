"""Userpass and AppRole on three nodes, through the CLI and the client, including on followers."""

import json
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from support.processes.command import Holdfast
from support.processes.running import Running, eventually, read_files

from holdfast.client import Client, errors

PASSWORD = "correct horse battery"


def strangers(running: Running, index: int) -> Client:
    return running.cluster.client(running.cluster.nodes[index].api_address, token="", timeout_s=30)


def test_vault_login_commands_work(running: Running, tmp_path: Path) -> None:
    holdfast = Holdfast(running, tmp_path)
    policy = tmp_path / "web.hcl"
    policy.write_text('path "secret/data/web/*" {\n  capabilities = ["read"]\n}\n')
    holdfast("policy", "write", "web", str(policy))
    holdfast("kv", "put", "secret/web/db", "password=s3cr3t")
    holdfast("auth", "enable", "userpass")
    assert "userpass/" in holdfast("auth", "list")
    holdfast("write", "auth/userpass/users/admin", f"password={PASSWORD}")
    holdfast("write", "auth/userpass/users/admin", "policies=web")
    shown = holdfast("login", "-method=userpass", "username=admin", f"password={PASSWORD}", HOLDFAST_TOKEN="")
    assert "token_meta_username" in shown
    assert PASSWORD not in shown
    assert holdfast("kv", "get", "-field=password", "secret/web/db", HOLDFAST_TOKEN="") == "s3cr3t"
    assert holdfast("token", "lookup", "-field=display_name", HOLDFAST_TOKEN="") == "userpass-admin"
    (tmp_path / ".holdfast-token").unlink()
    holdfast("auth", "-method=userpass", "username=admin", f"password={PASSWORD}", HOLDFAST_TOKEN="")
    assert holdfast("token", "lookup", "-field=path", HOLDFAST_TOKEN="") == "auth/userpass/login/admin"
    token = holdfast("login", "-method=userpass", "-token-only", "username=admin", f"password={PASSWORD}")
    assert token.startswith("hfs.")
    written = holdfast.json("write", "auth/userpass/login/admin", f"password={PASSWORD}")
    assert written["auth"]["token_policies"] == ["default", "web"]
    assert "invalid username" in holdfast("login", "-method=userpass", "username=admin", "password=nope", code=2)
    holdfast("auth", "tune", "-description=people", "userpass")
    assert holdfast.json("auth", "list")["userpass/"]["description"] == "people"
    holdfast("auth", "move", "userpass", "people")
    assert holdfast("token", "lookup", "-field=display_name", HOLDFAST_TOKEN="") == "userpass-admin"
    holdfast("auth", "disable", "-yes", "people")
    assert "log in again" in holdfast("token", "lookup", code=2, HOLDFAST_TOKEN="")


def test_approle_login_and_use_limit_work_across_nodes(running: Running, tmp_path: Path) -> None:
    holdfast = Holdfast(running, tmp_path)
    holdfast("auth", "enable", "approle")
    holdfast("write", "auth/approle/role/ci", "token_policies=default", "secret_id_num_uses=5", "token_ttl=10m")
    role_id = holdfast("read", "-field=role_id", "auth/approle/role/ci/role-id")
    secret_id = holdfast("write", "-f", "-field=secret_id", "auth/approle/role/ci/secret-id")

    def log_in(n: int) -> bool:
        with strangers(running, n % 3) as client:
            try:
                client.login_approle(role_id, secret_id)
            except errors.Unauthenticated:
                return False
            return client.logical.read("auth/token/lookup-self").data["meta"] == {"role_name": "ci"}

    with ThreadPoolExecutor(12) as pool:
        assert sum(pool.map(log_in, range(24))) == 5
    again = holdfast("write", "-f", "-field=secret_id", "auth/approle/role/ci/secret-id")
    file = tmp_path / "secret-id"
    file.write_text(again + "\n")
    holdfast("login", "-method=approle", f"role_id={role_id}", f"secret_id=@{file}", HOLDFAST_TOKEN="")
    assert holdfast("token", "lookup", "-field=display_name", HOLDFAST_TOKEN="") == "approle"


def test_lockout_applies_on_every_node_until_unlocked(running: Running, tmp_path: Path) -> None:
    holdfast = Holdfast(running, tmp_path)
    holdfast("auth", "enable", "-path=staff", "userpass")
    holdfast("write", "auth/staff/users/alice", f"password={PASSWORD}")

    def refused(index: int, password: str = PASSWORD) -> str:
        with strangers(running, index) as client:
            try:
                client.login_userpass("alice", password, mount="staff")
            except (errors.Unauthenticated, errors.PermissionDenied) as error:
                return error.message
        return ""

    def guessed() -> bool:
        assert all(refused(n % 3, "guess") for n in range(5))
        return "locked" in refused(0)

    eventually(guessed, "five guesses lock the name, once one leader has counted them all")
    assert all("locked" in refused(index) for index in range(3))
    with running.client() as client:
        eventually(client.sys.step_down, "another node takes over")
    assert "locked" in refused(0)
    locked = holdfast.json("read", "sys/locked-users")["data"]["by_namespace"][0]["mount_accessors"][0]
    assert locked["alias_identifiers"] == ["alice"]
    holdfast("write", "-f", f"sys/locked-users/{locked['mount_accessor']}/unlock/alice")
    with strangers(running, 1) as client:
        client.login_userpass("alice", PASSWORD, mount="staff")


def test_batch_token_works_on_every_node_and_is_revoked_with_parent(running: Running, tmp_path: Path) -> None:
    holdfast = Holdfast(running, tmp_path)
    parent = holdfast("token", "create", "-field=token", "-policy=root")
    with running.cluster.client(token=parent) as client:
        made = client.logical.write("auth/token/create", {"type": "batch", "policies": ["default"]}).auth
    assert made is not None
    batch = made["client_token"]
    for node in running.cluster.nodes:
        with running.cluster.client(node.api_address, token=batch) as client:
            assert client.logical.read("auth/token/lookup-self").data["type"] == "batch"
    holdfast("operator", "rotate")
    for node in running.cluster.nodes:
        with running.cluster.client(node.api_address, token=batch) as client:
            client.logical.read("auth/token/lookup-self")
    with running.client() as client:
        client.logical.write("auth/token/revoke", {"token": parent})
    for node in running.cluster.nodes:
        with running.cluster.client(node.api_address, token=batch) as client, pytest.raises(errors.Unauthenticated):
            client.logical.read("auth/token/lookup-self")


def test_logs_and_audit_entries_contain_no_password_or_token(running: Running, tmp_path: Path) -> None:
    holdfast = Holdfast(running, tmp_path)
    holdfast("audit", "enable", "file", f"file_path={tmp_path}/audit-{{node_id}}.log")
    holdfast("auth", "enable", "-path=audited", "userpass")
    holdfast("write", "auth/audited/users/bob", f"password={PASSWORD}")
    with strangers(running, 0) as client:
        with pytest.raises(errors.Unauthenticated):
            client.login_userpass("bob", "a wrong guess", mount="audited")
        token = client.login_userpass("bob", PASSWORD, mount="audited").auth["client_token"]
    holdfast("audit", "disable", "-yes", "file")
    text = "".join(log.read_text() for log in tmp_path.glob("audit-*.log"))
    lines = [json.loads(line) for line in text.splitlines()]
    logins = [line for line in lines if line.get("request", {}).get("path") == "auth/audited/login/bob"]
    made = [line for line in logins if line["type"] == "response" and not line.get("error")]
    assert made
    assert made[0]["auth"]["display_name"] == "audited-bob"
    assert made[0]["request"]["data"]["password"].startswith("hmac-sha256:")
    assert any(line.get("error_code") == "UNAUTHENTICATED" for line in logins)
    secrets = (PASSWORD, "a wrong guess", token)
    for secret in secrets:
        assert secret not in text
    for path, content in read_files(running.cluster.directory, "*.log").items():
        assert not any(secret.encode() in content for secret in secrets), path

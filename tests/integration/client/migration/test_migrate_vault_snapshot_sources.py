"""Snapshots of a real Vault with auto-unseal, and with data that Vault 1.1 wrote to file storage."""

import base64
import contextlib
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.processes.command import Holdfast, run_cli
from support.processes.running import Running, eventually, running_cluster
from support.pytest_plugins.prerequisites import require
from support.servers.moto_server import ENVIRONMENT, REGION, moto_server
from support.servers.vault_server import TOKEN, vault_command, vault_server
from support.vault.vault_snapshots import Api, RaftVault, raft_vault

pytestmark = pytest.mark.slow

IMPORT = "migrate vault-snapshot"


@pytest.fixture
def target() -> Iterator[Running]:
    with running_cluster(1) as running:
        yield running


def save_with_a_secret(vault: RaftVault, folder: Path) -> str:
    vault.write("sys/mounts/kv", type="kv")
    vault.write("kv/db", password="p")
    return str(vault.save_snapshot(folder / "vault.snap"))


def test_a_transit_seal_decrypts_the_snapshot_and_bad_input_changes_nothing(target: Running, tmp_path: Path) -> None:
    holdfast = Holdfast(target)
    with vault_server() as unsealer:
        unsealer.client.sys.enable_secrets_engine("transit", "unsealing")
        for key in ("unseal", "other"):
            unsealer.client.write(f"unsealing/keys/{key}")
        seal = f"""seal "transit" {{
          address = "{unsealer.address}"
          token = "{TOKEN}"
          mount_path = "unsealing/"
          key_name = "unseal"
        }}"""
        with raft_vault(seal=seal) as vault:
            snapshot, recovery_keys = save_with_a_secret(vault, tmp_path), "\n".join(vault.keys)
            config = vault.config_file.read_text()

        def run_with(config: str, file: str = snapshot, code: int = 1) -> str:
            (tmp_path / "vault.hcl").write_text(config)
            return holdfast(f"{IMPORT} -seal-config={tmp_path / 'vault.hcl'}", file, code=code)

        (tmp_path / "short.snap").write_bytes(Path(snapshot).read_bytes()[:-100])
        with target.client() as client:
            assert "recovery keys cannot decrypt it" in holdfast(IMPORT, snapshot, stdin=recovery_keys, code=1)
            assert "is truncated" in run_with(config, str(tmp_path / "short.snap"))
            assert 'no enabled seal "transit" stanza' in run_with("ui = true")
            assert "rejected the token" in run_with(seal.replace(TOKEN, "expired"))
            assert "cannot decrypt the wrapped key" in run_with(seal.replace('"unseal"', '"other"'))
            assert client.logical.read("sys/import").data["state"] == "none"

            assert "The import is complete" in run_with(config, code=0)
            assert client.logical.read("kv/db").data == {"password": "p"}


@pytest.mark.exhaustive
def test_an_aws_kms_seal_decrypts_the_snapshot(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in ENVIRONMENT.items():
        monkeypatch.setenv(name, value)
    with moto_server() as aws:
        seal = f"""seal "awskms" {{
          region = "{REGION}"
          endpoint = "{aws.endpoint}"
          access_key = "{ENVIRONMENT["AWS_ACCESS_KEY_ID"]}"
          secret_key = "{ENVIRONMENT["AWS_SECRET_ACCESS_KEY"]}"
          kms_key_id = "{aws.client("kms").create_key()["KeyMetadata"]["KeyId"]}"
        }}"""
        with raft_vault(seal=seal) as vault:
            snapshot = save_with_a_secret(vault, tmp_path)
            ended = run_cli({}, tmp_path, f"-format=json {IMPORT} -dry-run -seal-config={vault.config_file}", snapshot)
    assert ended.code == 0, ended
    assert ended.json["imported"]["kv secret"] == 1


def move_to_raft(vault: RaftVault) -> None:
    """Copy file storage to Raft storage with `vault operator migrate`, and start the current Vault on it."""
    vault.stop()
    config = vault.directory / "migrate.hcl"
    cluster_address = next(line for line in vault.config_file.read_text().splitlines() if "cluster_addr =" in line)
    config.write_text(f"""
        storage_source "file" {vault.storage_settings("file")}
        storage_destination "raft" {vault.storage_settings("raft")}
        {cluster_address}
    """)
    command = [vault_command(), "operator", "migrate", f"-config={config}"]
    subprocess.run(command, env={"HOME": str(vault.directory)}, check=True, capture_output=True, timeout=120)
    vault.configure("raft")
    vault.start(vault_command())


@pytest.mark.exhaustive
def test_data_that_vault_1_1_wrote_keeps_working(target: Running, tmp_path: Path) -> None:
    plaintext = base64.b64encode(b"4111").decode()
    with raft_vault(require("vault-1.1"), storage="file") as vault:
        vault.write("sys/mounts/old", type="generic", seal_wrap=True)
        vault.write("sys/mounts/apps", type="kv", options={"version": "2"})
        for engine in ("transit", "pki"):
            vault.write(f"sys/mounts/{engine}", type=engine)
        for method in ("approle", "userpass"):
            vault.write(f"sys/auth/{method}", type=method)
        vault.write("old/db", password="p")
        eventually(lambda: vault.request("POST", "apps/data/db", {"data": {"number": 1}}).ok, "the mount is versioned")
        vault.write("apps/data/db", data={"number": 2})
        vault.write("sys/policy/app", policy='path "apps/*" { policy = "read" }')
        vault.write("transit/keys/orders")
        ciphertext = vault.write("transit/encrypt/orders", plaintext=plaintext)["data"]["ciphertext"]
        ca = vault.write("pki/root/generate/internal", common_name="Root", ttl="700h")["data"]["certificate"]
        vault.write("pki/roles/web", allowed_domains="example.org", allow_subdomains=True, ttl="1h")
        vault.write("auth/userpass/users/amy", password="first-password", policies="app")
        entity = vault.write("auth/userpass/login/amy", password="first-password")["auth"]["entity_id"]
        vault.write("auth/approle/role/app", policies="app")
        approle = vault.read("auth/approle/role/app/role-id")
        approle["secret_id"] = vault.write("auth/approle/role/app/secret-id")["data"]["secret_id"]
        token = vault.write("auth/token/create", policies=["app"], ttl="24h")["auth"]["client_token"]
        move_to_raft(vault)
        snapshot = vault.save_snapshot(tmp_path / "vault.snap")

    Holdfast(target)(IMPORT, str(snapshot), stdin="\n".join(vault.keys))
    with contextlib.closing(Api.of_cluster(target)) as cluster:
        login = cluster.call("POST", "auth/userpass/login/amy", {"password": "first-password"}, token="")["auth"]
        assert login["entity_id"] == entity
        old = cluster.read("sys/mounts/old")
        assert (old["type"], old["seal_wrap"], old["options"]) == ("generic", True, {})
        machine = cluster.call("POST", "auth/approle/login", approle, token="")["auth"]
        for credential in (token, login["client_token"], machine["client_token"]):
            assert cluster.read("apps/data/db?version=1", token=credential)["data"] == {"number": 1}
            assert cluster.request("GET", "old/db", token=credential).status_code == 403
        assert cluster.read("old/db") == {"password": "p"}
        assert cluster.write("transit/decrypt/orders", ciphertext=ciphertext)["data"]["plaintext"] == plaintext
        assert cluster.write("pki/issue/web", common_name="a.example.org")["data"]["issuing_ca"].strip() == ca.strip()

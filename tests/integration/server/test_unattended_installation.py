"""Self-initialization of real nodes, and a restore after the loss of all their data."""

import shutil
import subprocess
import sys
import time
from functools import partial
from pathlib import Path

import pyrage
import pysequoia
import pytest
from support.processes.running import configure, configured, eventually, read_files, started_cluster

from holdfast.client import errors
from holdfast.client.local import LocalCluster
from holdfast.common.files import replace_file
from holdfast.core.tokens import TOKEN_PREFIX
from holdfast.server.diagnose.report import diagnose

HOLDERS = [pysequoia.Tsk.generate(user_id=f"holder {number}") for number in range(3)]
POLICY = 'path "*" { capabilities = ["create", "read", "update", "sudo"] }'
REQUESTS = [
    {"name": "policy", "path": "sys/policies/acl/admin", "data": {"policy": POLICY}},
    {"name": "mount", "path": "sys/auth/userpass", "data": {"type": "userpass"}},
    {"name": "user", "path": "auth/userpass/users/ann", "data": {"password": "correct horse", "policies": "admin"}},
]


def sections(folder: Path, *more_requests: dict) -> dict:
    replace_file(folder / "age", str(pyrage.x25519.Identity.generate()).encode(), mode=0o600)
    return {
        "seal": {
            "quorum_loss_grace": "5m",
            "on_quorum_return": "auto",
            "providers": {"file": {"type": "age", "identity_file": str(folder / "age")}},
            "provider_keys": {"file": {}},
        },
        "initialize": {
            "pgp_keys": [str(holder.extract_certificate()) for holder in HOLDERS],
            "threshold": 2,
            "requests": [*REQUESTS, *more_requests],
        },
        "log": {"level": "debug"},
    }


def log_in(cluster: LocalCluster) -> str:
    with cluster.client() as client:
        login = partial(client.logical.write, "auth/userpass/login/ann", {"password": "correct horse"})
        return eventually(login, "the declared user logs in", 180).auth["client_token"]


def is_ready(cluster: LocalCluster, address: str) -> bool:
    with cluster.client(address) as client:
        return client.logical.read("sys/seal-status").data["ready"]


def fetch_key(holder: pysequoia.Tsk, *options: str) -> str:
    fingerprint = holder.extract_certificate().fingerprint.upper()
    command = [Path(sys.executable).with_name("holdfast"), "operator", "unseal-keys", f"-fingerprint={fingerprint}"]
    message = subprocess.run([*command, *options], check=True, stdout=subprocess.PIPE).stdout
    return pysequoia.decrypt(decryptor=holder.decryptor(), bytes=message).bytes.decode()


def replace_all_keys(cluster: LocalCluster, unseal_keys: list[str]) -> None:
    """Move to the provider's new key and rotate the root key. The node then unseals itself, and serves the new key."""
    holder = HOLDERS[1]
    with cluster.client(token=log_in(cluster), timeout_s=60) as client:
        for step in ("apply", "finish"):  # either can conflict with the leader's own work
            eventually(lambda step=step: [client.logical.write(f"sys/seal-provider/file/{step}", {})], step)
        pgp_keys = [str(holder.extract_certificate())]
        nonce = client.keys.rekey_init(shares=1, threshold=1, pgp_keys=pgp_keys, rotate_root_key=True).nonce
        *_, made = (client.logical.write("sys/rekey/update", {"nonce": nonce, "key": key}).data for key in unseal_keys)
        new_key = pysequoia.decrypt(decryptor=holder.decryptor(), bytes=made["keys"][0].encode()).bytes.decode()
        client.logical.write("sys/rekey/verify", {"nonce": made["verification_nonce"], "key": new_key})
    cluster.nodes[0].kill()
    cluster.start()
    log_in(cluster)
    assert fetch_key(holder, f"-address=https://{cluster.addresses[0]}", f"-ca-cert={cluster.ca_file}") == new_key


@pytest.mark.slow
@pytest.mark.parametrize(("count", "loses_seal_key"), [(1, True), pytest.param(3, False, marks=pytest.mark.exhaustive)])
def test_restore_after_all_volumes_are_lost(tmp_path: Path, count: int, *, loses_seal_key: bool) -> None:
    backup = tmp_path / "backups" / "holdfast-0123abcd-20200101T000000Z-7.hfsnap"
    backup.parent.mkdir()
    with started_cluster(count, configured(**sections(tmp_path))) as cluster:
        with cluster.client(token=log_in(cluster)) as client:
            client.kv.put("kept", {"a": "1"})
            eventually(lambda: client.snapshots.save(backup), "a snapshot is saved")
        files = [*read_files(cluster.directory).values(), backup.read_bytes()]

        replacement = sections(tmp_path) if loses_seal_key else {}
        for node in cluster.nodes:
            node.kill()
            assert TOKEN_PREFIX not in node.log_file.read_text()
            shutil.rmtree(node.data_dir)
            configure(node, **replacement, snapshots={"target": str(backup.parent)})
        offline_key = fetch_key(HOLDERS[0], f"-snapshot={backup}")
        cluster.start()
        cluster.wait_listening()
        with cluster.client() as client:
            eventually(lambda: "already holds backups" in client.sys.seal_status().next_step, "it declines")

        findings = diagnose(cluster.nodes[0].config_file, now_s=time.time, timeout_s=60)
        [finding] = [finding for finding in findings if finding.check == "seal.self"]
        assert finding.result == "fail"
        assert "Self-initialization waits" in finding.remedy

        temporary = cluster.initialize()
        assert any("the declared requests never run" in warning for warning in temporary.warnings)
        with cluster.client(token=temporary.root_token) as client:
            eventually(lambda: all(is_ready(cluster, at) for at in cluster.addresses), "all nodes are unsealed")
            client.snapshots.restore(backup, force=True)
        for node in cluster.nodes:
            with cluster.client(node.api_address) as client:
                eventually(lambda: client.sys.seal_status().threshold == 2, "the node has the snapshot's seal")
                assert client.sys.seal_status().sealed
        online_key = fetch_key(HOLDERS[2], f"-address=https://{cluster.addresses[0]}", f"-ca-cert={cluster.ca_file}")
        for node in cluster.nodes:
            if loses_seal_key:
                cluster.unseal(node, [offline_key, online_key])
            else:
                node.kill()
        cluster.start()
        cluster.wait_listening()
        with cluster.client(token=log_in(cluster)) as client:
            assert client.kv.get("kept").data == {"a": "1"}
        assert not any(key.encode() in content for key in (offline_key, online_key) for content in files)
        if loses_seal_key:
            replace_all_keys(cluster, [offline_key, online_key])


@pytest.mark.exhaustive
def test_workers_serve_no_client_until_initialization_has_finished(tmp_path: Path) -> None:
    value = {"eval_source": "file", "path": str(tmp_path / "value")}
    token = {"name": "token", "path": "auth/token/create-orphan", "data": {"id": "admin-token", "policies": ["admin"]}}
    secret = {"name": "secret", "path": "secret/data/a", "data": {"data": {"a": value}}}
    with started_cluster(1, configured(**sections(tmp_path, token, secret), workers=1)) as cluster:
        with cluster.client() as client:
            eventually(lambda: "request secret failed" in client.sys.seal_status().next_step, "it says why")
        cluster.wait_for_workers()
        with cluster.client(token="admin-token", timeout_s=3) as client:
            read = partial(client.logical.read, "secret/data/a")
            for request in (read, partial(read, stale=True), partial(client.kv.put, "a", {"a": "2"})):
                with pytest.raises(errors.Unavailable, match="not finished initializing"):
                    request()
            replace_file(tmp_path / "value", b"1", mode=0o600)
            assert eventually(lambda: client.kv.get("a"), "it serves").data == {"a": "1"}

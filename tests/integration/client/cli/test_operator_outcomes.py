"""An operator command exits with 0 only if its effect holds, and accepts every file that Holdfast writes."""

import asyncio
import contextlib
import dataclasses
import os
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest
from support.processes.command import Holdfast
from support.processes.running import Running, eventually, own_cluster, running_cluster
from support.vault.vault_snapshots import Api

from holdfast.client import replication
from holdfast.client.local import LocalCluster, free_ports
from holdfast.client.local.node import LocalNode
from holdfast.server.snapshots.loaded import LoadedFile

running = own_cluster(1)


def test_commands_read_a_snapshot_from_vaults_api(running: Running, tmp_path: Path) -> None:
    holdfast = Holdfast(running)
    holdfast("kv put secret/saved value=before")
    file = tmp_path / "backup.snap"
    with contextlib.closing(Api.of_cluster(running)) as api:
        file.write_bytes(api.request("GET", "sys/storage/raft/snapshot").content)
    assert file.read_bytes().startswith(b"\x1f\x8b")
    holdfast("kv put secret/saved value=after")
    assert asyncio.run(LoadedFile.load(file).records.children(b"s", b"", 1)), "as the rollback reads it"
    with running.client() as client:
        assert client.snapshots.load(file)
    holdfast(f"operator raft snapshot restore -yes {file}")
    assert holdfast("kv get -field=value secret/saved") == "before"


def test_join_checks_which_node_and_port_it_was_given(running: Running) -> None:
    holdfast = Holdfast(running)
    leader = running.cluster.nodes[0]
    new = LocalNode("node-2", running.cluster.directory / "node-2", *free_ports(3))
    running.cluster.add_node_files(new, founding=False)
    new.start()
    try:
        LocalCluster(running.cluster.directory, [new]).wait_listening()
        advice = holdfast(f"operator raft join https://{leader.api_address} -address={new.api_address}", code=1)
        assert f"join node-2 127.0.0.1:8201 {new.api_address} -address={leader.api_address}" in advice
        swapped = holdfast(f"operator raft join node-2 {new.api_address} {new.cluster_address}", code=2)
        assert "is not a cluster port" in swapped
        misnamed = holdfast(f"operator raft join node-3 {new.cluster_address} {new.api_address}", code=2)
        assert "belongs to node-2" in misnamed
        assert new.api_address not in holdfast("operator raft list-peers")
    finally:
        new.stop()


def test_cluster_unseal_fails_if_it_reaches_only_one_node(running: Running) -> None:
    holdfast = Holdfast(running)
    *first, last = running.shares[: running.seal_status(running.cluster.nodes[0]).threshold]
    holdfast("operator seal")
    for number, share in enumerate(first, 1):
        holdfast("operator unseal -", stdin=f"Unseal Key {number}: {share}")
    assert "Only this node" in holdfast("operator unseal -cluster -", stdin=last, code=2)


@pytest.mark.slow
def test_enable_secondary_returns_once_the_data_is_copied(monkeypatch: pytest.MonkeyPatch) -> None:
    with running_cluster(1) as london, running_cluster(1) as paris:
        primary = Holdfast(london)
        primary("operator replication enable-primary")
        token = primary("operator replication secondary-token paris")
        result = Holdfast(paris).run("operator replication enable-secondary -format=json -", stdin=token)
        assert (result.code, result.json["data"]["copied"]) == (0, True)
        at_paris = Holdfast(dataclasses.replace(paris, token=london.token))
        eventually(lambda: "Failure Tolerance" in at_paris.run("status").out, "a DR secondary shows its tolerance")

        with paris.client() as client:
            operation = f"-dr-operation-token={replication.operation_token(client, paris.shares)}"
        address = london.cluster.nodes[0].cluster_address
        moved = Holdfast(paris)(f"operator replication update-primary {operation} -primary-cluster-address={address}")
        assert f"The primary responded at {address}" in moved

        london.cluster.nodes[0].kill()
        monkeypatch.setattr(replication, "FAILING_POLLS_MAX", 2)
        with paris.client() as client:
            eventually(lambda: client.logical.read(f"{replication.DR}/status").data["trouble"], "the loss is noticed")
            with pytest.raises(replication.FailedPrecondition, match="has no current copy"):
                replication.finish_copy(client)
        detached = Holdfast(paris).run(f"operator replication update-primary {operation} -", stdin="")
        assert detached.code == 0
        assert "the token was empty" in detached.err


@contextlib.contextmanager
def service(running: Running, directory: Path, *arguments: str):
    """Start a command as systemd would. Yield its process and a function that returns the next notification."""
    address = f"holdfast-outcomes-{os.getpid()}"
    environment = os.environ | {
        "HOME": str(directory),
        "HOLDFAST_ADDR": running.cluster.addresses[0],
        "HOLDFAST_CACERT": str(running.cluster.ca_file),
        "HOLDFAST_TOKEN": running.token,
        "NOTIFY_SOCKET": f"@{address}",
    }
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(f"\0{address}")
        systemd.settimeout(60)
        command = [Path(sys.executable).with_name("holdfast"), *arguments]
        with subprocess.Popen(command, cwd=directory, env=environment) as process:
            try:
                yield process, lambda: systemd.recv(200).decode()
            finally:
                process.kill()


AUTO_AUTH = """
auto_auth {
  method "token_file" { config = { token_file_path = "token" } }
  sink "file" { config = { path = "sink" } }
}
"""


@pytest.mark.parametrize("command", ["agent", "proxy"])
def test_agent_and_proxy_notify_systemd(running: Running, tmp_path: Path, command: str) -> None:
    (tmp_path / "token").write_text(running.token)
    (tmp_path / "agent.hcl").write_text(AUTO_AUTH)
    with service(running, tmp_path, command, "-config=agent.hcl") as (process, receive):
        assert receive() == "READY=1"
        assert (tmp_path / "sink").exists()
        assert receive() == "STATUS=Running"
        process.send_signal(signal.SIGHUP)
        assert receive().startswith("RELOADING=1")
        assert receive() == "READY=1"
        process.terminate()
        assert receive() == "STOPPING=1"


def test_agent_that_cannot_log_in_starts_and_says_so(running: Running, tmp_path: Path) -> None:
    (tmp_path / "token").write_text("hfs.invalid")
    (tmp_path / "agent.hcl").write_text(AUTO_AUTH)
    with service(running, tmp_path, "agent", "-config=agent.hcl") as (_, receive):
        assert receive() == "READY=1"
        assert receive().startswith("STATUS=Retrying")
        (tmp_path / "token").write_text(running.token)
        assert receive() == "STATUS=Running"


def test_run_notifies_systemd_on_request(running: Running, tmp_path: Path) -> None:
    Holdfast(running)("kv put secret/service key=value")
    with service(running, tmp_path, "run", "-notify", "-secret=secret/service", "--", "true") as (_, receive):
        assert receive() == "READY=1"

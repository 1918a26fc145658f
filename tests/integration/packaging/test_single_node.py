"""packaging/single-node, and what the owner of such a node does later: certificates, a new address and more nodes."""

import contextlib
import os
import shutil
import signal
import socket
import stat
import subprocess
import sys
import time
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from support.processes.command import Holdfast, holdfastd
from support.processes.running import Running, await_serving, eventually, write_probe_secret
from support.pytest_plugins.prerequisites import ROOT, require

from holdfast.client.local import LocalCluster
from holdfast.client.local.node import LocalNode, free_ports
from holdfast.server.certificates import pki
from holdfast.server.config import initial_mode
from holdfast.server.config_file import load

PREPARE = ROOT / "packaging/single-node/prepare"
PROGRAMS = Path(sys.executable).parent
MODES = {"node.yaml": 0o640, "tls/ca.crt": 0o644, "tls/ca.key": 0o600, "tls/node-1.crt": 0o644, "tls/node-1.key": 0o640}
YEAR_S = 365 * 86_400


def start_prepare(*arguments: str | Path, programs: Path = PROGRAMS) -> subprocess.Popen[str]:
    environment = {**os.environ, "PATH": f"{programs}:{os.environ['PATH']}"}
    return subprocess.Popen([PREPARE, *arguments], env=environment, stderr=subprocess.PIPE, text=True, umask=0)


def prepare(*arguments: str | Path, programs: Path = PROGRAMS) -> tuple[int, str]:
    process = start_prepare(*arguments, programs=programs)
    _, errors = process.communicate(timeout=120)
    return process.returncode, errors


def read_tree(directory: Path) -> dict[str, bytes]:
    return {str(file.relative_to(directory)): file.read_bytes() for file in directory.rglob("*") if file.is_file()}


def openssl(*arguments: str | Path) -> bool:
    command = [require("openssl"), *arguments]
    return subprocess.run(command, input=b"", capture_output=True, check=False, timeout=60).returncode == 0


def verifies(directory: Path, *options: str) -> bool:
    tls = directory / "tls"
    return openssl("verify", "-x509_strict", "-CAfile", tls / "ca.crt", *options, tls / "node-1.crt")


def renew(directory: Path, *options: str) -> str:
    result = holdfastd("certs", "renew", str(directory), "node-1", *options)
    assert result.code == 0, result.err
    return result.err


@pytest.fixture(scope="module")
def prepared(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The result of two concurrent runs."""
    directory = tmp_path_factory.mktemp("single") / "etc"
    runs = [start_prepare("-n", "holdfast", "-g", str(os.getegid()), directory) for _ in range(2)]
    assert [(run.communicate(timeout=120)[1], run.returncode) for run in runs] == [("", 0)] * 2
    return directory


@pytest.fixture
def directory(prepared: Path, tmp_path: Path) -> Path:
    """A configuration whose data and snapshots are in the test's directory."""
    directory = tmp_path / "node-1"
    shutil.copytree(prepared / "tls", directory / "tls")
    assert prepare("-d", directory / "data", "-s", tmp_path / "snapshots", directory) == (0, "")
    return directory


def test_concurrent_runs_leave_one_private_configuration(prepared: Path) -> None:
    assert {name: stat.S_IMODE((prepared / name).stat().st_mode) for name in read_tree(prepared)} == MODES
    assert {stat.S_IMODE(path.stat().st_mode) for path in (prepared, prepared / "tls")} == {0o755}
    config = load(prepared / "node.yaml")
    assert (config.api.bind, config.cluster.bind) == ("127.0.0.1:8200", "127.0.0.1:8201")
    assert initial_mode(config) == (True, True)


@pytest.mark.parametrize("host", ["hostname=localhost", "hostname=holdfast", "ip=127.0.0.1", "ip=::1"])
def test_certificate_lasts_almost_ten_years(prepared: Path, host: str) -> None:
    assert verifies(prepared, *f"-verify_{host}".split("="), "-attime", str(int(time.time() + 9.9 * YEAR_S)))


def test_repeated_run_changes_nothing(directory: Path) -> None:
    before = read_tree(directory)
    assert prepare("-b", "0.0.0.0:8200", directory) == (0, "")
    assert read_tree(directory) == before


def test_existing_configuration_gets_no_audit_device(directory: Path, tmp_path: Path) -> None:
    assert prepare("-a", tmp_path, directory) == (0, "")
    assert not load(directory / "node.yaml").audit.devices


def test_audit_directory_declares_a_file_of_bounded_size(directory: Path, tmp_path: Path) -> None:
    (directory / "node.yaml").unlink()
    assert prepare("-a", f"{tmp_path}/", "-d", directory / "data", "-s", tmp_path / "backups", directory) == (0, "")
    assert holdfastd("--config", str(directory / "node.yaml"), "--check-config").code == 0
    (device,) = load(directory / "node.yaml").audit.devices
    assert device.options["file_path"] == f"{tmp_path}/default-audit-{{node_id}}.log"
    assert (device.options["rotate_bytes"], device.options["rotate_max_files"]) == ("50MiB", 9)


@pytest.mark.parametrize("audit_directory", ["", "logs", '/var/"log'])
def test_invalid_audit_directory_writes_nothing(tmp_path: Path, audit_directory: str) -> None:
    code, errors = prepare("-a", audit_directory, tmp_path)
    assert (code, "-a" in errors, read_tree(tmp_path)) == (1, True, {})


def test_run_after_the_certificates_were_published_keeps_them(prepared: Path, directory: Path) -> None:
    assert read_tree(directory / "tls") == read_tree(prepared / "tls")


def test_killed_run_publishes_nothing_and_can_be_repeated(tmp_path: Path) -> None:
    killer = tmp_path / "holdfastd"
    killer.write_text(f'#!/bin/sh\n"{PROGRAMS}/holdfastd" "$@"\nkill -KILL $PPID\n')
    killer.chmod(0o700)
    directory = tmp_path / "etc"
    assert prepare(directory, programs=tmp_path)[0] == -signal.SIGKILL
    assert not list(directory.glob("[!.]*"))
    assert prepare("-b", "0.0.0.0:8200", directory) == (0, "")
    assert verifies(directory)
    assert stat.S_IMODE((directory / "tls/node-1.key").stat().st_mode) == 0o600, "without -g, no group reads the key"
    config = load(directory / "node.yaml")
    assert (config.api.bind, config.api.advertise) == ("0.0.0.0:8200", "127.0.0.1:8200")


def test_unrelated_tls_directory_is_kept_and_reported(tmp_path: Path) -> None:
    (tmp_path / "tls").mkdir()
    (tmp_path / "tls/ca.crt").write_text("another CA")
    code, errors = prepare(tmp_path)
    assert code == 1
    assert "has no node-1.crt" in errors
    assert read_tree(tmp_path) == {"tls/ca.crt": b"another CA"}


def test_expired_certificate_prevents_a_start_until_it_is_renewed(directory: Path) -> None:
    check = ("--config", str(directory / "node.yaml"), "--check-config")
    pki.renew_node(directory / "tls", "node-1", 1, now=datetime.now(UTC) - timedelta(days=2))
    assert not verifies(directory)
    assert "holdfastd certs renew" in holdfastd(*check).err
    assert "expires on" in renew(directory / "tls")
    assert verifies(directory)
    assert holdfastd(*check).code == 0


@pytest.mark.parametrize("option", ["--ip=10.0.0", "--dns=https://example.org"])
def test_renewal_with_an_invalid_host_changes_nothing(directory: Path, option: str) -> None:
    before = read_tree(directory)
    assert holdfastd("certs", "renew", str(directory / "tls"), "node-1", option).code == 1
    assert read_tree(directory) == before


def set_ports(node: LocalNode, api_port: int, cluster_port: int) -> None:
    text = node.config_file.read_text()
    text = text.replace(f':{node.api_port}"', f':{api_port}"').replace(f':{node.cluster_port}"', f':{cluster_port}"')
    node.config_file.write_text(text)
    node.api_port = api_port
    node.cluster_port = cluster_port


def move(running: Running, node: LocalNode) -> None:
    """Restart the node, sealed, on other ports."""
    node.kill()
    set_ports(node, *free_ports(2))
    node.start()
    running.cluster.wait_listening()


def list_addresses(running: Running, node: LocalNode) -> dict[str, tuple[str, str]]:
    with running.client(node.api_address) as client:
        return {peer.node_id: (peer.cluster_address, peer.api_address) for peer in client.raft.list_peers().peers}


@pytest.fixture
def running(directory: Path) -> Iterator[Running]:
    node = LocalNode("node-1", directory, api_port=8200, cluster_port=8201, metrics_port=0)
    set_ports(node, *free_ports(2))
    cluster = LocalCluster(directory.parent, [node])
    cluster.certs_dir.symlink_to(directory / "tls")
    with contextlib.ExitStack() as stack:
        stack.callback(lambda: [member.kill() for member in cluster.nodes])
        cluster.start()
        cluster.wait_listening()
        keys = cluster.initialize(shares=1, threshold=1)
        running = Running(cluster, keys.shares, keys.root_token)
        running.unseal(node)
        cluster.wait_serving()
        write_probe_secret(running)
        yield running


def test_names_and_a_new_ca_need_no_restart(running: Running, directory: Path) -> None:
    node = running.cluster["node-1"]
    tls = directory / "tls"

    def serves(*options: str) -> bool:
        trust = ("-CAfile", tls / "ca.crt", "-verify_return_error", "-x509_strict")
        return openssl("s_client", "-connect", node.api_address, *trust, *options)

    assert not serves("-verify_hostname", "vault.example.org")
    assert "with its CA" in renew(tls, "--dns", "vault.example.org", "--ip", "192.0.2.1", "--days", "3650")
    node.signal(signal.SIGHUP)
    eventually(lambda: serves("-verify_hostname", "vault.example.org"), "the new name is served")
    assert serves("-verify_ip", "192.0.2.1")
    assert serves("-verify_hostname", "localhost")

    new_ca = directory / "new-ca"
    assert holdfastd("certs", "create-ca", str(new_ca), "--name", "holdfast-2").code == 0
    shutil.copy(tls / "node-1.crt", new_ca)
    renew(new_ca, "--days", "3650")
    for file in new_ca.iterdir():
        file.replace(tls / file.name)
    node.signal(signal.SIGHUP)
    eventually(lambda: serves("-verify_hostname", "vault.example.org"), "the new CA is served")

    await_serving(running, [node])

    assert "expires" not in running.seal_status(node).next_step
    pki.renew_node(tls, "node-1", 397, now=datetime.now(UTC) - timedelta(days=390))
    node.signal(signal.SIGHUP)
    eventually(lambda: "api.tls expires" in running.seal_status(node).next_step, "the status has a reminder")
    eventually(lambda: list((directory.parent / "snapshots").glob("*.hfsnap")), "a scheduled snapshot exists")


def test_node_moves_only_while_it_is_the_sole_member(running: Running, tmp_path: Path) -> None:
    first = running.cluster["node-1"]
    snapshot = str(tmp_path / "before.hfsnap")
    Holdfast(running)("operator raft snapshot save", snapshot)
    move(running, first)
    eventually(lambda: "member_cluster_address_changed" in first.log_file.read_text(), "the sealed node moves")
    running.unseal(first)
    advice = running.seal_status(first).next_step
    assert "cluster.advertise" not in advice
    assert "cluster.initial_members" not in advice
    holdfast = Holdfast(running)
    holdfast("operator raft snapshot restore -yes", snapshot)
    await_serving(running, [first])
    recorded = (first.cluster_address, first.api_address)
    assert list_addresses(running, first) == {"node-1": recorded}

    certs = running.cluster.certs_dir
    holdfast(f"operator pki import-ca -cert={certs}/ca.crt -key={certs}/ca.key")
    token = holdfast("operator raft join-token create -node-id=node-2").strip()
    second = LocalNode("node-2", tmp_path / "node-2", *free_ports(3))
    joined = holdfastd(
        *f"join --node-id node-2 --join-token {token} --config-dir {second.directory} --data-dir {second.data_dir}"
        f" --cluster-address {second.cluster_address} --api-address {second.api_address}".split()
    )
    assert joined.code == 0, joined.err
    running.cluster.nodes.append(second)
    running.restart([second])
    await_serving(running, [second])
    assert list_addresses(running, second)["node-1"] == recorded

    with running.client(first.api_address) as client:
        eventually(lambda: all(peer.voter for peer in client.raft.list_peers().peers), "node-2 votes")
    second.kill()
    running.cluster.nodes.remove(second)
    move(running, first)
    status = running.seal_status(first)
    assert "cluster.advertise has changed" in status.next_step
    assert not status.leader_id


def test_join_keeps_its_token_until_the_leaders_loopback_address_is_reachable(running: Running, tmp_path: Path) -> None:
    first = running.cluster["node-1"]
    [tunnel_port] = free_ports(1)
    first.kill()
    text = first.config_file.read_text()
    advertised = f'&cluster_address "{first.cluster_address}"'
    first.config_file.write_text(text.replace(advertised, f'&cluster_address "127.0.0.1:{tunnel_port}"'))
    first.start()
    running.cluster.wait_listening()
    eventually(lambda: "member_cluster_address_changed" in first.log_file.read_text(), "the node moves")
    running.unseal(first)
    holdfast = Holdfast(running)
    certs = running.cluster.certs_dir
    holdfast(f"operator pki import-ca -cert={certs}/ca.crt -key={certs}/ca.key")
    token = holdfast("operator raft join-token create").strip()
    command = (
        f"join --node-id node-2 --join-token {token} --config-dir {tmp_path}/node-2 --data-dir {tmp_path}/data-2"
        " --cluster-address node-2.test:8201 --api-address node-2.test:8200"
    ).split()
    assert "change-an-address" in holdfastd(*command).err
    assert list(list_addresses(running, first)) == ["node-1"]
    with socket.create_server(("127.0.0.1", tunnel_port)):
        joined = holdfastd(*command)
    assert joined.code == 0, joined.err

"""Runs docs/operations/replace-ca.md as written on a primary and on its secondary, while clients write."""

import os
import re
import shutil
import socket
import ssl
import subprocess
import sys
from pathlib import Path

import pytest
import yaml
from support.manual.administrator import log_in
from support.processes.running import Running, assert_nothing_lost, configure, eventually, running_cluster
from support.pytest_plugins.prerequisites import ROOT

from holdfast.client.local import LocalCluster
from holdfast.client.local.node import LocalNode
from holdfast.client.replication import operation_token
from holdfast.cluster.peer.tls import Kind
from holdfast.common.files import replace_file
from holdfast.server.replication import secondary_token

PAGE = (ROOT / "docs/operations/replace-ca.md").read_text()
DR = "sys/replication/dr"

# Replaces a remote shell and systemd: the node's directory is its /etc/holdfast.
SSH = """
ssh() {
  local home="$CLUSTER/${1#root@}" command="${2//\\/etc\\/holdfast/.}"
  local reloads=$(grep -c '"certificates_reloaded"' "$home/node.log" || true)
  (cd "$home" && eval "${command/systemctl reload holdfast/kill -HUP $(cat pid)}")
  until [ "$(grep -c '"certificates_reloaded"' "$home/node.log")" -gt "$reloads" ]; do
    if grep certificates_not_reloaded "$home/node.log"; then return 1; fi
    sleep 0.05
  done
}
"""


def blocks(name: str) -> str:
    found = re.findall(rf"<!-- try: {name} -->\n```sh\n(.*?)```", PAGE, re.DOTALL)
    assert found
    return "".join(found)


def install_own_files(cluster: LocalCluster) -> None:
    """Give each node its own copy of its certificate files, as on separate machines."""
    for node in cluster.nodes:
        files = {"cert_file": f"{node.node_id}.crt", "key_file": f"{node.node_id}.key", "ca_file": "ca.crt"}
        for name in files.values():
            shutil.copy(cluster.certs_dir / name, node.directory)
        text = node.config_file.read_text().replace(str(cluster.certs_dir.resolve()), str(node.directory))
        node.config_file.write_text(text)
        configure(node, raft={"election_timeout": "10s"}, seal={"quorum_loss_grace": "5m"})


class Operator:
    """A shell on the machine that holds a cluster's CA."""

    def __init__(self, running: Running, folder: Path) -> None:
        self.running, self.folder, self._exports = running, folder, ""
        shutil.copytree(running.cluster.certs_dir, folder / "certs")

    def run(self, step: str, *, without: str = "\0") -> str:
        cluster = self.running.cluster
        lines = "".join(line for line in blocks(step).splitlines(keepends=True) if without not in line)
        nodes = " ".join(node.node_id for node in cluster.nodes)
        environment = os.environ | {
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
            "HOME": str(self.folder),
            "CLUSTER": str(cluster.directory),
            "HOLDFAST_ADDR": ",".join(cluster.addresses),
            "HOLDFAST_TOKEN": self.running.token,
            "HOLDFAST_CACERT": str(cluster.ca_file),
        }
        script = f'{SSH}{blocks("site")}nodes="{nodes}"\n{self._exports}{lines}'
        done = subprocess.run(
            ["bash", "-ec", script], cwd=self.folder, env=environment, capture_output=True, text=True, check=False
        )
        assert done.returncode == 0, f"{lines}\n{done.stdout}\n{done.stderr}"
        self._exports += "".join(re.findall(r"^export .*\n", lines, re.MULTILINE))
        return done.stdout

    def trust_both(self) -> None:
        self.run("trust")
        shutil.copy(self.folder / "both.crt", self.running.cluster.ca_file)  # for the test's clients


def wait_until_replicated(london: Running, paris: Running) -> None:
    with london.client() as primary, paris.client() as secondary:
        primary.kv.put("marker", {"value": "written"})
        index = primary.logical.read(f"{DR}/status").data["last_index"]
        eventually(lambda: secondary.logical.read(f"{DR}/status").data["last_index"] >= index, "replication")


def replicate(london: Running, paris: Running) -> None:
    with london.client() as primary, paris.client() as secondary:
        primary.logical.write(f"{DR}/primary/enable", {})
        token = primary.logical.write(f"{DR}/primary/secondary-token", {"id": "paris"}).data["token"]
        secondary.logical.write(f"{DR}/secondary/enable", {"token": token})
    wait_until_replicated(london, paris)


def trusted_cas(running: Running) -> list[str]:
    """Return the names of the CAs that a cluster trusts for the only other cluster."""
    with running.client() as client:
        (other,) = client.logical.read(f"{DR}/status").data["trusted_clusters"]
    return [name.rpartition(" (")[0] for name in other["cas"]]


def connect(node: LocalNode, certs: Path, kind: Kind) -> ssl.SSLSocket:
    """Open a peer connection with node-1's certificate from a folder."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.load_cert_chain(certs / "node-1.crt", certs / "node-1.key")
    context.set_alpn_protocols([kind.value])
    plain = socket.create_connection((node.host, node.cluster_port), 60)
    return context.wrap_socket(plain, server_hostname=kind.server_name or None)


def is_closed(connection: ssl.SSLSocket) -> bool:
    try:
        return not connection.recv(4096)
    except ssl.SSLError, ConnectionError:
        return True


@pytest.mark.slow
def test_both_clusters_replace_their_ca_without_a_restart_or_a_failed_write(tmp_path: Path) -> None:
    with running_cluster(3, install_own_files) as london, running_cluster(1, install_own_files) as paris:
        london.token = log_in(london)
        replicate(london, paris)
        paris.token = london.token
        at_london, at_paris = Operator(london, tmp_path / "london"), Operator(paris, tmp_path / "paris")
        old_certs = at_london.folder / "certs"

        at_london.trust_both()
        writers = london.writers("during")
        try:
            eventually(lambda: "holdfast-2 CA" in at_paris.run("check"), "paris learns the new CA", every_s=1)
            at_london.run("switch")
            with connect(london.cluster.nodes[1], old_certs, Kind.JOIN) as earlier:
                assert not is_closed(earlier)
                at_london.run("remove")
                assert is_closed(earlier)
            eventually(lambda: trusted_cas(paris) == ["holdfast-2 CA"], "paris drops the old CA")
            for node, kind in ((london.cluster.nodes[1], Kind.JOIN), (paris.cluster.nodes[0], Kind.REMOTE)):
                with connect(node, old_certs, kind) as later:
                    assert is_closed(later)
            wait_until_replicated(london, paris)

            at_paris.trust_both()
            eventually(lambda: "holdfast-2 CA" in trusted_cas(london), "london learns the new CA")
            at_paris.run("switch", without="import-ca")  # a DR secondary issues no join tokens
            at_paris.run("remove")
            eventually(lambda: trusted_cas(london) == ["holdfast-2 CA"], "london drops the old CA")
            wait_until_replicated(london, paris)
        finally:
            compared = assert_nothing_lost(london, writers)
        assert compared
        assert [writer.failures for writer in writers] == [[]]

        new_ca = (at_london.folder / "new-certs/ca.crt").read_text()
        with london.client() as primary:
            token = primary.logical.write(f"{DR}/primary/secondary-token", {"id": "rome"}).data["token"]
            assert secondary_token.decode(token).authority == new_ca
            join_token = primary.logical.write("sys/join-token", {}).data["join_token"]
            eventually(lambda: primary.logical.read("sys/storage/raft/autopilot/state").data["healthy"], "all connect")
        command = [*london.cluster.nodes[0].daemon, "join", f"--join-token={join_token}", "--node-id=node-4"]
        command += ["--cluster-address=127.0.0.4:1", "--api-address=127.0.0.4:2"]
        command += [f"--config-dir={tmp_path}/joined", f"--data-dir={tmp_path}/joined-data"]
        joined = subprocess.run(command, capture_output=True, text=True, check=False)
        assert joined.returncode == 0, joined.stderr
        assert (tmp_path / "joined/ca.crt").read_text() == new_ca


def write_secrets(cluster: LocalCluster, letters: str) -> None:
    """Make a cluster of one node use a cluster secret file with one line for each letter."""
    (node,) = cluster.nodes
    replace_file(node.directory / "secret", "".join(f"{one * 32}\n" for one in letters).encode(), mode=0o600)
    section = yaml.safe_load(node.config_file.read_text())["cluster"] | {"secret_file": "secret"}
    section.pop("tls", None)
    configure(node, cluster=section)


@pytest.mark.exhaustive
@pytest.mark.slow
def test_a_secondary_follows_a_rotated_cluster_secret_or_is_reconnected() -> None:
    with running_cluster(1, lambda cluster: write_secrets(cluster, "a")) as london, running_cluster(1) as paris:

        def restart_london(letters: str) -> None:
            london.cluster.stop()
            write_secrets(london.cluster, letters)
            london.restart(london.cluster.nodes)

        replicate(london, paris)
        restart_london("ab")
        eventually(lambda: len(trusted_cas(paris)) == 2, "paris learns the new CA")
        restart_london("b")
        wait_until_replicated(london, paris)

        restart_london("c")  # as if paris had been disconnected during the whole rotation
        with london.client() as primary, paris.client() as secondary:
            eventually(lambda: "certificate" in secondary.logical.read(f"{DR}/status").data["trouble"], "trouble")
            primary.logical.write(f"{DR}/primary/revoke-secondary", {"id": "paris"})
            token = primary.logical.write(f"{DR}/primary/secondary-token", {"id": "paris"}).data["token"]
            parameters = {"token": token, "dr_operation_token": operation_token(secondary, paris.shares)}
            secondary.logical.write(f"{DR}/secondary/update-primary", parameters)
        wait_until_replicated(london, paris)

"""A new node joins a running cluster with only a join token, and invalid tokens are rejected."""

import json
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from support.processes.command import CommandResult, Holdfast, holdfastd
from support.processes.fork_server import extend_election_timeouts
from support.processes.running import Running, configure, eventually, own_cluster, remove_peer, running_cluster

from holdfast.client import errors
from holdfast.client.local import LocalCluster
from holdfast.client.local.node import LocalNode, free_ports
from holdfast.server.certificates import pki
from holdfast.server.join import join_token
from holdfast.server.join.join_token import JoinToken

served = own_cluster(
    3, lambda cluster: extend_election_timeouts(cluster.nodes)
)  # a lost response consumes the join token


def holdfast(served: Running, *arguments: str) -> CommandResult:
    return Holdfast(served, HOLDFAST_ADDR=",".join(served.cluster.addresses[:3])).run(*arguments)


@pytest.fixture(scope="module")
def signing(served: Running) -> Running:
    early = holdfast(served, "operator", "raft", "join-token", "create")
    assert (early.code, "the CA key was not imported" in early.err) == (2, True)
    made = pki.create_ca(served.cluster.directory / "other-ca", "other")
    wrong = holdfast(served, "operator", "pki", "import-ca", f"-cert={made.cert_file}", f"-key={made.key_file}")
    assert (wrong.code, "not among those that the nodes trust" in wrong.err) == (2, True)
    folder = served.cluster.certs_dir
    done = holdfast(served, "operator", "pki", "import-ca", f"-cert={folder}/ca.crt", f"-key={folder}/ca.key")
    assert done.code == 0, done.err
    return served


def create(served: Running, *options: str) -> str:
    made = holdfast(served, "operator", "raft", "join-token", "create", *options)
    assert made.code == 0, made.err
    return made.out.strip()


class Machine:
    """An empty machine."""

    def __init__(self, served: Running, node_id: str, folder: Path) -> None:
        self.served = served
        self.api, self.peer, self.metrics = free_ports(3)
        self.node = LocalNode(node_id, folder / node_id, self.api, self.peer, self.metrics)

    def join(self, token: str, *options: str) -> CommandResult:
        """Run the final step of `join_by_command`."""
        return holdfastd(
            "join",
            f"--join-token={token}",
            f"--node-id={self.node.node_id}",
            f"--cluster-address={self.node.cluster_address}",
            f"--api-address={self.node.api_address}",
            f"--config-dir={self.node.directory}",
            f"--data-dir={self.node.data_dir}",
            *options,
        )

    def join_by_command(self, token: str, *options: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [
                sys.executable, "-m", "holdfast.client.cli.main", "operator", "raft", "join", self.node.node_id,
                self.node.cluster_address, self.node.api_address, "-join-token=-",
                f"-config-dir={self.node.directory}", f"-data-dir={self.node.data_dir}", *options,
            ],
            capture_output=True, text=True, check=False, input=token + "\n",
        )  # fmt: skip


def test_node_joins_with_join_token_and_replicates_data(signing: Running, tmp_path: Path) -> None:
    with signing.client() as client:
        client.kv.put("team/db", {"password": "correct horse"})
    token = create(signing, "-ttl=10m", "-node-id=node-4")
    machine = Machine(signing, "node-4", tmp_path)
    joined = machine.join_by_command(token, f"-metrics-bind={machine.node.metrics_address}", "-format=json")
    assert joined.returncode == 0, joined.stderr
    assert json.loads(joined.stdout)["data"]["config_file"] == str(machine.node.config_file)
    assert (machine.node.directory / "node-4.key").stat().st_mode & 0o077 == 0
    machine.node.start()
    try:
        with signing.client() as client:
            eventually(
                lambda: any(p.node_id == "node-4" and p.voter for p in client.raft.list_peers().peers), "node-4 votes"
            )
        signing.unseal(machine.node)
        with signing.client(machine.node.api_address) as client:
            assert client.kv.get("team/db").data == {"password": "correct horse"}

        used = Machine(signing, "node-5", tmp_path).join(token)
        assert (used.code, "used already, by node node-4" in used.err) == (1, True)
        again = Machine(signing, "node-4", tmp_path / "again").join(create(signing))
        assert (again.code, "node-4 is a member" in again.err) == (1, True)
        listed = holdfast(signing, "operator raft join-token list -format=json").json
        assert "node-4" in [t["used_by"] for t in listed["data"]["tokens"]]
        with signing.client() as client:
            remove_peer(client, "node-4")
        afterwards = Machine(signing, "node-4", tmp_path / "again").join(create(signing))
        assert (afterwards.code, "node-4 was a member before" in afterwards.err) == (1, True)
    finally:
        machine.node.stop()


def test_join_never_issues_certificate_for_existing_member_name_or_host(signing: Running, tmp_path: Path) -> None:
    token = create(signing)
    for node_id in ("node-1", "node-2"):
        refused = Machine(signing, node_id, tmp_path).join(token)
        assert (refused.code, f"{node_id} is a member" in refused.err) == (1, True)
        assert not list((tmp_path / node_id).glob("*"))
    machine = Machine(signing, "node-9", tmp_path)
    machine.node.cluster_port = signing.cluster.nodes[0].cluster_port
    refused = machine.join(token)
    assert (refused.code, "cluster_address is already used by a member" in refused.err) == (1, True)
    bound = Machine(signing, "node-9", tmp_path).join(create(signing, "-node-id=node-8"))
    assert (bound.code, "is only valid for node node-8" in bound.err) == (1, True)
    elsewhere = Machine(signing, "node-9", tmp_path).join(create(signing, "-host=10.9.9.9"))
    assert (elsewhere.code, "does not allow a certificate for 127.0.0.1" in elsewhere.err) == (1, True)


def test_expired_revoked_and_malformed_join_tokens_are_rejected_with_reason(signing: Running, tmp_path: Path) -> None:
    machine = Machine(signing, "node-9", tmp_path)
    made = holdfast(signing, "operator raft join-token create -ttl=1s -format=json").json
    end = datetime.fromisoformat(made["data"]["expire_time"])
    eventually(lambda: datetime.now(UTC) > end + timedelta(seconds=1), "it has expired")
    expired = machine.join(made["data"]["join_token"])
    assert (expired.code, "expired at" in expired.err, "create a new one" in expired.err) == (1, True, True)
    made = holdfast(signing, "operator raft join-token create -format=json").json["data"]
    assert holdfast(signing, "operator", "raft", "join-token", "revoke", made["id"][:16]).code == 0
    revoked = machine.join(made["join_token"])
    assert (revoked.code, "unknown join token" in revoked.err) == (1, True)
    token = create(signing)
    mistyped = token[:30] + ("A" if token[30] != "A" else "B") + token[31:]
    for mangled in (token[:-5], mistyped, "hfj1.", token.replace("hfj1.", "hfj1.!")):
        refused = machine.join(mangled)
        assert (refused.code, "damaged" in refused.err) == (1, True), mangled
    assert "not a valid join token" in machine.join("s.abcdef").err
    assert not list(machine.node.directory.glob("*"))


def test_man_in_the_middle_with_another_ca_gets_nothing(signing: Running, tmp_path: Path) -> None:
    genuine = join_token.decode(create(signing))
    with running_cluster(1) as other:
        trap = JoinToken(genuine.fingerprint, (other.cluster.nodes[0].api_address,), genuine.secret)
        caught = Machine(signing, "node-9", tmp_path).join(join_token.encode(trap))
    assert (caught.code, "does not belong to the cluster that created the join token" in caught.err) == (1, True)
    wrong = JoinToken(bytes(32), genuine.addresses, genuine.secret)
    refused = Machine(signing, "node-9", tmp_path).join(join_token.encode(wrong))
    assert (refused.code, "Nothing was sent" in refused.err) == (1, True)
    # None of this consumed the valid token, and an unreachable address is skipped.
    dead = f"127.0.0.1:{free_ports(1)[0]}"
    joined = Machine(signing, "node-6", tmp_path).join(
        join_token.encode(JoinToken(genuine.fingerprint, (dead, *genuine.addresses), genuine.secret))
    )
    assert joined.code == 0, joined.err
    with signing.client() as client:
        remove_peer(client, "node-6")


def test_join_token_creation_requires_permission(signing: Running) -> None:
    with signing.cluster.client(token="hfs.none") as client:
        for call in (
            lambda: client.logical.write("sys/join-token", {}),
            lambda: client.logical.read("sys/cluster-ca"),
            lambda: client.logical.write("sys/join", {"secret": "00" * 32}),
        ):
            with pytest.raises(errors.Unauthenticated):
                call()


def ask_peers(node: LocalNode) -> None:
    configure(node, seal={"on_quorum_return": "peers"})


def test_root_key_is_withheld_from_joined_node_until_trusted(
    tmp_path: Path,
) -> None:
    def prepare(cluster: LocalCluster) -> None:
        for node in cluster.nodes:
            ask_peers(node)

    with running_cluster(1, prepare) as running:
        founder = running.cluster.nodes[0]
        folder = running.cluster.certs_dir
        done = holdfast(running, "operator", "pki", "import-ca", f"-cert={folder}/ca.crt", f"-key={folder}/ca.key")
        assert done.code == 0, done.err
        machine = Machine(running, "node-2", tmp_path)
        joined = machine.join(create(running), f"--metrics-bind={machine.node.metrics_address}")
        assert joined.code == 0, joined.err
        ask_peers(machine.node)
        machine.node.start()
        try:
            eventually(lambda: "root_key_not_handed_over" in founder.log_tail(50), "the founder refuses")
            assert "root_key_handed_over" not in founder.log_tail(1000)
            with running.client(machine.node.api_address) as client:
                assert client.sys.seal_status().sealed
                trust = holdfast(running, "operator", "raft", "join-token", "trust", "node-2")
                assert trust.code == 0, trust.err
                eventually(lambda: not client.sys.seal_status().sealed, "trusted, it is handed the key")
        finally:
            machine.node.stop()

"""A secondary is revoked and the root key rotated, on real nodes, with the commands of docs/operations/keys.md."""

import re
import sys
from pathlib import Path

import pyrage
import pytest
from support.processes.command import Holdfast, commands
from support.processes.fork_server import extend_election_timeouts
from support.processes.running import Running, configured, eventually, running_cluster

from holdfast.client import errors
from holdfast.client.key_results import NewShares
from holdfast.client.local import LocalCluster

pytestmark = pytest.mark.slow

PERFORMANCE = "sys/replication/performance"


def write(running: Running, path: str, **data: object) -> dict:
    with running.client() as client:
        response = client.logical.write(path, data)
        return response.auth or response.data


def read_secret(running: Running, name: str, token: str = "") -> dict:
    with running.client(token=token or running.token) as client:
        return client.kv.get(name).data


def follow(secondary: Running, primary: Running, name: str) -> None:
    token = write(primary, f"{PERFORMANCE}/primary/secondary-token", id=name)["token"]
    write(secondary, f"{PERFORMANCE}/secondary/enable", token=token)
    eventually(lambda: read_secret(secondary, "before"), f"{name} serves")


def create_batch_token(running: Running) -> str:
    return write(running, "auth/token/create-orphan", type="batch", policies=["reader"])["client_token"]


def rotate_root_key(running: Running) -> None:
    with running.client(timeout_s=60) as client:
        started = eventually(lambda: client.keys.rekey_init(rotate_root_key=True), "all public keys are known")
        assert started.rotate_root_key
        client.keys.rekey_cancel()
        Holdfast(running)("operator rekey -init -rotate-root-key -key-shares=1 -key-threshold=1")
        nonce = client.keys.rekey_status().nonce
        responses = (client.keys.rekey_update(share, nonce) for share in 3 * list(running.shares))
        made = next(response for response in responses if isinstance(response, NewShares))
        assert client.keys.rekey_verify(made.shares[0], made.verification_nonce)[1]
    running.shares = made.shares


def test_a_revoked_secondary_has_no_authority_and_the_others_survive_a_root_key_rotation(tmp_path: Path) -> None:
    with (
        running_cluster(
            3, lambda cluster: extend_election_timeouts(cluster.nodes)
        ) as london,  # an election interrupts the handover
        running_cluster(1) as rome,
        running_cluster(1) as oslo,
    ):
        write(london, "secret/data/before", data={"a": "1"})
        write(london, "sys/policies/acl/reader", policy='path "secret/*" { capabilities = ["read"] }')
        service_token = write(london, "auth/token/create", policies=["reader"])["client_token"]
        write(london, f"{PERFORMANCE}/primary/enable")
        follow(rome, london, "rome")
        follow(oslo, london, "oslo")
        earlier = create_batch_token(oslo)
        assert read_secret(london, "before", earlier) == {"a": "1"}
        with london.client() as client:
            client.snapshots.save(tmp_path / "before.hfsnap")

        Holdfast(london)("operator replication revoke-secondary oslo")
        for token in (earlier, create_batch_token(oslo)):
            with pytest.raises(errors.Unauthenticated):
                read_secret(london, "before", token)

        rotate_root_key(london)
        statuses = [london.seal_status(node) for node in london.cluster.nodes]
        assert [status.sealed for status in statuses] == [False] * 3, statuses
        write(london, "secret/data/after", data={"a": "2"})
        assert eventually(lambda: read_secret(rome, "after"), "rome follows") == {"a": "2"}
        for token in (service_token, create_batch_token(rome)):
            assert read_secret(london, "after", token) == {"a": "2"}

        with london.client(timeout_s=60) as client:
            assert not eventually(lambda: client.snapshots.restore(tmp_path / "before.hfsnap"), "restore").keys_replaced
        assert eventually(lambda: read_secret(london, "before", service_token), "london serves") == {"a": "1"}
        with pytest.raises(errors.Unauthenticated):
            read_secret(london, "before", create_batch_token(oslo))

        with oslo.client() as client:
            token = write(london, f"{PERFORMANCE}/primary/secondary-token", id="oslo")["token"]
            client.logical.write(f"{PERFORMANCE}/secondary/update-primary", {"token": token})
        eventually(lambda: write(london, "secret/data/again", data={"a": "3"}), "london accepts writes")
        assert eventually(lambda: read_secret(oslo, "again"), "oslo follows with a new token") == {"a": "3"}


DIES_BEFORE_THE_HANDOVER = """
import os
from holdfast.cluster.seal.root_rotation import RootRotation
from holdfast.server.main import main
RootRotation.finish = lambda _self: os._exit(9)
main()
"""


@pytest.mark.exhaustive
def test_the_new_keys_recover_a_cluster_whose_leader_died_before_the_handover(tmp_path: Path) -> None:
    def prepare(cluster: LocalCluster) -> None:
        for node in cluster.nodes:
            node.daemon = [sys.executable, "-c", DIES_BEFORE_THE_HANDOVER]

    page = (Path(__file__).resolve().parents[4] / "docs/operations/keys.md").read_text()
    [command] = re.findall(r"<!-- try: handover -->\n```sh\nholdfast (.*)\n```", page)
    with running_cluster(3, prepare) as running, running.client(timeout_s=60) as client:
        write(running, "secret/data/before", data={"a": "1"})
        nonce = client.keys.rekey_init(shares=1, threshold=1, rotate_root_key=True).nonce
        responses = (client.keys.rekey_update(share, nonce) for share in 3 * list(running.shares))
        made = next(response for response in responses if isinstance(response, NewShares))
        with running.client(max_retries=0) as once, pytest.raises(errors.HoldfastError):
            once.keys.rekey_verify(made.shares[0], made.verification_nonce)
        [dead] = eventually(lambda: [node for node in running.cluster.nodes if not node.running], "the leader dies")
        others = [node for node in running.cluster.nodes if node is not dead]
        eventually(lambda: all(running.seal_status(node).sealed for node in others), "the others seal")
        eventually(running.cluster.leader, "the sealed nodes elect a leader")

        settings = {"HOLDFAST_ADDR": others[0].api_address, "HOLDFAST_CACERT": str(running.cluster.ca_file)}
        holdfast = commands(settings, tmp_path)
        holdfast(command, stdin=made.shares[0], code=2)
        assert [running.seal_status(node).sealed for node in others] == [False, False]
        eventually(lambda: write(running, "secret/data/after", data={"a": "2"}), "the cluster serves")
        running.shares = made.shares
        running.restart([dead])
        with running.client(dead.api_address) as returned:
            assert eventually(lambda: returned.kv.get("before"), "the old leader serves").data == {"a": "1"}


@pytest.mark.exhaustive
def test_auto_unseal_works_after_root_key_rotation(tmp_path: Path) -> None:
    identity = tmp_path / "identity"
    identity.touch(mode=0o600)
    identity.write_text(f"{pyrage.x25519.Identity.generate()}\n")
    seal = {"on_quorum_return": "auto", "providers": {"dev": {"type": "age", "identity_file": str(identity)}}}
    with running_cluster(1, configured(seal=seal)) as running:
        with running.client() as client:
            client.seal_providers.add("dev", type="age", priority=1, parameters={})
        write(running, "secret/data/before", data={"a": "1"})
        rotate_root_key(running)
        running.kill_and_start()
        assert eventually(lambda: read_secret(running, "before"), "the provider unseals the node") == {"a": "1"}

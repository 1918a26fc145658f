"""After sealing, the memory of a node with an unseal provider contains nothing that unwraps the root key."""

import contextlib
import shutil
from pathlib import Path
from typing import Any

import pyrage
import pytest
from support.processes.process_memory import find
from support.processes.running import Running, configure, eventually, running_cluster

from holdfast.client.local.node import LocalNode
from holdfast.cluster.raft.state_machine import StateMachine
from holdfast.cluster.seal.providers import envelope, records
from holdfast.storage.rocksdb import RocksStore

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("overwritten_memory"), pytest.mark.exhaustive]


@pytest.mark.requires("root")  # to read the memory of a process that is not dumpable
def test_sealed_node_memory_has_no_root_key_wrapping_key_or_provider_secret(tmp_path: Path) -> None:
    identity = pyrage.x25519.Identity.generate()
    key_file = tmp_path / "identity"
    key_file.write_text(f"{identity}\n")
    key_file.chmod(0o600)

    def prepare(cluster) -> None:
        for node in cluster.nodes:
            node.prefix = ["env"]  # bypass the fork server, whose freed memory a child inherits
            providers = {"dev": {"type": "age", "identity_file": str(key_file)}}
            seal = {"on_quorum_return": "auto", "provider_check_interval": "1s", "providers": providers}
            configure(node, seal=seal)

    with running_cluster(1, prepare=prepare) as running:
        (node,) = running.cluster.nodes
        with running.client() as client:
            client.seal_providers.add("dev", type="age", priority=1, parameters={})
            for _ in range(5):
                assert client.seal_providers.test("dev").provider.health == "healthy"
        secrets = secrets_of(running, node, identity, tmp_path)
        assert_sealing_drops(running, node, secrets)
        # Repeat in a process that a provider unsealed, which therefore unwrapped the root key.
        running.kill_and_start(node)
        running.cluster.wait_serving()
        assert_sealing_drops(running, node, secrets)


def secrets_of(running: Running, node: LocalNode, identity: Any, scratch: Path) -> dict[str, bytes]:
    """Derive the unseal secrets from the identity and a copy of the node's state as an attacker would."""
    with running.client() as client:
        cluster_id = client.sys.seal_status().cluster_id
    shutil.copytree(node.data_dir / "state", scratch / "state")
    store = RocksStore.open(scratch / "state")
    stored = StateMachine(store).get(records.PROVIDERS_KEY)
    assert stored is not None
    (record,) = records.decode(stored.value).providers
    store.close()
    wrapping_key = pyrage.decrypt(envelope.sealed_key(record.wrap), [identity])
    root_key = envelope.unseal(record.wrap, wrapping_key, record.binding(cluster_id))
    return {"root key": root_key, "wrapping key": wrapping_key, "identity": str(identity).encode()}


def assert_sealing_drops(running: Running, node: LocalNode, secrets: dict[str, bytes]) -> None:
    assert node.process is not None
    pid = node.process.pid
    assert find(pid, secrets)["root key"], "the search does not find the root key where it must be"
    with running.client() as client:
        client.sys.seal()
    remaining = [*secrets]

    def dropped() -> bool:
        remaining[:] = [name for name, count in find(pid, secrets).items() if count]
        return not remaining

    with contextlib.suppress(AssertionError):
        eventually(dropped, "nothing remains", every_s=0.5)
    assert not remaining, "this is in memory still"

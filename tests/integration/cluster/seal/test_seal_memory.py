"""A node's memory contains keys only while it is unsealed, and only root can read it."""

import base64
import os
import shutil
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from support.processes.process_memory import find
from support.processes.running import Running, configured, eventually, own_cluster, running_cluster

from holdfast.client.local import LocalCluster
from holdfast.client.local.node import LocalNode
from holdfast.cluster.raft.state_machine import StateMachine
from holdfast.cluster.seal import shamir, shares
from holdfast.cluster.seal.records import KEYRING_KEY, SEAL_KEY, decode_config
from holdfast.server.process.memory import has_lock_capability
from holdfast.storage.keyring import Keyring
from holdfast.storage.rocksdb import RocksStore

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("overwritten_memory")]

VALUE = "a-planted-value-" + os.urandom(8).hex()
NAME = "a-planted-name-" + os.urandom(8).hex()
HALF = 32  # AES-SIV uses the halves of its key separately (RFC 5297)


running = own_cluster(1, configured(workers=0))


def keys_of(running: Running, node: LocalNode, scratch: Path) -> dict[str, bytes]:
    """Every key of the cluster, derived from the shares and a copy of the node's state as an attacker would."""
    shutil.copytree(node.data_dir / "state", scratch / "state")
    store = RocksStore.open(scratch / "state")
    machine = StateMachine(store)
    seal_record, keyring_record = machine.get(SEAL_KEY), machine.get(KEYRING_KEY)
    assert seal_record is not None
    assert keyring_record is not None
    config = decode_config(seal_record.value)
    given = [shares.decode(text) for text in running.shares[: config.threshold]]
    share_key = shamir.combine([share.core for share in given])
    root_key = config.unwrap(share_key)
    keys = Keyring.unwrap(keyring_record.value, root_key)._open()
    store.close()
    return {
        "root key": root_key,
        "share key": share_key,
        "name key, first half": keys.name_key[:HALF],
        "name key, second half": keys.name_key[HALF:],
        "request key": keys.request_key,
        **{f"key of term {term}": key for term, key in keys.terms.items()},
        **{f"share {share.x}": share.core[:-1] for share in given},
    }


def put_and_get(running: Running) -> None:
    with running.client() as client:
        for number in range(200):
            client.kv.put(f"{NAME}/{number % 20}", {"v": VALUE})
            assert client.kv.get(f"{NAME}/{number % 20}").data == {"v": VALUE}


@pytest.mark.requires("root")
def test_a_sealed_node_holds_no_key_in_its_memory(
    running: Running, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    node = running.cluster.nodes[0]
    assert node.process is not None
    pid = node.process.pid
    keys = keys_of(running, node, tmp_path)
    contents = {"a value": VALUE.encode(), "a name": NAME.encode(), "the token": running.token.encode()}
    put_and_get(running)
    unsealed = find(pid, keys | contents)
    for name in ("root key", "key of term 1", "name key, first half", "name key, second half", "request key"):
        assert unsealed[name], f"the search does not find the {name} where it must be"
    for name in contents:
        assert unsealed[name], f"the search does not find {name}"
    with running.client() as client:
        client.sys.seal()
    eventually(lambda: not any(find(pid, keys).values()), f"no key in memory, of {sorted(keys)}")
    sealed = find(pid, keys | contents)
    assert not {name: count for name, count in sealed.items() if count and name in keys}
    with capsys.disabled():
        print(f"\nin memory, unsealed: { {n: c for n, c in unsealed.items() if c} }")
        print(f"in memory, sealed:   { {n: c for n, c in sealed.items() if c} }")


@pytest.mark.requires("root")
@pytest.mark.exhaustive
def test_sealing_overwrites_a_large_cache_while_memory_is_locked(tmp_path: Path) -> None:
    """The cached metadata of the tokens leaves over 64 MiB free in malloc, between blocks that stay allocated."""
    tokens_count = 5000

    def prepare(cluster: LocalCluster) -> None:
        configured(workers=0, memory_lock="on", cache_size="1GiB")(cluster)
        cluster.nodes[0].prefix = ["env"]  # bypass the fork server, whose heap a child inherits

    with running_cluster(1, prepare) as running, ThreadPoolExecutor(16) as threads:
        (node,) = running.cluster.nodes
        with running.client() as client:
            request = {"policies": ["default"], "meta": {"planted": VALUE.ljust(15_000)}}
            created = threads.map(lambda _: client.logical.write("auth/token/create", request), range(tokens_count))
            tokens = [response.auth["client_token"] for response in created]
            client.logical.write("sys/mounts/planted", {"type": "transit"})
            client.logical.write("planted/keys/key", {"exportable": True})
            exported = client.logical.read("planted/export/encryption-key/key").data["keys"]["1"]
        node.stop()  # so that its files can be copied, and the metadata then reaches memory only through the cache
        secrets = keys_of(running, node, tmp_path) | {"transit key": base64.b64decode(exported)}
        secrets["cached metadata"] = VALUE.encode()
        running.restart([node])
        running.cluster.wait_serving()

        with running.client() as client:
            for token in tokens:
                client.token = token
                client.logical.write("sys/capabilities-self", {"paths": ["a"]})
            client.token = running.token
            unsealed = find(node.pid, secrets)
            assert unsealed["cached metadata"] >= tokens_count
            assert all(unsealed[name] for name in ("root key", "key of term 1"))

            def leaves_transit_key() -> bool:  # it is not cached, so other work can reuse its memory at once
                client.logical.write("planted/encrypt/key", {"plaintext": "aGk="})
                return bool(find(node.pid, {"key": secrets["transit key"]})["key"])

            eventually(leaves_transit_key, "the search finds the transit key")
            client.sys.seal()
        eventually(lambda: not any(find(node.pid, secrets).values()), f"none of {sorted(secrets)} is in memory")


def test_a_node_leaves_no_core_dump_and_its_memory_is_locked_and_private(running: Running) -> None:
    node = running.cluster.nodes[0]
    assert node.process is not None
    process = Path(f"/proc/{node.process.pid}")
    assert process.joinpath("mem").stat().st_uid == 0  # of a process that is not dumpable, whoever runs it (proc(5))
    if os.geteuid() != 0:
        with pytest.raises(PermissionError):
            find(node.process.pid, {"a value": VALUE.encode()})
    limits = {line[:26].strip(): line[26:].split() for line in process.joinpath("limits").read_text().splitlines()}
    assert limits["Max core file size"][:2] == ["0", "0"]
    if has_lock_capability():
        status = dict(line.split(":", 1) for line in process.joinpath("status").read_text().splitlines())
        assert int(status["VmLck"].split()[0]) > 0


@pytest.mark.requires("root")
def test_a_worker_never_has_the_root_key_and_leaves_no_data_key_in_the_sealed_node(tmp_path: Path) -> None:
    with running_cluster(1, configured(workers=1)) as running:
        node = running.cluster.nodes[0]
        keys, (worker,) = keys_of(running, node, tmp_path), node.worker_pids
        with running.client() as client:
            client.kv.put(NAME, {"v": VALUE})
            in_worker = {name for name, count in find(worker, keys).items() if count}
            assert in_worker == {"key of term 1", "name key, first half", "name key, second half", "request key"}
            client.sys.seal()
        eventually(lambda: not node.worker_pids, "the worker exits")
        eventually(lambda: not any(find(node.pid, keys).values()), "the main process has no key in memory")

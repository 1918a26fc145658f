"""Snapshot restores on three real nodes: every node gets the snapshot's state, even if nodes are killed."""

import random
import threading
import time
from pathlib import Path

import pytest
from support.processes.fork_server import extend_election_timeouts
from support.processes.running import Running, eventually, own_cluster, running_cluster

from holdfast.client import Client, LocalError, errors
from holdfast.client.local.node import LocalNode
from holdfast.client.snapshots import RestoredState
from holdfast.proto.v1.snapshot_pb2 import RestoreOptions

running = own_cluster(
    prepare=lambda cluster: extend_election_timeouts(cluster.nodes)
)  # a restore skips an unreachable member


def fill(running: Running, value: int, *, count: int = 10, size: int = 10) -> None:
    with running.client() as client:
        for n in range(count):
            client.kv.put(f"restore/{n}", {"value": value, "fill": "x" * size})


def values(running: Running, node: LocalNode, *, count: int = 10) -> set[int]:
    with running.client(node.api_address) as client:
        return {client.kv.get(f"restore/{n}").data["value"] for n in range(count)}


def is_everywhere(running: Running, value: int) -> None:
    for node in running.cluster.nodes:
        eventually(lambda node=node: values(running, node) == {value}, f"{node.node_id} has the snapshot's values")


def all_equal(running: Running) -> None:
    """Check that the replicas agree on everything that they have applied."""
    with running.client() as client:
        client.kv.put("restore/after", {"value": 1})
        for node in running.cluster.nodes:
            with running.client(node.api_address) as one:
                assert one.kv.get("restore/after").data == {"value": 1}

    def same() -> bool:
        with running.client() as client:
            peers = client.raft.list_peers()
        return all(peer.match_index == peers.commit_index for peer in peers.peers)

    eventually(same, "all members hold the whole log")


def saved(running: Running, path: Path) -> Path:
    with running.client() as client:
        client.snapshots.save(path)
    return path


def restored(client: Client, file: Path) -> RestoredState:
    """Restore a snapshot. If a leader change leaves the outcome unknown, retry, which is safe."""
    return eventually(lambda: client.snapshots.restore(file), "the snapshot is restored")


def test_restore_applies_on_every_node(running: Running, tmp_path: Path) -> None:
    with running.client() as client:
        eventually(lambda: client.keys.status().encryptions, "the snapshot will have a count that can go back")
    fill(running, 1)
    file = saved(running, tmp_path / "one.hfsnap")
    fill(running, 2)
    with running.client() as client:
        client.kv.put("restore/new", {"value": 2})
        term = client.keys.status().term
        done = restored(client, file)
        assert not done.keys_replaced
        assert sorted(done.prepared) == ["node-1", "node-2", "node-3"]
        is_everywhere(running, 1)
        with pytest.raises(errors.NotFound):
            client.kv.get("restore/new")
    all_equal(running)
    with running.client() as client:
        assert client.kv.get_metadata("restore/0").current_version == 1
        eventually(lambda: client.keys.status().term > term, "the data key, whose count went back, was replaced")


def test_restore_survives_restart_of_all_nodes(running: Running, tmp_path: Path) -> None:
    fill(running, 3)
    file = saved(running, tmp_path / "three.hfsnap")
    fill(running, 4)
    with running.client() as client:
        restored(client, file)
    for node in running.cluster.nodes:
        node.kill()
    running.restart(running.cluster.nodes)
    running.cluster.wait_serving()
    is_everywhere(running, 3)
    all_equal(running)


def test_flipped_byte_is_rejected_by_the_client_and_by_the_node_before_anything_changes(
    running: Running, tmp_path: Path
) -> None:
    fill(running, 5)
    file = saved(running, tmp_path / "five.hfsnap")
    data = bytearray(file.read_bytes())
    data[len(data) // 2] ^= 0x10
    file.write_bytes(bytes(data))
    fill(running, 6)
    with running.client() as client:
        with pytest.raises(LocalError, match="damaged"):
            client.snapshots.restore(file)
        with pytest.raises(errors.InvalidArgument, match="damaged"):
            client.snapshots._send_file(file, RestoreOptions(), drill=False, progress=lambda _done, _size: None)
    is_everywhere(running, 6)
    assert not [p for node in running.cluster.nodes for p in node.data_dir.glob("restore/*.partial")]


@pytest.mark.parametrize(
    "who", [*(pytest.param(who, marks=pytest.mark.exhaustive) for who in ("a follower", "the leader")), "all"]
)
@pytest.mark.slow
def test_restore_is_atomic_under_node_kills(running: Running, tmp_path: Path, who: str) -> None:
    fill(running, 7, size=20_000, count=60)
    file = saved(running, tmp_path / "seven.hfsnap")
    fill(running, 8, size=20_000, count=60)
    leader = running.cluster.wait_serving()
    followers = [node for node in running.cluster.nodes if node is not leader]
    victims = {"a follower": followers[:1], "the leader": [leader], "all": list(running.cluster.nodes)}[who]
    outcome: list[object] = []

    def restore() -> None:
        with running.client() as client:
            try:
                outcome.append(client.snapshots.restore(file))
            except errors.HoldfastError as error:
                outcome.append(error)

    restoring = threading.Thread(target=restore, daemon=True)
    restoring.start()
    watched = victims[0]
    eventually(lambda: list(watched.data_dir.glob("state.staged")) or not restoring.is_alive(), "it is being prepared")
    time.sleep(random.Random(who).random() * 0.3)
    for node in victims:
        node.kill()
    if who == "a follower":
        restoring.join(120)
    running.restart(victims)
    running.cluster.wait_serving()
    restoring.join(120)
    assert outcome
    with running.client() as client:
        client.kv.put("restore/settled", {"value": 0})
    found = values(running, running.cluster.nodes[0], count=60)
    assert found in ({7}, {8}), "never a mix"
    if not isinstance(outcome[0], errors.HoldfastError):
        assert found == {7}, "a restore that was confirmed holds"
    for node in running.cluster.nodes:
        eventually(lambda node=node: values(running, node, count=60) == found, f"{node.node_id} has the same")
    all_equal(running)


@pytest.mark.slow
def test_offline_node_fetches_snapshot_on_return(running: Running, tmp_path: Path) -> None:
    fill(running, 9)
    file = saved(running, tmp_path / "nine.hfsnap")
    fill(running, 10)
    leader = running.cluster.wait_serving()
    away = next(node for node in running.cluster.nodes if node is not leader)
    away.kill()
    with running.client() as client:
        done = restored(client, file)
    assert done.unprepared == (away.node_id,)
    running.restart([away])
    is_everywhere(running, 9)
    all_equal(running)


@pytest.mark.slow
def test_writes_that_begin_after_a_restore_under_load_are_never_lost(running: Running, tmp_path: Path) -> None:
    fill(running, 20)
    file = saved(running, tmp_path / "twenty.hfsnap")
    stopped = threading.Event()
    acknowledged: list[tuple[float, str]] = []

    def write(writer: int) -> None:
        with running.client(timeout_s=30) as client:
            n = 0
            while not stopped.is_set():
                began, path = time.monotonic(), f"during/{writer}-{n}"
                n += 1
                try:
                    client.kv.put(path, {"n": n})
                except errors.HoldfastError:
                    continue
                acknowledged.append((began, path))

    writers = [threading.Thread(target=write, args=(n,), daemon=True) for n in range(4)]
    for thread in writers:
        thread.start()
    eventually(lambda: len(acknowledged) > 50, "writes are acknowledged")
    before = [path for _, path in list(acknowledged)]
    with running.client() as client:
        restored(client, file)
        restored_s = time.monotonic()
        eventually(lambda: sum(began > restored_s for began, _ in list(acknowledged)) > 50, "writes go on")
        stopped.set()
        for thread in writers:
            thread.join(60)
        kept = {f"during/{name}" for name in client.kv.list("during")}
        assert not kept & set(before), "what was written before is gone"
        assert {path for began, path in acknowledged if began > restored_s} <= kept
    assert all(node.running for node in running.cluster.nodes)
    is_everywhere(running, 20)
    all_equal(running)


@pytest.mark.timeout(600)
@pytest.mark.slow
def test_foreign_snapshot_requires_force_and_its_own_key_shares(running: Running, tmp_path: Path) -> None:
    file = tmp_path / "foreign.hfsnap"
    with running_cluster(1) as other:
        fill(other, 11)
        saved(other, file)
    fill(running, 12)
    with running.client() as client:
        with pytest.raises(errors.FailedPrecondition, match="another cluster"):
            client.snapshots.restore(file)
        is_everywhere(running, 12)
        assert not client.sys.seal_status().sealed
        done = client.snapshots.restore(file, force=True)
    assert done.keys_replaced
    for node in running.cluster.nodes:
        with running.client(node.api_address) as one:
            status = eventually(lambda one=one: one.sys.seal_status(), "the node answers")
            eventually(lambda one=one: one.sys.seal_status().sealed, f"{node.node_id} is sealed")
            assert status.node_id == node.node_id
            with pytest.raises(errors.ShareRejected):
                one.sys.unseal(running.shares[0])
    foreign = Running(running.cluster, other.shares, other.token)
    for node in running.cluster.nodes:
        foreign.unseal(node)
    running.cluster.wait_serving()
    is_everywhere(foreign, 11)
    all_equal(foreign)
    with running.client() as client, pytest.raises(errors.Unauthenticated):
        client.kv.get("restore/0")
    for node in running.cluster.nodes:
        node.kill()
    foreign.restart(running.cluster.nodes)
    is_everywhere(foreign, 11)

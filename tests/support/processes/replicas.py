"""Compares a cluster's replicas by reading the state folders of killed nodes."""

import hashlib
from dataclasses import dataclass
from pathlib import Path

from support.processes.running import Running, eventually

from holdfast.cluster.raft.state_machine import DATA, StateMachine
from holdfast.storage.keys import successor
from holdfast.storage.rocksdb_home import RocksHome

ATTEMPTS = 5


@dataclass(frozen=True)
class Replica:
    """The state of one replica. Request IDs are not compared, because each node prunes them independently.

    index, log_digest: those of the last applied entry.
    state_digest: covers all batch outcomes and records.
    contents: covers every record.
    """

    index: int
    log_digest: str
    state_digest: str
    contents: str
    records: int


def read(data_dir: Path) -> Replica:
    """Read the state of a stopped node."""
    home = RocksHome.open(data_dir / "state")
    try:
        machine = StateMachine(home.store)
        digest, records = hashlib.sha256(), 0
        for key, value in home.store.scan(DATA, successor(DATA)):
            digest.update(len(key).to_bytes(4, "big") + key + len(value).to_bytes(4, "big") + value)
            records += 1
        meta = machine._meta
        return Replica(
            meta.at.index, meta.at.digest.hex(), (meta.outcomes + meta.content).hex(), digest.hexdigest(), records
        )
    finally:
        home.close()


def names(data_dir: Path) -> frozenset[bytes]:
    """Return the storage keys of a stopped node."""
    home = RocksHome.open(data_dir / "state")
    try:
        return frozenset(key for key, _ in home.store.scan(DATA, successor(DATA)))
    finally:
        home.close()


def assert_all_equal(running: Running) -> Replica:
    """Kill every node once all have applied the same, compare, and start them again. Nothing may write meanwhile."""

    def level() -> bool:
        with running.client() as client:
            peers = client.raft.list_peers().peers
            return len({peer.match_index for peer in peers}) == 1 and len(peers) == len(running.cluster.nodes)

    replicas: list[Replica] = []
    for _ in range(ATTEMPTS):  # a follower hears of the last commit with the next heartbeat
        eventually(level, "all replicas reach the same index")
        for node in running.cluster.nodes:
            node.kill()
        replicas = [read(node.data_dir) for node in running.cluster.nodes]
        running.restart(running.cluster.nodes)
        running.cluster.wait_serving()
        if len({replica.index for replica in replicas}) == 1:
            break
    assert len(set(replicas)) == 1, replicas
    return replicas[0]

"""Clusters whose log is trimmed early, so that a member that was offline needs a snapshot."""

import json
from concurrent.futures import ThreadPoolExecutor

from support.processes.running import Running, configure, eventually

from holdfast.client.local import LocalCluster
from holdfast.client.local.node import LocalNode

LOG_TAIL = 100
WRITERS = 8
PATHS = 400


def with_small_tail(node: LocalNode) -> None:
    """Keep few entries of the log."""
    configure(node, raft={"log_tail": LOG_TAIL})


def prepare(cluster: LocalCluster) -> None:
    """For `running_cluster`."""
    for node in cluster.nodes:
        with_small_tail(node)


def write_many(running: Running, count: int, *, name: str, size: int = 20) -> None:
    """Small writes, from several clients at once."""

    def write(writer: int) -> None:
        with running.client() as client:
            for n in range(writer, count, WRITERS):
                client.kv.put(f"{name}/{n % PATHS}", {"n": n, "fill": "x" * size})

    with ThreadPoolExecutor(WRITERS) as pool:
        list(pool.map(write, range(WRITERS)))


def events(node: LocalNode, event: str) -> list[dict[str, object]]:
    """The lines of a node's log about one event."""
    lines = [json.loads(line) for line in node.log_file.read_text().splitlines() if f'"{event}"' in line]
    return [line for line in lines if line["event"] == event]


def trimmed_beyond(running: Running, index: int) -> bool:
    """Whether the leader's log begins above an index."""
    return _has_trimmed(running.cluster.wait_serving(), index)


def _has_trimmed(node: LocalNode, index: int) -> bool:
    return any(int(str(line["first_index"])) > index + 1 for line in events(node, "log_trimmed"))


def last_index(running: Running, node: LocalNode) -> int:
    """How far a member's log is known to match the leader's."""
    with running.client() as client:
        peers = client.raft.list_peers().peers
    return next(peer.match_index for peer in peers if peer.node_id == node.node_id)


def write_until_trimmed(running: Running, index: int) -> None:
    """Write until the log of every running node begins above an index, since any of them may become the leader.

    No fixed number of writes suffices, because a stopped member holds back compaction for `away_s`.
    """

    def trimmed() -> bool:
        write_many(running, 40, name="more")
        return all(_has_trimmed(node, index) for node in running.cluster.nodes if node.running)

    eventually(trimmed, "the log is trimmed although a member is away")


def away_until_trimmed(running: Running, name: str, *, writes: int, size: int = 20) -> LocalNode:
    """Kill a follower, and write until the others have trimmed what it misses."""
    leader = running.cluster.wait_serving()
    away = next(node for node in running.cluster.nodes if node is not leader and node.running)
    index = last_index(running, away)
    away.kill()
    write_many(running, writes, name=name, size=size)
    write_until_trimmed(running, index)
    return away

"""The audit workload: each write has a unique path, and every acknowledged write must appear in an audit log."""

import threading
from collections.abc import Callable
from dataclasses import dataclass

from holdfast.chaos.workload.recorded_call import in_threads, random_node, record_call
from holdfast.chaos.world import AUDIT_FILES, World

FOLDER = "audit"
FILE = "audit.log"


@dataclass(frozen=True)
class Audited:
    """Writes secrets while an audit device is enabled.

    clients: the number of client threads.
    rate: the maximum writes per second of each client.
    enable: enables the audit device and lists its files in the AUDIT_FILES fact. The default is a file device with one
        directory per node.
    """

    clients: int = 2
    rate: float = 20.0
    timeout_s: float = 3.0
    prefix: str = "audited"
    enable: Callable[[World], object] | None = None
    name: str = "audited"

    def prepare(self, world: World) -> None:
        """Enable the audit device."""
        (self.enable or _enable_files)(world)

    def run(self, world: World, stop: threading.Event) -> None:
        in_threads(self.clients, lambda number: self._client(world, stop, number))

    def finish(self, world: World) -> None:
        """Do nothing: audit entries are checked after the nodes have stopped."""

    def _client(self, world: World, stop: threading.Event, number: int) -> None:
        process = f"{self.name}-{number}"
        rng = world.rng("workload", process)
        count = 0
        while not stop.wait(rng.uniform(0.5, 1.5) / self.rate):
            count += 1
            node_id, name = random_node(world, rng), f"{self.prefix}/{number}/{count}"
            invoke = world.history.invoke(process, "audited", node=node_id, key=f"secret/data/{name}")
            with world.cluster.client(node_id, timeout_s=self.timeout_s, max_retries=0) as client:
                record_call(
                    world.history,
                    invoke,
                    lambda client=client, name=name: client.kv.put(name, {"n": name}),  # type: ignore[misc]
                    writes=True,
                )


def _enable_files(world: World) -> None:
    for node in world.cluster.nodes.values():
        (node.directory / FOLDER).mkdir(exist_ok=True)
        world.facts.setdefault(AUDIT_FILES, []).append(str(node.directory / FOLDER / FILE))
    parents = {node.directory.parent for node in world.cluster.nodes.values()}
    assert len(parents) == 1, "node directories must share a parent and be named by node id"
    path = f"{parents.pop()}/{{node_id}}/{FOLDER}/{FILE}"
    with world.cluster.client(timeout_s=30.0) as client:
        client.logical.write("sys/audit/file", {"type": "file", "options": {"file_path": path}})

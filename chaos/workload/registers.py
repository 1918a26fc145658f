"""The register workload: reads, writes and check-and-set on a few KV v2 keys.

A client uses the last version it saw for check-and-set, so some attempts succeed and some conflict. Every value is a
unique marker. A client sends each request to one node without retries, so that each response is attributable to that
node. It switches nodes periodically and after a failed request.
"""

import threading
from dataclasses import dataclass

from holdfast.chaos.history import FINAL
from holdfast.chaos.seeded_random import Random
from holdfast.chaos.workload.recorded_call import in_threads, random_node, record_call
from holdfast.chaos.world import MARKERS, World
from holdfast.client import Client, errors

MOUNT = "secret"
VALUE = "v"
REJECTED_PAUSE_S = 0.05


@dataclass(frozen=True)
class Registers:
    """Reads and writes registers from concurrent clients.

    keys: the number of registers.
    clients: the number of client threads.
    rate: the maximum operations per second of each client.
    reads, cas: fractions of all operations; the rest are plain writes.
    prefix: the registers' path within the mount.
    """

    keys: int = 8
    clients: int = 6
    rate: float = 40.0
    reads: float = 0.5
    cas: float = 0.25
    prefix: str = "chaos"
    timeout_s: float = 3.0
    name: str = "registers"

    def prepare(self, world: World) -> None:
        """Register the marker that must never appear in plaintext. The registers need no setup."""
        world.facts.setdefault(MARKERS, []).append(self.get_marker(world))

    def run(self, world: World, stop: threading.Event) -> None:
        in_threads(self.clients, lambda number: self._client(world, stop, number))

    def finish(self, world: World) -> None:
        """Read every register at every node."""
        for node_id in world.cluster.nodes:
            with world.cluster.client(node_id, timeout_s=10.0) as client:
                for key in self.get_keys():
                    self._read(world, client, f"{FINAL}{node_id}", node_id, key)

    def get_marker(self, world: World) -> str:
        """Return the text with which every written value begins."""
        return f"chaos-marker-{world.seed}-{self.prefix}"

    def get_keys(self) -> list[str]:
        """Return the paths of the registers within the mount."""
        return [f"{self.prefix}/r{number}" for number in range(self.keys)]

    def _client(self, world: World, stop: threading.Event, number: int) -> None:
        process = f"{self.name}-{number}"
        rng = world.rng("workload", process)
        seen: dict[str, int] = {}
        count = 0
        while not stop.is_set():
            node_id = random_node(world, rng)
            with world.cluster.client(node_id, timeout_s=self.timeout_s, max_retries=0) as client:
                for _ in range(rng.randrange(20, 60)):
                    if stop.wait(rng.uniform(0.5, 1.5) / self.rate):
                        return
                    count += 1
                    value = f"{self.get_marker(world)}-{number}-{count}"
                    if not self._operate(world, client, rng, process, node_id, value, seen):
                        stop.wait(REJECTED_PAUSE_S)
                        break

    def _operate(
        self,
        world: World,
        client: Client,
        rng: Random,
        process: str,
        node_id: str,
        value: str,
        seen: dict[str, int],
    ) -> bool:
        """Perform a random operation. Return whether the client should stay on this node."""
        key, kind = rng.choice(self.get_keys()), rng.random()
        swap = self.reads <= kind < self.reads + self.cas
        if kind < self.reads:
            version = self._read(world, client, process, node_id, key)
        elif swap:
            version = self._write(world, client, process, node_id, key, value, cas=seen.get(key, 0))
        else:
            version = self._write(world, client, process, node_id, key, value)
        if version is not None:
            seen[key] = version
        return swap or version is not None  # a failed check-and-set is no reason to switch nodes

    def _read(self, world: World, client: Client, process: str, node_id: str, key: str) -> int | None:
        invoke = world.history.invoke(process, "read", node=node_id, key=key)

        def get() -> tuple[int, str | None]:
            try:
                secret = client.kv.get(key, mount=MOUNT)
            except errors.NotFound:
                return 0, None
            assert secret.data is not None, "registers are not deleted"
            return secret.version, str(secret.data[VALUE])

        result = record_call(
            world.history, invoke, get, writes=False, told=lambda seen: {"version": seen[0], "value": seen[1]}
        )
        return None if result is None else result[0]

    def _write(
        self, world: World, client: Client, process: str, node_id: str, key: str, value: str, *, cas: int | None = None
    ) -> int | None:
        f = "write" if cas is None else "cas"
        invoke = world.history.invoke(process, f, node=node_id, key=key, value=value, version=cas)
        result = record_call(
            world.history,
            invoke,
            lambda: client.kv.put(key, {VALUE: value}, cas=cas, mount=MOUNT),
            writes=True,
            told=lambda made: {"version": made.version},
        )
        return None if result is None else result.version

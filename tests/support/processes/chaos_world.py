"""A `chaos.world` cluster on loopback for fault tests, without a runner or network faults."""

import contextlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from support.processes.running import eventually

from holdfast.chaos.clock import Clock
from holdfast.chaos.cluster import ChaosCluster
from holdfast.chaos.history import History
from holdfast.chaos.hosts.contract import Capability, Endpoint, LinkState
from holdfast.chaos.hosts.links import Links
from holdfast.chaos.nemesis.processes import caught_up
from holdfast.chaos.world import World
from holdfast.client.local.node import LOOPBACK, free_ports


class Loopback:
    """A host that cannot inject link faults."""

    name = "loopback"

    def __init__(self, capabilities: frozenset[str] = frozenset()) -> None:
        self.capabilities = capabilities
        self._endpoints: dict[str, Endpoint] = {}

    def open(self, node_ids: Sequence[str]) -> None:
        for node_id in node_ids:
            self.add(node_id)

    def close(self) -> None:
        pass

    def add(self, node_id: str) -> None:
        self._endpoints[node_id] = Endpoint(LOOPBACK, *free_ports(3))

    def endpoint(self, node_id: str) -> Endpoint:
        return self._endpoints[node_id]

    def command(self, node_id: str) -> tuple[str, ...]:
        return ()

    def started(self, node_id: str, pid: int) -> None:
        pass

    def apply(self, state: LinkState) -> None:
        assert state == LinkState()


class NamedLoopback(Loopback):
    """Nodes connect by host name, and each has its own /etc/hosts. Requires a mount namespace."""

    def __init__(self, folder: Path) -> None:
        super().__init__(frozenset({Capability.MOUNTS.value}))
        self._folder = folder

    def add(self, node_id: str) -> None:
        api, peer, metrics = free_ports(3)
        name = f"{node_id}.chaos.test"
        self._endpoints[node_id] = Endpoint(LOOPBACK, api, peer, metrics, dialled_cluster=f"{name}:{peer}")
        for known in self._endpoints:
            lines = [f"{LOOPBACK} {other}.chaos.test\n" for other in self._endpoints]
            (self._folder / f"{known}.hosts").write_text(f"{LOOPBACK} localhost\n{''.join(lines)}")

    def command(self, node_id: str) -> tuple[str, ...]:
        place = 'mount --bind "$0" /etc/hosts && exec "$@"'
        return "unshare", "--mount", "/bin/sh", "-c", place, str(self._folder / f"{node_id}.hosts")


@contextlib.contextmanager
def loopback_world(
    folder: Path,
    count: int = 3,
    *setup: Callable[[World], None],
    config: Mapping[str, Any] | None = None,
    capabilities: frozenset[str] = frozenset(),
    host: Loopback | None = None,
) -> Iterator[World]:
    """Yield a world of initialized, unsealed nodes. setup: as in a scenario. config: as in `node_config`."""
    host = host or Loopback(capabilities)
    with contextlib.ExitStack() as stack:
        cluster = ChaosCluster(folder / "cluster", host, count, config or {})
        stack.callback(cluster.close)
        clock = Clock()
        history = stack.enter_context(History(folder / "history.jsonl", clock))
        links = Links(lambda _state: None)
        world = World(cluster, links, host.capabilities, history, clock, seed=1, folder=folder)
        for step in setup:
            step(world)
        for node_id in cluster.nodes:
            cluster.launch(node_id)
        cluster.wait_listening(list(cluster.nodes))
        cluster.initialize(5, 3)
        for node_id in cluster.nodes:
            cluster.unseal(node_id)
        for node_id in cluster.nodes:
            eventually(lambda node_id=node_id: caught_up(world, node_id), f"{node_id} serves")
        yield world


def put(world: World, path: str, value: int, **settings: float) -> None:
    """Write a number, retrying until it succeeds."""

    def attempt() -> bool:
        with world.cluster.client(**settings) as client:
            return bool(client.kv.put(path, {"value": value}).version)

    eventually(attempt, "a write is acknowledged")


def value(world: World, path: str, *node_ids: str) -> int:
    """Read the number from the given nodes, or from any node."""

    def attempt() -> list[int]:
        with world.cluster.client(*node_ids) as client:
            return [client.kv.get(path).data["value"]]

    return eventually(attempt, "a read is answered")[0]

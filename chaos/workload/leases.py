"""The lease workload: leases are issued and renewed, and are revoked or left to expire.

Each leased credential is probed: it must work until its lease expires, and must stop working soon afterwards. The
secrets engine comes from the conformance kit; the scenario's `node_config` loads it (PLUGIN).
"""

import heapq
import itertools
import threading
from collections.abc import Callable
from dataclasses import dataclass

from holdfast.chaos.history import FINAL
from holdfast.chaos.seeded_random import Random
from holdfast.chaos.workload.recorded_call import random_node, record_call
from holdfast.chaos.world import World
from holdfast.client import Client, errors

PLUGIN = {"plugins": ["holdfast.core.plugin.conformance.leasing:LeaseEngine"]}
"""The node configuration that loads the test secrets engine that issues the leases."""

MOUNT = "leasing"
ROLE = "short"

LeaseAction = Callable[[Client, str], object]


@dataclass(frozen=True)
class Leases:
    """Issues leases and probes their credentials.

    rate: new leases per second.
    ttl_s: the TTL of each lease.
    bound_s: how long after expiry a credential is probed again, in real seconds: the documented bound plus a margin.
    """

    rate: float = 8.0
    ttl_s: int = 6
    bound_s: float = 30.0
    timeout_s: float = 3.0
    name: str = "leases"

    def prepare(self, world: World) -> None:
        """Enable the engine and create a role with a short TTL."""
        with world.cluster.client(timeout_s=30.0) as client:
            client.logical.write(f"sys/mounts/{MOUNT}", {"type": "leasing"})
            client.logical.write(
                f"{MOUNT}/config/{ROLE}", {"ttl": f"{self.ttl_s}s", "max_ttl": "10m", "renewable": True}
            )

    def run(self, world: World, stop: threading.Event) -> None:
        _Run(self, world).run(stop)

    def finish(self, world: World) -> None:
        """Probe every lease until it is revoked or the deadline for the last lease passes.

        The deadline restarts after a leader change, because a new leader waits before it expires leases.
        """
        long_s = self.ttl_s * 2 + self.bound_s
        began_s = since_s = world.history.elapsed_s()
        leader = world.cluster.leader()
        remaining: dict[str, str] = dict(world.facts.get("leases", {}))
        nodes = itertools.cycle(list(world.cluster.nodes))
        late = False
        while remaining and not late:
            now_s = world.history.elapsed_s()
            if (current_leader := world.cluster.leader()) != leader:
                leader, since_s = current_leader, now_s
            late = now_s >= min(since_s + long_s, began_s + 3 * long_s)
            for (label, number), node_id in zip(list(remaining.items()), nodes, strict=False):
                with world.cluster.client(node_id, timeout_s=10.0) as client:
                    if _probe(world, f"{FINAL}{self.name}", client, node_id, label, number) is False:
                        del remaining[label]
            world.clock.sleep(1.0)


class _Run:
    def __init__(self, settings: Leases, world: World) -> None:
        self._settings = settings
        self._world = world
        self._rng: Random = world.rng("workload", settings.name)
        self._due: list[tuple[float, int, LeaseAction]] = []
        self._order = itertools.count()
        self._count = itertools.count(1)

    def run(self, stop: threading.Event) -> None:
        elapsed = self._world.history.elapsed_s
        next_s = elapsed()
        while not stop.wait(0.01):
            now_s = elapsed()
            actions: list[LeaseAction] = []
            if now_s >= next_s:
                next_s = now_s + self._rng.uniform(0.5, 1.5) / self._settings.rate
                actions.append(self._give)
            while self._due and self._due[0][0] <= now_s:
                actions.append(heapq.heappop(self._due)[2])
            for action in actions:
                node_id = random_node(self._world, self._rng)
                with self._world.cluster.client(node_id, timeout_s=self._settings.timeout_s, max_retries=0) as client:
                    action(client, node_id)

    def _at(self, in_s: float, action: LeaseAction) -> None:
        heapq.heappush(self._due, (self._world.history.elapsed_s() + in_s, next(self._order), action))

    def _give(self, client: Client, node_id: str) -> None:
        history, ttl_s = self._world.history, self._settings.ttl_s
        label = f"lease-{next(self._count)}"
        invoke = history.invoke(self._settings.name, "lease", node=node_id, key=label)
        response = record_call(
            history,
            invoke,
            lambda: client.logical.read(f"{MOUNT}/creds/{ROLE}"),
            writes=True,
            told=lambda _: {"details": {"ttl_s": ttl_s}},
        )
        if response is None or response.data is None:
            return
        lease_id, number = response.lease_id, str(response.data["number"])
        self._world.facts.setdefault("leases", {})[label] = number
        self._at(ttl_s * 0.4, lambda c, n: _probe(self._world, self._settings.name, c, n, label, number))
        fate = self._rng.random()
        if fate < 0.3:
            self._at(ttl_s * 0.6, lambda c, n: self._renew(c, n, label, lease_id))
            self._at(ttl_s * 1.3, lambda c, n: _probe(self._world, self._settings.name, c, n, label, number))
        elif fate < 0.5:
            self._at(ttl_s * 0.5, lambda c, n: self._end(c, n, label, lease_id))
            self._at(
                ttl_s * 0.5 + self._settings.bound_s,
                lambda c, n: _probe(self._world, self._settings.name, c, n, label, number),
            )
        else:
            self._at(
                ttl_s + self._settings.bound_s,
                lambda c, n: _probe(self._world, self._settings.name, c, n, label, number),
            )

    def _renew(self, client: Client, node_id: str, label: str, lease_id: str) -> None:
        history, ttl_s = self._world.history, self._settings.ttl_s
        invoke = history.invoke(self._settings.name, "renew", node=node_id, key=label)
        record_call(
            history,
            invoke,
            lambda: client.logical.write("sys/leases/renew", {"lease_id": lease_id, "increment": ttl_s}),
            writes=True,
            told=lambda response: {"details": {"ttl_s": response.lease_duration_s}},
        )

    def _end(self, client: Client, node_id: str, label: str, lease_id: str) -> None:
        history = self._world.history
        invoke = history.invoke(self._settings.name, "end", node=node_id, key=label)
        record_call(
            history, invoke, lambda: client.logical.write("sys/leases/revoke", {"lease_id": lease_id}), writes=True
        )


def _probe(world: World, process: str, client: Client, node_id: str, label: str, number: str) -> bool | None:
    """Return whether a leased credential still works, or None if the request failed.

    process, label: the names of the client and of the lease in the history.
    number: the credential's identifier in the test secrets engine.
    """
    invoke = world.history.invoke(process, "probe", node=node_id, key=label)

    def works() -> bool:
        try:
            client.logical.read(f"{MOUNT}/live/{number}")
        except errors.NotFound:
            return False
        return True

    return record_call(world.history, invoke, works, writes=False, told=lambda alive: {"value": alive})

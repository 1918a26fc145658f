"""The token workload: tokens are created, used on random nodes, revoked, and used again.

No node may accept a token after its revocation was acknowledged.
"""

import threading
from dataclasses import dataclass

from holdfast.chaos.seeded_random import Random
from holdfast.chaos.workload.recorded_call import in_threads, random_node, record_call
from holdfast.chaos.world import World
from holdfast.client import Client

USES_BEFORE = 4
USES_AFTER = 6


@dataclass(frozen=True)
class Tokens:
    """Creates, uses and revokes tokens.

    clients: the number of client threads, each with one token at a time.
    rate: the maximum operations per second of each client.
    """

    clients: int = 3
    rate: float = 20.0
    ttl: str = "1h"
    timeout_s: float = 3.0
    name: str = "tokens"

    def prepare(self, world: World) -> None:
        """Do nothing: any token may look itself up."""

    def run(self, world: World, stop: threading.Event) -> None:
        in_threads(self.clients, lambda number: self._client(world, stop, number))

    def finish(self, world: World) -> None:
        """Do nothing: revoked tokens were already tested during the run."""

    def _client(self, world: World, stop: threading.Event, number: int) -> None:
        process = f"{self.name}-{number}"
        rng = world.rng("workload", process)
        count = 0
        while not stop.is_set():
            count += 1
            self._life(world, stop, rng, process, f"{process}-t{count}")

    def _life(self, world: World, stop: threading.Event, rng: Random, process: str, label: str) -> None:
        """Create, use, revoke and reuse one token. The token's value is never recorded."""
        token = self._make(world, process, label, random_node(world, rng))
        for step in range(USES_BEFORE + 1 + USES_AFTER):
            if stop.wait(rng.uniform(0.5, 1.5) / self.rate) or token is None:
                return
            node_id = random_node(world, rng)
            if step == USES_BEFORE:
                self._revoke(world, process, label, node_id, token)
            else:
                self._use(world, process, label, node_id, token)

    def _make(self, world: World, process: str, label: str, node_id: str) -> str | None:
        invoke = world.history.invoke(process, "make", node=node_id, key=label)
        with self._client_of(world, node_id) as client:
            parameters = {"ttl": self.ttl, "policies": ["default"], "no_parent": True}
            response = record_call(
                world.history, invoke, lambda: client.logical.write("auth/token/create", parameters), writes=True
            )
        return None if response is None or response.auth is None else str(response.auth["client_token"])

    def _use(self, world: World, process: str, label: str, node_id: str, token: str) -> None:
        invoke = world.history.invoke(process, "use", node=node_id, key=label)
        with self._client_of(world, node_id, token) as client:
            record_call(world.history, invoke, lambda: client.logical.read("auth/token/lookup-self"), writes=False)

    def _revoke(self, world: World, process: str, label: str, node_id: str, token: str) -> None:
        invoke = world.history.invoke(process, "revoke", node=node_id, key=label)
        with self._client_of(world, node_id, token) as client:
            record_call(world.history, invoke, lambda: client.logical.write("auth/token/revoke-self", {}), writes=True)

    def _client_of(self, world: World, node_id: str, token: str | None = None) -> Client:
        return world.cluster.client(node_id, token=token, timeout_s=self.timeout_s, max_retries=0)

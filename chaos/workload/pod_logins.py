"""The pod login workload: clients log in at Kubernetes mounts on every node, without retries."""

import threading
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass

from holdfast.chaos.workload.recorded_call import in_threads, record_call
from holdfast.chaos.world import World
from holdfast.client import Client

_ROLE = {"bound_service_account_names": "web", "bound_service_account_namespaces": "shop", "audience": "holdfast"}


@dataclass(frozen=True)
class PodLogins:
    """Logs in at the mounts `auth/NAME-N`, which share an API server. pause_s: between the logins of one client."""

    name: str
    api_url: Callable[[], str]
    mounts: int = 1
    clients: int = 3
    pause_s: float = 0.2
    timeout_s: float = 30.0

    def prepare(self, world: World) -> None:
        config = {
            "kubernetes_host": self.api_url(),
            "kubernetes_ca_cert": (world.cluster.certs_dir / "ca.crt").read_text(),
            "token_reviewer_jwt": "reviewer",
            "disable_local_ca_jwt": True,
        }
        with world.cluster.client(timeout_s=30.0) as client:
            for number in range(self.mounts):
                path = f"auth/{self.name}-{number}"
                client.logical.write(f"sys/{path}", {"type": "kubernetes"})
                client.logical.write(f"{path}/config", config)
                client.logical.write(f"{path}/role/web", _ROLE)

    def run(self, world: World, stop: threading.Event) -> None:
        with ExitStack() as stack:  # one connection to each node, so that TLS handshakes are not the load
            clients = [
                (node_id, stack.enter_context(world.cluster.client(node_id, timeout_s=self.timeout_s, max_retries=0)))
                for node_id in world.cluster.nodes
            ]
            in_threads(self.clients, lambda number: self._pod(world, stop, number, *clients[number % len(clients)]))

    def finish(self, world: World) -> None:
        """Do nothing: the tokens are not used."""

    def _pod(self, world: World, stop: threading.Event, number: int, node_id: str, client: Client) -> None:
        process = f"{self.name}-{number}"
        rng = world.rng("workload", process)
        while not stop.wait(rng.uniform(0.5, 1.5) * self.pause_s):
            invoke = world.history.invoke(process, "login", node=node_id)
            record_call(world.history, invoke, lambda: self.log_in(client, number % self.mounts), writes=True)

    def log_in(self, client: Client, mount: int) -> None:
        """Log in once at the mount with this number."""
        client.logical.write(f"auth/{self.name}-{mount}/login", {"role": "web", "jwt": "pod"})

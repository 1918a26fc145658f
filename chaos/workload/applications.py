"""The application workload: clients that are set up as in production log in, renew, read and write.

Unlike the clients of the other workloads, they are not pinned to a node, so they can be expected to see no failure.
"""

import contextlib
import itertools
import threading
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from holdfast.chaos.load_balancer import LoadBalancer
from holdfast.chaos.workload.recorded_call import in_threads, record_call
from holdfast.chaos.workload.registers import MOUNT, VALUE, Registers
from holdfast.chaos.world import World
from holdfast.client import errors

REQUESTS_PER_LOGIN = 8

Send = Callable[[str, str, Mapping[str, Any] | None], Mapping[str, Any]]
"""Takes a path, a token and the body of a write, and returns the response's `data` and `auth`."""


@dataclass(frozen=True)
class Applications:
    """Logs in with AppRole, and uses the token to renew itself and to read and write registers.

    balancer: if given, clients send Vault's HTTP API to it without retries. Half of them keep their connection, and
        half open a new one for each login. Otherwise they are Python clients with every address and retries.
    rate: the maximum operations per second of each client.
    """

    balancer: LoadBalancer | None = None
    clients: int = 4
    rate: float = 20.0
    keys: int = 4
    name: str = "applications"
    _credentials: dict[str, str] = field(default_factory=dict, repr=False)

    def prepare(self, world: World) -> None:
        """Create the role and its policy, and start the load balancer."""
        self._registers().prepare(world)
        policy = f'path "{MOUNT}/data/{self.name}/*" {{ capabilities = ["create", "update", "read"] }}'
        role = f"auth/{self.name}/role/app"
        with world.cluster.client(timeout_s=30.0) as client:
            client.logical.write(f"sys/policies/acl/{self.name}", {"policy": policy})
            client.logical.write(f"sys/auth/{self.name}", {"type": "approle"})
            client.logical.write(role, {"token_policies": [self.name], "token_ttl": "1h"})
            self._credentials["role_id"] = (client.logical.read(f"{role}/role-id").data or {})["role_id"]
            self._credentials["secret_id"] = (client.logical.write(f"{role}/secret-id", {}).data or {})["secret_id"]
        if self.balancer is not None:
            self.balancer.start(world)

    def run(self, world: World, stop: threading.Event) -> None:
        try:
            in_threads(self.clients, lambda number: self._client(world, stop, number))
        finally:
            if self.balancer is not None:
                self.balancer.stop()

    def finish(self, world: World) -> None:
        """Read every register at every node."""
        self._registers().finish(world)

    def _registers(self) -> Registers:
        return Registers(keys=self.keys, prefix=self.name)

    @contextlib.contextmanager
    def _connect(self, world: World, number: int) -> Iterator[Send]:
        if self.balancer is not None:
            with contextlib.closing(self.balancer.connect(world)) as connection:

                def send_http(path: str, token: str, body: Mapping[str, Any] | None) -> Mapping[str, Any]:
                    if number % 2 and not token:
                        connection.close()
                    return connection.request(path, token, body)

                yield send_http
            return
        node_ids = sorted(world.cluster.nodes)
        world.rng("addresses", self.name, str(number)).shuffle(node_ids)
        with world.cluster.client(*node_ids, timeout_s=30.0) as client:

            def send(path: str, token: str, body: Mapping[str, Any] | None) -> Mapping[str, Any]:
                client.token = token
                response = client.logical.read(path) if body is None else client.logical.write(path, body)
                return {"data": response.data, "auth": response.auth}

            yield send

    def _client(self, world: World, stop: threading.Event, number: int) -> None:
        process = f"{self.name}-{number}"
        rng, history, registers = world.rng("workload", process), world.history, self._registers()
        token = ""
        with self._connect(world, number) as send:
            for count in itertools.count():
                if stop.wait(rng.uniform(0.5, 1.5) / self.rate):
                    return
                key = rng.choice(registers.get_keys())
                kind = rng.choice(("renew", "read", "write")) if token and count % REQUESTS_PER_LOGIN else "login"
                if kind == "login":
                    log_in = partial(send, f"auth/{self.name}/login", "", self._credentials)
                    if response := record_call(history, history.invoke(process, kind), log_in, writes=True):
                        token = response["auth"]["client_token"]
                elif kind == "renew":
                    renew = partial(send, "auth/token/renew-self", token, {})
                    record_call(history, history.invoke(process, kind), renew, writes=True)
                elif kind == "read":
                    read = partial(read_register, partial(send, f"{MOUNT}/data/{key}", token, None))
                    record_call(history, history.invoke(process, kind, key=key), read, writes=False, told=dict)
                else:
                    value = f"{registers.get_marker(world)}-{process}-{count}"
                    write = partial(send, f"{MOUNT}/data/{key}", token, {"data": {VALUE: value}})
                    invoke = history.invoke(process, kind, key=key, value=value)
                    record_call(history, invoke, write, writes=True, told=get_written_version)


def read_register(read: Callable[[], Mapping[str, Any]]) -> dict[str, Any]:
    """Read a register through its KV path, and return its version and value for the history."""
    try:
        secret = read()["data"]
    except errors.NotFound:
        return {"version": 0}
    return {"version": secret["metadata"]["version"], "value": secret["data"][VALUE]}


def get_written_version(response: Mapping[str, Any]) -> dict[str, Any]:
    """Return the version that a KV write has created, for the history."""
    return {"version": response["data"]["version"]}

"""Three real nodes in virtual time, whose clients write, log in and renew at any node while nodes fail.

Each secret's history must be linearizable, an acknowledged login must leave a valid token, and a revoked token must
write nothing.
"""

import asyncio
import contextlib
import itertools
import math
import random
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Any

from support.models.linearizability import Kind, Operation, linearizable
from support.virtual.replication_sim.cluster import Cluster
from support.virtual.replication_sim.database import Database
from support.virtual.replication_sim.environment import Trace
from support.virtual.replication_sim.network import Network

from holdfast.core.request import Response
from holdfast.proto.errors import HoldfastError, NotFound, OutcomeUnknown, Unauthenticated
from holdfast.server.members.forwarding import CORE_BATCH, CORE_REQUEST

NAMES = ("n1", "n2", "n3")
SECRETS = ("a", "b", "c")
ADDRESSES = ("", "", "10.0.0.1:1", "", "10.0.0.2:1")
"""The clients' addresses, in turn. A write without one is never occasional, so a near follower evaluates it."""


class PausingNetwork(Network):
    """Holds back the calls and responses of a paused node until it resumes. calls: the delivered messages, by name."""

    def __init__(self, rng: random.Random) -> None:
        super().__init__(rng)
        self.paused: dict[str, asyncio.Event] = {}
        self.calls = Counter[str]()

    async def _transmit(self, caller: str, target: str, name: str) -> bool:
        delivered = await super()._transmit(caller, target, name)
        for node in (caller, target):
            if node in self.paused:
                await self.paused[node].wait()
        self.calls[name] += delivered
        return delivered


class Simulation:
    """One run. seen: event counts. violations: what clients observed and must not."""

    def __init__(self, seed: int, folder: Path, trace: Trace) -> None:
        self._rng = rng = random.Random(seed)
        self._trace, self._network = trace, PausingNetwork(rng)
        parts: dict[str, Any] = {"network": self._network, "rng": rng, "trace": self._trace}
        self._nodes = [Cluster(name, folder=folder, database=Database(lambda _change: None), **parts) for name in NAMES]
        self._clock = asyncio.get_running_loop().time
        self._history: dict[str, list[Operation]] = defaultdict(list)
        self._values = itertools.count()
        self._addresses = itertools.cycle(ADDRESSES)
        self._tokens: list[str] = []
        self._is_over = False
        self.seen = Counter[str]()
        self.violations = self._trace.violations

    async def run(self, faults: int) -> None:
        """Run the clients through a number of faults, and check what they saw."""
        await self._set_up()
        steps = (self._write, self._write, self._read, self._log_in, self._write_after_revocation)
        clients = [asyncio.create_task(self._repeat(step)) for step in steps]
        for fault in itertools.islice(itertools.cycle(self._get_faults()), faults):
            await asyncio.sleep(self._rng.uniform(0.5, 1.5))
            await fault(self._rng.choice(self._nodes))
        self._is_over = True
        await asyncio.gather(*clients)
        for token in self._tokens:
            await self._until_done("read", "auth/token/lookup-self", token=token)
        self.violations += [f"{name} is not linearizable" for name in SECRETS if not linearizable(self._history[name])]
        self.seen.update(batches=self._network.calls[CORE_BATCH], forwarded=self._network.calls[CORE_REQUEST])
        for node in self._nodes:
            node.crash()
            await node.wait_until_stopped()

    def _get_faults(self) -> Sequence[Callable[[Cluster], Awaitable[None]]]:
        return self._kill, self._pause, self._partition

    def _choose_target(self) -> Any:
        return self._rng.choice(self._nodes)

    async def _set_up(self) -> None:
        for node in self._nodes:
            node.members = NAMES
            await node.start()
        await asyncio.sleep(5)
        keys = {"secret_shares": 1, "secret_threshold": 1}
        created = (await self._nodes[0].request("update", "sys/init", keys)).data
        self._root = created["root_token"]
        await asyncio.sleep(1)
        for node in self._nodes:
            node.shares = created["keys"]
            await node.unseal()
        await self._until_done("update", "sys/auth/approle", {"type": "approle"})
        await self._until_done("update", "auth/approle/role/app", {"token_ttl": "1h"})
        role = await self._until_done("read", "auth/approle/role/app/role-id")
        secret = await self._until_done("update", "auth/approle/role/app/secret-id")
        self._login = {"role_id": role.data["role_id"], "secret_id": secret.data["secret_id"]}

    async def _send(self, operation: str, path: str, data: dict[str, Any] | None = None, **more: Any) -> Response:
        address = next(self._addresses)
        more = {"token": self._root, "node_retries": self._rng.random() < 0.5, "remote_address": address} | more
        return await self._choose_target().request(operation, path, data, **more)

    async def _until_done(self, *request: Any, **more: Any) -> Response:
        for _ in range(50):
            with contextlib.suppress(HoldfastError):
                return await self._send(*request, **more)
            await asyncio.sleep(0.2)
        return await self._send(*request, **more)

    async def _repeat(self, step: Any) -> None:
        while not self._is_over:
            with contextlib.suppress(HoldfastError):
                await step()
            await asyncio.sleep(self._rng.uniform(0, 0.3))

    async def _write(self) -> None:
        name, value, called_s = self._rng.choice(SECRETS), next(self._values), self._clock()
        try:
            await self._send("update", f"secret/data/{name}", {"data": {"value": value}})
        except OutcomeUnknown:
            self._history[name].append(Operation(Kind.WRITE, called_s, math.inf, stored=value, certain=False))
        else:
            self._history[name].append(Operation(Kind.WRITE, called_s, self._clock(), stored=value))
            self.seen["writes"] += 1

    async def _read(self) -> None:
        name, called_s, value = self._rng.choice(SECRETS), self._clock(), None
        with contextlib.suppress(NotFound):
            value = (await self._send("read", f"secret/data/{name}")).data["data"]["value"]
        self._history[name].append(Operation(Kind.READ, called_s, self._clock(), seen=value))

    async def _log_in(self) -> None:
        token = (await self._send("update", "auth/approle/login", self._login, token="")).auth["client_token"]
        self._tokens.append(token)
        self.seen["logins"] += 1
        try:
            await self._send("update", "auth/token/renew-self", token=token)
        except Unauthenticated:
            self.violations.append("a new token was rejected")

    async def _write_after_revocation(self) -> None:
        """Revoke a token during a write with it. A write that a read after the revocation missed must never appear."""
        token = (await self._send("update", "auth/token/create")).auth["client_token"]
        path, data = f"secret/data/once-{next(self._values)}", {"data": {"a": 1}}
        writing = asyncio.create_task(self._send("update", path, data, token=token))
        try:
            await asyncio.sleep(self._rng.uniform(0, 0.004))
            await self._send("update", "auth/token/revoke", {"token": token})
            await self._send("read", path)
        except NotFound:
            self.seen["writes after a revocation"] += 1
            if isinstance((await asyncio.gather(writing, return_exceptions=True))[0], Response):
                self.violations.append("a revoked token has written")
        finally:
            await asyncio.gather(writing, return_exceptions=True)

    async def _kill(self, node: Cluster) -> None:
        node.crash()
        await asyncio.sleep(self._rng.uniform(0, 3))
        await node.start()
        await asyncio.sleep(2)
        await node.unseal()

    async def _pause(self, node: Cluster) -> None:
        """Delay a node's calls, some of them beyond their deadlines. It misses the Raft messages of that time."""
        self._network.paused[node.name] = asyncio.Event()
        await self._without_raft_messages(node)
        self._network.paused.pop(node.name).set()

    async def _partition(self, node: Cluster) -> None:
        self._network.cut = {frozenset((node.name, other)) for other in NAMES}
        self._network.silent = self._rng.random() < 0.5
        await self._without_raft_messages(node)
        self._network.cut = set()

    async def _without_raft_messages(self, node: Cluster) -> None:
        node.running_node().endpoint.close_sessions()
        await asyncio.sleep(self._rng.uniform(0.2, 4))
        node.running_node().endpoint.open_sessions()

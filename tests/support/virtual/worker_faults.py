"""The simulation of `follower_writes.py` with a worker on each node, which is killed, paused and partitioned too.

A paused worker holds an evaluated batch and gets more requests, while its token is revoked, its policy changes, the
key is rotated, the leader changes or its node is sealed.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any

from support.virtual.follower_writes import Simulation
from support.virtual.replication_sim.cluster import Cluster
from support.virtual.simulated_worker import SimulatedWorker

from holdfast.core.request import Response
from holdfast.proto.errors import HoldfastError, NotFound
from holdfast.storage.envelope import term_of

CHANGES = ("revocation", "policy change", "key rotation", "leader change", "seal")
_ENDS_ACCESS = ("revocation", "policy change", "seal")
_POLICY = 'path "secret/data/paused/*" {{ capabilities = [{}] }}'


async def _outcome(request: Awaitable[Response]) -> Response | HoldfastError:
    try:
        return await request
    except HoldfastError as error:
        return error


class WorkerSimulation(Simulation):
    """One run. Three in four requests go to a worker."""

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._workers: dict[str, SimulatedWorker] = {}
        self._reserved: Cluster | None = None
        """The node whose worker gets no requests from the clients, so that its next batch is a known one."""

    def _get_faults(self) -> Sequence[Callable[[Cluster], Awaitable[None]]]:
        across = (partial(self._pause_worker_across, change) for change in CHANGES)
        return (*across, self._partition, self._kill_worker, self._pause, self._kill)

    def _choose_target(self) -> Any:
        node = self._rng.choice(self._nodes)
        has_worker = node.name in self._workers and node is not self._reserved
        return self._workers[node.name] if has_worker and self._rng.random() < 0.75 else node

    async def _set_up(self) -> None:
        await super()._set_up()
        for node in self._nodes:
            await self._replace_worker(node)
            node.before_crash = partial(self._end_worker, node)

    def _end_worker(self, node: Cluster) -> None:
        if (worker := self._workers.pop(node.name, None)) is not None:
            self.seen["batches of workers"] += worker.batches
            worker.kill()

    async def _replace_worker(self, node: Cluster) -> None:
        self._end_worker(node)
        self._workers[node.name] = await SimulatedWorker.start(node, self._rng)

    async def _kill(self, node: Cluster) -> None:
        await super()._kill(node)
        await self._replace_worker(node)

    async def _kill_worker(self, node: Cluster) -> None:
        """Kill a worker at about the time that a batch of it is ordered."""
        worker = self._workers[node.name]
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(worker.pause_at_next_batch(), 5)
        worker.resume()
        await asyncio.sleep(self._rng.uniform(0, 0.004))
        await self._replace_worker(node)

    async def _pause_worker_across(self, change: str, node: Cluster) -> None:
        name, worker = f"paused-{next(self._values)}", self._workers[node.name]
        old, held = f"secret/data/paused/{name}", f"secret/data/paused/{name}-held"
        self._reserved = node
        await asyncio.sleep(2.5)  # the clients' requests at this worker have ended
        await self._until_done("update", f"sys/policies/acl/{name}", {"policy": _POLICY.format('"create", "read"')})
        token = (await self._until_done("update", "auth/token/create", {"policies": [name]})).auth["client_token"]
        await self._until_done("update", old, {"data": {"value": "old"}})
        await asyncio.sleep(0.5)  # so that even a worker with an injected bug has these writes
        request = partial(worker.request, token=token, timeout_s=10)
        for _ in range(3):  # until the response is cached
            await request("read", old)
        await request("update", f"{old}-other", {"data": {}})  # the worker caches the token and its policy
        paused = asyncio.create_task(worker.pause_at_next_batch())
        writing = asyncio.create_task(_outcome(request("update", held, {"data": {}}, node_retries=True)))
        await asyncio.wait_for(paused, 5)
        self._reserved = None

        await self._apply(change, node, name, token)
        await self._until_done_elsewhere(node, "update", old, {"data": {"value": "new"}})
        reading = asyncio.create_task(_outcome(request("read", old)))
        first_pause_s = 1.0 if change == "leader change" else 0.01  # a batch that has expired tests no other check
        await asyncio.sleep(self._rng.choice((0.01, 0.5, 3.0)) if self.seen[change] else first_pause_s)
        worker.resume()
        read, written = await reading, await writing
        self.seen[change] += 1
        if change == "seal":
            await node.unseal()
            await self._replace_worker(node)
        await self._check(change, read, written, held)

    async def _apply(self, change: str, node: Cluster, policy: str, token: str) -> None:
        elsewhere = partial(self._until_done_elsewhere, node, "update")
        match change:
            case "revocation":
                await elsewhere("auth/token/revoke", {"token": token})
            case "policy change":
                await elsewhere(f"sys/policies/acl/{policy}", {"policy": _POLICY.format('"deny"')})
            case "key rotation":
                await elsewhere("sys/rotate")
            case "leader change":
                await elsewhere("sys/step-down")
            case "seal":
                await node.request("update", "sys/seal", token=self._root)

    async def _until_done_elsewhere(self, node: Cluster, *request: Any) -> Response:
        self._reserved = node
        try:
            return await self._until_done(*request)
        finally:
            self._reserved = None

    async def _check(
        self, change: str, read: Response | HoldfastError, written: Response | HoldfastError, held: str
    ) -> None:
        """Check a read that began after the change, and a write that was evaluated before it and delivered after it."""
        problems = []
        if isinstance(read, Response) and change in _ENDS_ACCESS:
            problems.append("served a read")
        elif isinstance(read, Response) and read.data["data"]["value"] != "new":
            problems.append("served a stale read")
        elif not isinstance(read, Response) and change not in _ENDS_ACCESS:
            problems.append(f"failed a read with {read.reason}")
        exists = await self._exists(held)
        if change in _ENDS_ACCESS and exists:
            problems.append("wrote")
        elif change not in _ENDS_ACCESS and not (
            exists and isinstance(written, Response) and written.data["version"] == 1
        ):
            problems.append("did not write exactly once")
        if self._has_key_term_decreased():
            problems.append("wrote with the old key")
        self.violations += [f"a worker that was paused across a {change} {problem}" for problem in problems]

    async def _exists(self, path: str) -> bool:
        await asyncio.sleep(1)
        try:
            await self._nodes[0].request("read", path, token=self._root)
        except NotFound:
            return False
        return True

    def _has_key_term_decreased(self) -> bool:
        """Return whether any record is encrypted with an older key than a record that was written before it."""
        node = self._nodes[0]
        shared = node.running_node().consensus.barrier().physical("shared")
        records = (record for key, record in node.state.scan(b"", 1_000_000) if key.startswith(shared))
        terms = [term for _, term in sorted((record.revision, term_of(record.value)) for record in records)]
        return terms != sorted(terms)

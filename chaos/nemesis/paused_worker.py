"""Pauses a worker across a change, and has requests wait in its sockets, so that it serves them as soon as it resumes.

Clients that connect during a pause reach another worker, so a workload alone rarely tests this.
"""

import contextlib
import os
import signal
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any, Literal

from holdfast.chaos.nemesis.contract import FaultError, Injection, fault
from holdfast.chaos.nemesis.targets import Target, resolve
from holdfast.chaos.nemesis.workers import wait_for_all_workers
from holdfast.chaos.vault_http import VaultConnection
from holdfast.chaos.workload.applications import get_written_version, read_register
from holdfast.chaos.workload.recorded_call import record_call
from holdfast.chaos.workload.registers import MOUNT, VALUE, Registers
from holdfast.chaos.world import World
from holdfast.client import Client

Change = Literal["revocation", "policy change", "seal", "key rotation", "leader change"]

PAUSED_REGISTER = Registers(keys=1, clients=0, prefix="paused", name="paused")
"""The register that the fault reads and writes. Add it to the scenario's workloads, for the final reads."""

PAUSE_S = 1.0
"""How long the worker stays paused after the change."""

ATTEMPTS_MAX = 3
"""A node kills a worker that is paused for 5 s, which a change may take on a busy machine."""

_ENDS_ACCESS = ("revocation", "policy change", "seal")
(_KEY,) = PAUSED_REGISTER.get_keys()
_REGISTER, _OTHER_SECRET = f"{MOUNT}/data/{_KEY}", f"{MOUNT}/data/paused/other"
_ALLOW, _DENY = (
    f'path "{_OTHER_SECRET}" {{ capabilities = [{capabilities}] }}'
    for capabilities in ('"create", "update", "read"', '"deny"')
)


@fault("pause a worker of {target} across a {change}")
def pause_worker_across(world: World, target: Target, change: Change) -> Injection:
    """Pause a worker with warm caches, make the change and write the register, send it requests, and resume it.

    The node needs at least two workers. A change that ends a token's access is recorded as its `revoke`, and the later
    requests with the token as its `use`. Returns when the worker has responded.
    """
    (node_id,) = resolve(world, target)
    for attempt in range(1, ATTEMPTS_MAX + 1):
        with contextlib.ExitStack() as stack:
            has_served = _Pause(world, node_id, stack).run(change)
        if change == "seal":
            world.cluster.unseal(node_id)
        if has_served or change == "seal" or world.stopping.is_set():
            return Injection([node_id], details={"attempts": attempt})
    raise FaultError(f"no worker of {node_id} served a read after its pause, in {ATTEMPTS_MAX} attempts: see its log")


@contextlib.contextmanager
def _paused(pids: Sequence[int]) -> Iterator[None]:
    try:
        for pid in pids:
            os.kill(pid, signal.SIGSTOP)
        yield
    finally:
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGCONT)


class _Pause:
    """One pause of a worker. stack: closes its connections."""

    def __init__(self, world: World, node_id: str, stack: contextlib.ExitStack) -> None:
        self._world, self._node_id, self._stack = world, node_id, stack
        self._label = f"paused-{next(world.draws)}"
        self._threads = stack.enter_context(ThreadPoolExecutor())
        (self._leader_id,) = resolve(world, "leader")

    def run(self, change: Change) -> bool:
        """Return whether the worker has served a read after it resumed."""
        cluster, node = self._world.cluster, self._world.cluster.nodes[self._node_id]
        wait_for_all_workers(self._world)
        pid, *other_pids = node.worker_pids
        if not other_pids:
            raise FaultError("pausing a worker across a change needs `workers: 2` or more in the node configuration")
        other_client = self._connect_client(*(other for other in cluster.nodes if other != self._node_id))
        other_client.logical.write(f"sys/policies/acl/{self._label}", {"policy": _ALLOW})
        created = other_client.logical.write("auth/token/create", {"policies": [self._label], "no_parent": True})
        token = (created.auth or {})["client_token"]
        reader, writer, token_reader, token_writer = connections = [
            self._stack.enter_context(contextlib.closing(VaultConnection(node.api_address, cluster.ca_file)))
            for _ in range(4)
        ]
        with _paused(other_pids):
            for connection in connections:
                connection.request("auth/token/lookup-self", token)
        self._write(other_client, "before")
        token_writer.request(_OTHER_SECRET, token, {"data": {VALUE: 0}})
        for _ in range(2):  # the second read is batched, and batches cache their own records
            token_reader.request(_OTHER_SECRET, token)
            reader.request(_REGISTER, cluster.token)

        with _paused([pid]):
            self._apply(change, other_client, token)
            if change in _ENDS_ACCESS:
                history = self._world.history
                history.complete(history.invoke(self._label, "revoke", key=self._label), "ok")
            self._write(other_client, "during")
            value = self._get_value("after")
            read = self._send(reader, "read", _REGISTER, cluster.token, None)
            others = [
                self._send(writer, "write", _REGISTER, cluster.token, {"data": {VALUE: value}}),
                self._send(token_reader, "use", _OTHER_SECRET, token, None),
                self._send(token_writer, "use", _OTHER_SECRET, token, {"data": {VALUE: 1}}),
            ]
            if change != "seal":  # a sealed node soon kills the worker
                self._world.clock.sleep(PAUSE_S)
        for receive in others:
            receive()
        return read() is not None

    def _apply(self, change: Change, other_client: Client, token: str) -> None:
        match change:
            case "revocation":
                other_client.logical.write("auth/token/revoke", {"token": token})
            case "policy change":
                other_client.logical.write(f"sys/policies/acl/{self._label}", {"policy": _DENY})
            case "key rotation":
                other_client.keys.rotate()
            case "leader change":
                self._connect_client(self._leader_id).sys.step_down()
            case "seal":  # the response waits for the paused worker to exit
                client = self._connect_client(self._node_id)
                self._threads.submit(client.sys.seal)
                if not self._world.until(lambda: client.sys.seal_status().sealed, 30.0):
                    raise FaultError(f"{self._node_id} did not seal: see its log")

    def _send(
        self, connection: VaultConnection, kind: str, path: str, token: str, body: Mapping[str, Any] | None
    ) -> Callable[[], object]:
        """Send a request, and return a function that records and returns its response, or None if it fails."""
        history = self._world.history
        key, value = (self._label, None) if kind == "use" else (_KEY, body and body["data"][VALUE])
        invoke = history.invoke(f"{self._label}-{len(history.entries)}", kind, node=self._node_id, key=key, value=value)
        with contextlib.suppress(OSError):  # the worker was killed, so receiving fails too
            connection.send(path, token, body)
        record = partial(record_call, history, invoke, writes=body is not None)
        if kind == "read":
            return partial(record, partial(read_register, connection.receive), told=dict)
        return partial(record, connection.receive, told=get_written_version if kind == "write" else lambda _: {})

    def _write(self, client: Client, moment: str) -> None:
        value, history = self._get_value(moment), self._world.history
        invoke = history.invoke(self._label, "write", key=_KEY, value=value)
        put = partial(client.kv.put, _KEY, {VALUE: value}, mount=MOUNT)
        if record_call(history, invoke, put, writes=True, told=lambda result: {"version": result.version}) is None:
            raise FaultError(f"a write failed {moment} the pause of a worker: see the history")

    def _get_value(self, moment: str) -> str:
        return f"{PAUSED_REGISTER.get_marker(self._world)}-{self._label}-{moment}"

    def _connect_client(self, *node_ids: str) -> Client:
        return self._stack.enter_context(self._world.cluster.client(*node_ids, timeout_s=30.0))

"""`sys/import/preflight`: has one node try a connection, an audit device or a plugin's handshake. Nothing is stored.

The leader authorizes and audits the request, and passes it to the node. The client decides the order of the attempts.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from contextlib import AsyncExitStack, suppress
from typing import Any

from holdfast.cluster.peer.network import PeerNetwork
from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.runtime import Runtime
from holdfast.common import insecure, json_codec
from holdfast.common.tasks import shield
from holdfast.core.audit.devices import AuditDevices
from holdfast.core.audit.table import Device, new_device
from holdfast.core.drill import check_not_drill
from holdfast.core.fairness.queue import NODE
from holdfast.core.imports.engine import find_content
from holdfast.core.imports.state import Phase, import_state
from holdfast.core.mounts.router import SystemMount
from holdfast.core.mounts.scope import ROOT
from holdfast.core.outbound.attempts import is_caused_by
from holdfast.core.outbound.caller import calling_for
from holdfast.core.plugin import HandlerContext, IfEmpty, Object, Operation, PathSpec, Response, Text, Texts
from holdfast.core.plugin.fields import parse
from holdfast.core.plugin.forms import Options
from holdfast.core.plugin.internal.catalog import Plugin
from holdfast.core.plugin.internal.contract import ActionContext, node_operation
from holdfast.core.plugin.internal.hooks import resolve_hooks
from holdfast.core.plugin.side_effects import Deadline, NothingDone, Threads
from holdfast.core.plugin_host import catalog
from holdfast.core.plugin_host.connection import START_S
from holdfast.core.plugin_host.handshake import check_handshake
from holdfast.core.plugin_host.process import Settings
from holdfast.core.tokens import ROOT_POLICY
from holdfast.proto.errors import (
    FailedPrecondition,
    Fatal,
    HoldfastError,
    InvalidArgument,
    Overloaded,
    PermissionDenied,
    Unavailable,
)
from holdfast.server.sys import sys_mount
from holdfast.storage.barrier import Barrier
from holdfast.storage.transaction import Transaction

_CALL = "import.preflight"
_CONNECT_S = 15.0
_ATTEMPT_S = 2 * START_S + 10
_KEPT_S = 180.0
_ATTEMPTS_MAX = 10_000
_NAME = "preflight"

_ATTEMPT = {
    "node_id": Text("The node that makes the attempt.", required=True),
    "attempt_id": Text("A unique ID. A request that repeats it gets the first one's result.", required=True),
}
_AUDIT_DEVICE = {
    **_ATTEMPT,
    "type": Text("The type of the audit device.", required=True),
    "options": Options("The options of the audit device."),
}
_OF_PLUGIN = {
    **_ATTEMPT,
    "kind": Text("The kind of plugin.", required=True, choices=catalog.KINDS),
    "name": Text("The name of the plugin, or of the built-in type.", required=True),
}
_CONNECTION = {**_OF_PLUGIN, "config": Object("The configuration, as an import writes it.", required=True, secret=True)}
_PLUGIN = {
    **_OF_PLUGIN,
    "version": Text("The plugin's version."),
    "command": Text("The file's name in the plugin directory. If omitted, the entry in the catalog is used."),
    "sha256": Text("The file's SHA-256, in hexadecimal."),
    "args": Texts("The plugin's arguments.", secret=True, if_empty=IfEmpty.NOTHING),
    "env": Texts("The plugin's variables, each as NAME=VALUE.", secret=True, if_empty=IfEmpty.NOTHING),
}


class PreflightPaths:
    """Serves `sys/import/preflight`, and this node's attempts."""

    def __init__(
        self,
        raft: RaftNode,
        network: PeerNetwork,
        barrier: Callable[[], Barrier],
        plugins: Sequence[Plugin],
        settings: Settings | None,
        devices: AuditDevices,
        runtime: Runtime,
    ) -> None:
        self._raft = raft
        self._network = network
        self._barrier = barrier
        self._probes = {(one.kind, one.type): resolve_hooks(one.engine).connection_probe for one in plugins}
        self._settings = settings
        self._devices = devices
        self._runtime = runtime
        self._attempts: dict[str, asyncio.Task[dict[str, str]]] = {}
        network.serve(_CALL, self._serve)

    def mounts(self) -> Sequence[SystemMount]:
        """Return the system mount."""
        read = node_operation(self._read, "Read the nodes, and what keeps this cluster from importing.")
        attempts = {
            "audit-device": node_operation(
                self._relay_device, "Have a node open an audit device, without writing an entry.", _AUDIT_DEVICE
            ),
            "connection": node_operation(self._relay, "Have a node log in to an external system.", _CONNECTION),
            "plugin": node_operation(self._relay, "Have a node complete a plugin's handshake.", _PLUGIN),
        }
        return [
            sys_mount(
                "import/preflight",
                "The checks of a new cluster before a cutover. They require a root token.",
                PathSpec("", {Operation.READ: read}, read.help, sudo=True),
                *(PathSpec(name, {Operation.UPDATE: spec}, spec.help, sudo=True) for name, spec in attempts.items()),
            )
        ]

    async def _read(self, ctx: ActionContext) -> Response:
        content = await find_content(await self._check_allowed(ctx))
        nodes = sorted(peer.member.node_id for peer in self._raft.status().peers)
        return Response(
            data={
                "nodes": nodes,
                "content": content,
                "forbids_insecure_settings": insecure.is_forbidden(),
                "tries_audit_devices": True,
            }
        )

    async def _relay_device(self, ctx: ActionContext) -> Response:
        await self._check_allowed(ctx)
        async with AsyncExitStack() as stack:
            if ctx.data["node_id"] != self._raft.status().node_id:
                with suppress(InvalidArgument):  # the node reports it
                    # As in an import, the leader holds the device open, to detect a file that several nodes share.
                    await stack.enter_async_context(self._devices.try_destination(self._to_device(ctx.data)))
            return await self._send(dict(ctx.data))

    async def _relay(self, ctx: ActionContext) -> Response:
        txn = await self._check_allowed(ctx)
        data = dict(ctx.data)
        if "config" not in data and not data["command"]:  # a follower's catalog may be behind
            if (entry := await catalog.select(txn, data["kind"], data["name"], data["version"])) is None:
                return Response(data={"outcome": "failed", "problem": "this version is not in the catalog"})
            data |= {"command": entry.command, "sha256": entry.sha256, "args": entry.args, "env": entry.env}
        return await self._send(data)

    async def _send(self, data: Mapping[str, Any]) -> Response:
        payload = json_codec.dumps(data).encode()
        try:
            if data["node_id"] == self._raft.status().node_id:
                result = await self._serve(data["node_id"], payload)
            else:
                result = await self._network.call(data["node_id"], _CALL, payload, timeout_s=_ATTEMPT_S)
        except Fatal:
            raise
        except HoldfastError as error:
            return Response(data={"outcome": "unknown", "problem": f"the node returned no result: {error.message}"})
        return Response(data=json_codec.loads(result))

    async def _check_allowed(self, ctx: ActionContext) -> Transaction:
        if ROOT_POLICY not in ctx.caller.token_policies:
            raise PermissionDenied("permission denied: a preflight requires a root token")
        txn = Transaction(self._raft, self._barrier())
        await check_not_drill(txn, "contacts no external system")
        state = await import_state(txn)
        if state.phase is Phase.ACTIVE or state.deactivated:
            raise FailedPrecondition("this cluster is past its cutover: run the preflight on a new cluster")
        return txn

    async def _serve(self, _caller: str, payload: bytes) -> bytes:
        """Make an attempt once, even if a change of leader makes the client repeat its request."""
        data = json_codec.loads(payload)
        if (attempt := self._attempts.get(data["attempt_id"])) is None:
            if len(self._attempts) >= _ATTEMPTS_MAX:
                raise Overloaded("this node has made too many attempts: retry in a few minutes")
            attempt = self._attempts[data["attempt_id"]] = asyncio.create_task(self._attempt(data))
            asyncio.get_running_loop().call_later(_KEPT_S, self._attempts.pop, data["attempt_id"])
        return json_codec.dumps(await shield(attempt)).encode()

    async def _attempt(self, data: Mapping[str, Any]) -> dict[str, str]:
        try:
            if "type" in data:
                async with self._devices.try_destination(self._to_device(data)) as problem:
                    return {"outcome": "failed" if problem else "passed", "problem": problem}
            await (self._connect(data) if "config" in data else check_handshake(self._settings, _to_entry(data)))
        except Fatal:
            raise
        except TimeoutError:
            return {"outcome": "unknown", "problem": "the server did not respond in time: check it and the firewall"}
        except (NothingDone, HoldfastError) as raised:
            error = raised.error if isinstance(raised, NothingDone) else raised
            outcome = "failed" if isinstance(error, Unavailable | InvalidArgument) else "rejected"
            if outcome == "failed" and is_caused_by(raised, TimeoutError):  # a server may delay its rejection
                outcome = "unknown"
            return {"outcome": outcome, "problem": error.message}
        return {"outcome": "passed", "problem": ""}

    def _to_device(self, data: Mapping[str, Any]) -> Device:
        return new_device(
            self._devices.types,
            type_name=data["type"],
            options=data["options"] or {},
            description="",
            uuid="",
            created="",
            is_import=True,
        )

    async def _connect(self, data: Mapping[str, Any]) -> None:
        if (probe := self._probes.get((data["kind"], data["name"]))) is None:
            raise InvalidArgument("this node cannot try the connections of this type", field="name")
        ctx = HandlerContext(
            operation=Operation.UPDATE,
            path=_NAME,
            fields={"name": _NAME},
            data=parse(data["config"], probe.fields),
            now=self._runtime.now(),
            random_bytes=self._runtime.random_bytes,
            compute=Threads(),
            vault_mode=True,
        )
        view = Transaction(self._raft, self._barrier()).view(ROOT.local(_NAME))
        with calling_for(_NAME, NODE, _CONNECT_S):
            await asyncio.wait_for(probe.run(ctx, view, Deadline(_CONNECT_S)), 2 * _CONNECT_S)


def _to_entry(data: Mapping[str, Any]) -> catalog.Entry:
    texts = {name: data[name] for name in ("kind", "name", "command", "sha256", "version")}
    return catalog.validated(catalog.Entry(**texts, args=tuple(data["args"]), env=tuple(data["env"])))

"""The engine that stands for every binary plugin, as a secrets engine and as an auth method."""

import asyncio
from collections.abc import Callable, Coroutine, Mapping, Sequence
from functools import partial
from typing import Any

import structlog

from holdfast.cluster.changes import IdlePause
from holdfast.cluster.leader_loop import PAUSE_S
from holdfast.core.binary import translation
from holdfast.core.binary.backends import Backends
from holdfast.core.binary.location import Location, connection_of
from holdfast.core.binary.translation import SECOND, data_of, plugin_error
from holdfast.core.mounts.table import BINARY_TYPE, BinaryPlugin, Kind, Mount, SpecialPaths
from holdfast.core.namespaces import cloud_identity
from holdfast.core.plugin import Field, HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView, Text
from holdfast.core.plugin.internal.context import Compute, run_without_thread
from holdfast.core.plugin.leasing import BINARY_PRIVATE_BYTES_MAX, ImportedLease, LeaseContext, RenewalRejected
from holdfast.core.plugin_host import catalog
from holdfast.core.request import Login, NewLease
from holdfast.core.tokens.entries import TokenEntry
from holdfast.proto.errors import FailedPrecondition, Fatal, HoldfastError, NotLeader, OutcomeUnknown, Unavailable
from holdfast.proto.v1 import plugin_backend_pb2 as pb

ROLLBACK_S = 60.0
"""The interval of a plugin's periodic work and write-ahead log rollback, in seconds."""

_TURN_S = 2.0
_HELP = "A binary plugin."

log = structlog.stdlib.get_logger(__name__)


class BinaryEngine:
    """Adapts binary plugins to the engine contract. `pipeline/binary_requests.py` runs their requests."""

    type = BINARY_TYPE
    help = _HELP
    imported_lease_fields: Mapping[str, Field] = {
        "internal_json": Text(
            "Internal data of the secret, as JSON.", required=True, secret=True, bytes_max=BINARY_PRIVATE_BYTES_MAX
        ),
        "data_json": Text(
            "Response that contained the secret, as JSON.", secret=True, bytes_max=BINARY_PRIVATE_BYTES_MAX
        ),
    }

    def __init__(self, backends: Backends) -> None:
        self.backends = backends
        self._due_s: dict[str, float] = {}
        self._rollbacks: dict[str, asyncio.Task[None]] = {}
        operation = OperationSpec(_defer, _HELP, free_form=True, writes=True, serialize=False)
        self._specs = {
            (sudo, is_public): PathSpec(
                "{path...}",
                dict.fromkeys(Operation, operation),
                _HELP,
                sudo=sudo,
                unauthenticated=is_public,
                exists=self._exists,
            )
            for sudo, is_public in ((False, False), (True, False), (False, True))
        }

    def paths(self) -> Sequence[PathSpec]:
        """Return no paths: the router calls `path_spec` instead."""
        return ()

    def path_spec(self, plugin: BinaryPlugin, path: str) -> PathSpec:
        """Return the declaration of a path. A root path is never public."""
        paths = plugin.paths or SpecialPaths()
        sudo = any(_matches(pattern, path) for pattern in paths.root)
        return self._specs[sudo, not sudo and any(_matches(pattern, path) for pattern in paths.unauthenticated)]

    def check_options(self, options: object) -> None:
        """Accept all options. The plugin receives them when it starts."""

    async def find(self, kind: Kind, name: str, version: str) -> BinaryPlugin | None:
        """Return the catalog's plugin for a mount, or None. version: "" for the default one."""
        entry = await catalog.select(self.backends.transaction(), kind.value, name, version)
        return None if entry is None else BinaryPlugin(name=name, version=entry.version)

    async def start(self, uuid: str) -> None:
        """Start a mount's plugin, or apply the mount's new settings to it."""
        await self.backends.get(await self._locate(uuid))

    async def _locate(self, uuid: str) -> Location:
        if (location := (await self.backends.locations()).get(uuid)) is None:
            raise FailedPrecondition("the mount was disabled during the request")
        return location

    async def _exists(self, ctx: HandlerContext, view: StorageView) -> bool:  # noqa: ARG002
        location = await self._locate(ctx.mount_uuid)
        backend, call = await self.backends.get(location), pb.BackendCall(request=location.client_request(ctx))
        try:
            reply = await backend.call("HandleExistenceCheck", call, pb.BackendExistence)
        except OutcomeUnknown:
            raise Unavailable("the mount's plugin did not respond: retry the request") from None
        if reply.HasField("error") and reply.error.kind != translation.UNSUPPORTED_PATH:
            is_users = reply.error.kind == translation.USER_ERROR
            raise plugin_error(reply.error.message, 400) if is_users else plugin_error("internal error", 500)
        return bool(reply.exists or not reply.is_checked)

    async def revoke(self, context: LeaseContext, view: StorageView, /) -> None:  # noqa: ARG002
        """Revoke a lease's secret."""
        data_of(await self._call_for_lease("revoke", context))

    async def renew(self, context: LeaseContext, view: StorageView, /) -> NewLease | None:
        """Renew a lease's secret."""
        if not await cloud_identity.is_allowed(view):
            raise RenewalRejected(cloud_identity.NO_PLUGINS)
        reply = await _once(context.compute, context.lease_id, partial(self._call_for_lease, "renew", context))
        try:
            data_of(reply, is_plain=True)
        except HoldfastError as error:
            raise RenewalRejected(f"the plugin did not renew the lease: {error.message}") from None
        if not reply.response.HasField("secret"):
            raise RenewalRejected("the plugin did not renew the lease: request a new secret")
        reply.response.data_json = context.private["data_json"]
        if context.increment_s:
            reply.response.secret.terms.ttl = 0  # as in Vault, the client's increment has priority
        return translation.lease_of(reply.response, _plugin_of(context))

    async def _call_for_lease(self, operation: str, context: LeaseContext) -> pb.BackendReply:
        location = (await self.backends.locations()).get(context.mount_uuid) or _disabled_mount(context)
        secret = pb.BackendSecret(internal_json=context.private["internal_json"], lease_id=context.lease_id)
        secret.terms.renewable, secret.terms.increment = True, context.increment_s * SECOND
        secret.terms.ttl = context.ttl_s * SECOND
        secret.terms.issued.FromDatetime(context.issued)
        request = location.request(operation, context.path, secret=secret, data_json=context.private["data_json"])
        return await (await self.backends.get(location, is_revocation=operation == "revoke")).handle(request)

    async def import_lease(self, lease: ImportedLease, view: StorageView, /) -> Mapping[str, Any]:  # noqa: ARG002
        """Return the private data of a lease from Vault."""
        assert lease.plugin is not None, "only a plugin mount has this type"
        response = pb.BackendResponse(data_json=lease.data["data_json"] or "null")
        response.secret.internal_json = lease.data["internal_json"]
        return translation.lease_of(response, lease.plugin).private

    async def renew_login(self, ctx: HandlerContext, entry: TokenEntry) -> Login | None:
        """Return the login that the plugin grants to a token's holder now, or None."""
        location = await self._locate(entry.mount)
        auth = translation.auth_of(entry, ctx.data.get("increment") or 0)
        connection = connection_of(ctx.remote_address, ctx.certificates)
        request = location.request("renew", entry.path.removeprefix(location.path), auth=auth, connection=connection)
        backend = await self.backends.get(location)
        reply = await _once(ctx.compute, entry.accessor, partial(backend.handle, request))
        data_of(reply)
        return translation.login_of(reply.response.auth) if reply.response.HasField("auth") else None

    async def turn(self) -> float:
        """On the leader, begin the periodic work that is due and stop unused plugins. Return the pause in seconds."""
        if not self.backends.consensus.leader_term():
            return IdlePause(PAUSE_S)
        now_s, locations = self.backends.runtime.monotonic(), await self.backends.locations()
        await self.backends.stop_unused()
        self._due_s = {uuid: self._due_s.get(uuid, now_s) for uuid in locations}
        self._rollbacks = {uuid: task for uuid, task in self._rollbacks.items() if not task.done()}
        for uuid, location in locations.items():
            if self._due_s[uuid] <= now_s and uuid not in self._rollbacks and await self.backends.may_run(location):
                self._due_s[uuid] = now_s + ROLLBACK_S
                self._rollbacks[uuid] = asyncio.create_task(self._roll_back(location))
        return _TURN_S if locations or self.backends.is_running_any else IdlePause(_TURN_S)

    async def _roll_back(self, location: Location) -> None:
        try:
            if not await self.backends.is_allowed(location):
                return
            reply = await (await self.backends.get(location)).handle(location.request("rollback", ""))
            if reply.error.kind != translation.UNSUPPORTED_OPERATION:
                data_of(reply)
        except Fatal as error:
            self.backends.runtime.on_fatal(error)
        except HoldfastError as error:
            log.warning("periodic_work_failed", engine=location.plugin.name, error=error.reason, again_s=ROLLBACK_S)


async def _defer(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    return Response(for_plugin=True)


async def _once(
    compute: Compute, name: str, call: Callable[[], Coroutine[Any, Any, pb.BackendReply]]
) -> pb.BackendReply:
    """Make a call once for each request, however often its handler is evaluated."""
    calls: list[asyncio.Task[pb.BackendReply]] = await compute(run_without_thread, _new_list, name)
    if not calls:
        calls.append(asyncio.create_task(call()))
    try:
        return await calls[0]
    except NotLeader:  # the plugin was not called
        calls.clear()
        raise


def _new_list(name: str) -> list[Any]:  # noqa: ARG001  (the key under which the list is memoized)
    return []


def _matches(pattern: str, path: str) -> bool:
    """Match a special path: "+" is one segment, and a final "*" is any suffix."""
    names, wanted = path.split("/"), pattern.removesuffix("*").split("/")
    if pattern.endswith("*") and len(names) >= len(wanted):
        last = len(wanted) - 1
        names = [*names[:last], names[last][: len(wanted[last])]]
    return len(names) == len(wanted) and all(one in ("+", name) for one, name in zip(wanted, names, strict=True))


def _plugin_of(context: LeaseContext) -> BinaryPlugin:
    private = context.private
    return BinaryPlugin(name=private["plugin"], version=private["version"], backend_uuid=private["backend_uuid"])


def _disabled_mount(context: LeaseContext) -> Location:
    plugin, is_local = _plugin_of(context), context.mount_view.startswith("local/")
    mount = Mount(
        type=BINARY_TYPE,
        uuid=context.mount_uuid,
        created="",
        options=dict(context.options),
        local=is_local,
        plugin=plugin,
    )
    return Location(mount, plugin, context.lease_id.rpartition(f"{context.path}/")[0], context.mount_view, None)

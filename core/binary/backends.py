"""The plugins of the leader's mounts: sets each new process up for its mount, and calls it."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

import msgspec
import structlog
from google.protobuf.message import DecodeError

from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.common import json_codec
from holdfast.core.background.mount_index import MountIndex, Tables
from holdfast.core.binary.callbacks import Callbacks
from holdfast.core.binary.location import Location
from holdfast.core.binary.storage import PluginStorage
from holdfast.core.binary.system_view import SystemView
from holdfast.core.http_settings import SETTINGS_PATH, decode_settings
from holdfast.core.imports.state import check_activated, is_activated
from holdfast.core.mounts.table import (
    MOUNTS_NAME,
    BinaryPlugin,
    Kind,
    SpecialPaths,
    check_table_size,
    encode_next_table,
    mount_table,
)
from holdfast.core.namespaces import cloud_identity
from holdfast.core.plugin import records
from holdfast.core.plugin.helpers.times import LONGEST_TTL_S
from holdfast.core.plugin_host.connection import Connection
from holdfast.core.plugin_host.permit import current_permit
from holdfast.core.plugin_host.plugin_host import PluginHost
from holdfast.core.plugin_host.rpc import RpcError
from holdfast.proto.errors import FailedPrecondition, NotLeader, OutcomeUnknown, Overloaded, Unavailable
from holdfast.proto.v1 import plugin_backend_pb2 as pb
from holdfast.storage.barrier import Barrier
from holdfast.storage.transaction import Transaction
from holdfast.storage.view import View

CALL_S = 90.0
"""The time after which a plugin that has not responded is restarted, in seconds. It is Vault's request timeout."""

CALLS_MAX = 256
"""The limit on concurrent calls to the plugin of one mount."""

HEADERS_MAX = 256
"""The limit on the distinct names of passthrough headers in a cluster."""

_DESCRIPTION_BYTES_MAX = 1024 * 1024
_TYPES = {Kind.SECRET: 1, Kind.AUTH: 2}
_WITHHELD_HEADERS = frozenset(("x-vault-token", "x-holdfast-token", "x-vault-mfa", "x-holdfast-mfa"))

log = structlog.stdlib.get_logger(__name__)


@dataclass(eq=False, repr=False)
class Backend:
    """The running plugin of one mount."""

    connection: Connection
    storage: PluginStorage
    location: Location
    """The mount as it was when the process started."""
    is_secondary: bool
    paths: SpecialPaths = field(default_factory=SpecialPaths)
    headers: tuple[str, ...] = ()
    """The mount's passthrough headers that the gateways are known to collect."""
    is_used: bool = True
    """Whether the plugin was requested since the last search for unused ones."""

    def describe(self, plugin: BinaryPlugin) -> BinaryPlugin:
        """Return a mount's plugin with the special paths, the version and the checksum of this process."""
        if self.is_secondary:  # during an upgrade, it would keep replacing the primary's version
            return msgspec.structs.replace(plugin, paths=self.paths)
        entry = self.connection.entry
        return msgspec.structs.replace(
            plugin, paths=self.paths, running_version=entry.version, running_sha256=entry.sha256
        )

    async def call(self, method: str, argument: Any, reply: Any) -> Any:
        """Call the plugin once. Raises Overloaded before the call, and OutcomeUnknown if it does not respond."""
        if self.connection.calls >= CALLS_MAX:
            raise Overloaded("too many requests are waiting for this mount's plugin: retry shortly")
        try:
            result = await self.connection.call(f"/pb.Backend/{method}", argument.SerializeToString(), CALL_S)
            return reply.FromString(result)
        except RpcError as error:
            problem = error.code.name
        except DecodeError:
            problem = "invalid message"
        raise OutcomeUnknown(f"the plugin did not respond ({problem}): check the result before repeating the request")

    async def handle(self, request: pb.BackendRequest) -> pb.BackendReply:
        """Run a request."""
        reply: pb.BackendReply = await self.call("HandleRequest", pb.BackendCall(request=request), pb.BackendReply)
        return reply


@dataclass(eq=False, repr=False, kw_only=True)
class Backends:
    """Provides each mount's plugin. The host ends the processes when the node is sealed or loses leadership."""

    host: PluginHost
    consensus: Consensus
    barrier: Callable[[], Barrier]
    index: MountIndex
    runtime: Runtime
    is_secondary: Callable[[], bool]
    check_side_effects: Callable[[], None]
    cluster_id: Callable[[], str]
    longest_ttl_s: int = LONGEST_TTL_S
    default_ttl_s: int = 0
    _running: dict[str, Backend] = field(default_factory=dict)
    _locations: tuple[Tables, Mapping[str, Location]] | None = None

    def __post_init__(self) -> None:
        self.index.on_clear(self._clear)

    def _clear(self) -> None:
        self._locations = None
        self._running = {uuid: backend for uuid, backend in self._running.items() if not backend.connection.closed}

    def transaction(self) -> Transaction:
        """Begin a transaction on the local state."""
        return Transaction(self.consensus, self.barrier())

    async def locations(self) -> Mapping[str, Location]:
        """Return the enabled plugin mounts of all namespaces, by UUID. Raises NotLeader."""
        if not self.consensus.leader_term():
            raise NotLeader("this node is not the leader", details={"leader_id": self.consensus.leader_id()})
        tables = await self.index.tables()
        if self._locations is None or self._locations[0] is not tables:
            found = {
                mount.uuid: Location.of(scope, path, mount)
                for scope, table in tables.mounts.items()
                for path, mount in table.mounts.items()
                if mount.plugin is not None
            }
            self._locations = tables, found
        return self._locations[1]

    async def may_run(self, location: Location) -> bool:
        """Return whether this cluster runs a mount's plugin."""
        return (location.mount.local or not self.is_secondary()) and await is_activated(self.transaction())

    async def is_allowed(self, location: Location) -> bool:
        """Return whether a mount's namespace may use its plugin for more than revocations."""
        return await cloud_identity.is_allowed(View(self.transaction(), location.prefix))

    async def get(self, location: Location, *, is_revocation: bool = False) -> Backend:
        """Return a mount's running plugin. Raises a HoldfastError if this node must not or cannot run it."""
        if not (is_revocation or await self.is_allowed(location)):
            raise FailedPrecondition(cloud_identity.NO_PLUGINS)
        if self.is_secondary() and not location.mount.local:
            raise FailedPrecondition(
                "a secondary runs binary plugins only for local mounts: send the request to the primary"
            )
        self.check_side_effects()
        location = await self._stop_outdated(location)
        mount = location.mount
        plugin = location.plugin
        set_up = partial(self._set_up, location)
        backend: Backend = await self.host.connect(mount.uuid, mount.kind.value, plugin.name, plugin.version, set_up)
        self._running[mount.uuid], backend.is_used = backend, True
        is_published = (
            plugin == backend.describe(plugin) and mount.config.passthrough_request_headers == backend.headers
        )
        if location.scope is not None and not is_published:
            try:
                await backend.storage.update(partial(_publish, backend, location))
            except OutcomeUnknown:
                raise Unavailable("the plugin's paths could not be stored: retry the request") from None
            backend.headers = mount.config.passthrough_request_headers
        return backend

    @property
    def is_running_any(self) -> bool:
        """Whether a plugin was started and not stopped since."""
        return bool(self._running)

    async def stop_unused(self) -> None:
        """Stop the plugins that this cluster must not run, and those that may only revoke once they are idle."""
        locations = await self.locations()
        for uuid, backend in list(self._running.items()):
            only_revokes = uuid not in locations or not await self.is_allowed(backend.location)
            is_idle, backend.is_used = not (backend.is_used or backend.connection.is_busy), False
            if (only_revokes and is_idle) or backend.is_secondary != self.is_secondary():
                await self._stop(backend)

    async def _stop_outdated(self, location: Location) -> Location:
        """Stop a mount's process if it has earlier settings, and return the location whose plugin must run.

        A request may have been admitted before a tune, so only the current mount table can replace a process.
        """
        running = self._running.get(location.mount.uuid)
        if running is None:
            return await self._refresh(location)
        if not await self._is_current(running, location):
            location = await self._refresh(location)
            if not await self._is_current(running, location):
                await self._stop(running)
                return await self._refresh(location)
        if location.scope is None:  # its leases may name several versions
            return replace(location, plugin=running.location.plugin)
        return location

    async def _refresh(self, location: Location) -> Location:
        """Return a mount's current location. A disabled mount whose version is deregistered gets the default one."""
        if current := (await self.locations()).get(location.mount.uuid):
            return current
        plugin = location.plugin
        if self.host.lookup(location.mount.kind.value, plugin.name, plugin.version) is None:
            return replace(location, plugin=msgspec.structs.replace(plugin, version=""))
        return location

    async def _is_current(self, backend: Backend, location: Location) -> bool:
        before = backend.location
        is_same = (before.mount.options, before.plugin.version) == (location.mount.options, location.plugin.version)
        is_same = (is_same or location.scope is None) and backend.is_secondary == self.is_secondary()
        return is_same and await backend.storage.is_owner()

    async def _stop(self, backend: Backend) -> None:
        uuid = backend.location.mount.uuid
        if await backend.storage.is_owner():
            await backend.connection.finish_calls()
        if not backend.connection.closed:  # otherwise the mount may already have a new process
            self.host.release(uuid)
        if self._running.get(uuid) is backend:
            del self._running[uuid]

    async def _set_up(self, location: Location, connection: Connection) -> Backend:
        has_permit = current_permit() is not None
        if not has_permit:
            await check_activated(self.transaction())
        only_revokes = has_permit or not await self.is_allowed(location)
        owner = self.runtime.random_bytes(16)
        storage = PluginStorage(self.consensus, self.barrier, location.prefix, owner, lambda: connection.closed)
        system = SystemView(
            location=location,
            locations=self.locations,
            storage=storage,
            runtime=self.runtime,
            longest_ttl_s=self.longest_ttl_s,
            default_ttl_s=self.default_ttl_s,
            cluster_id=self.cluster_id(),
            is_secondary=self.is_secondary(),
        )
        backend = Backend(connection, storage, location, system.is_secondary)
        try:
            await storage.claim()
            await _configure(backend, await connection.serve(Callbacks(storage, system, self.runtime.on_fatal).serve))
            if not only_revokes:  # a plugin starts its own rotations when it is initialized
                await _initialize(backend)
        except OutcomeUnknown:
            raise Unavailable("the mount's plugin did not start: check the node's log") from None
        return backend


async def _configure(backend: Backend, broker_id: int) -> None:
    location, nothing = backend.location, pb.BackendEmpty()
    mount, plugin = location.mount, location.plugin
    options = {**mount.options, "plugin_name": plugin.name, "plugin_type": mount.kind, "plugin_version": plugin.version}
    setup = pb.BackendSetup(broker_id=broker_id, options=options, mount_uuid=plugin.backend_uuid or mount.uuid)
    if problem := (await backend.call("Setup", setup, pb.BackendText)).text:
        raise FailedPrecondition(f"the plugin rejected its setup: {problem}")
    backend.connection.shutdown_method = "/pb.Backend/Cleanup"
    if (await backend.call("Type", nothing, pb.BackendNumber)).number != _TYPES[mount.kind]:
        raise FailedPrecondition(f"the plugin is not of the type {mount.kind}: register it with its own type")
    paths = (await backend.call("SpecialPaths", nothing, pb.BackendSpecialPaths)).paths
    backend.paths = SpecialPaths(root=tuple(paths.root), unauthenticated=tuple(paths.unauthenticated))
    backend.storage.local_prefixes = tuple(prefix.removesuffix("*") for prefix in paths.local_storage)


async def _initialize(backend: Backend) -> None:
    location = backend.location
    plugin = location.plugin
    if (await backend.call("Initialize", pb.BackendEmpty(), pb.BackendInitialized)).HasField("error"):
        log.warning("plugin_initialization_failed", plugin=plugin.name)  # the mount must stay usable, to be repaired
    if location.scope is not None:
        prefix = json_codec.dumps({"requestResponsePrefix": plugin.name})
        description = (await backend.handle(location.request("help", "", data_json=prefix))).response.data_json.encode()
        await backend.storage.store_description(description if len(description) <= _DESCRIPTION_BYTES_MAX else b"{}")


async def _publish(backend: Backend, location: Location, txn: Transaction) -> None:
    """Store what every node needs to receive the mount's requests: the running plugin and its passthrough headers."""
    assert location.scope is not None, "a disabled mount receives no requests"
    table, headers = await mount_table(txn, location.scope), location.mount.config.passthrough_request_headers
    for path, mount in table.mounts.items():
        if mount.uuid == location.mount.uuid and mount.plugin and mount.plugin != backend.describe(mount.plugin):
            changed = msgspec.structs.replace(mount, plugin=backend.describe(mount.plugin))
            record = await encode_next_table(txn, location.scope, {**table.mounts, path: changed})
            check_table_size(record, "the mount table", "disable a mount, or use another namespace")
            txn.put(location.scope.shared(MOUNTS_NAME), record)
    settings = decode_settings(await txn.get(SETTINGS_PATH))
    if added := {name.lower() for name in headers} - _WITHHELD_HEADERS - {*settings.plugin_headers}:
        names = (*settings.plugin_headers, *sorted(added))
        if len(names) > HEADERS_MAX:
            raise FailedPrecondition(
                f"plugins can receive {HEADERS_MAX} header names: change passthrough_request_headers"
            )
        records.save(txn, SETTINGS_PATH, msgspec.structs.replace(settings, plugin_headers=names))

"""The gRPC services that a plugin calls: its storage and the system view."""

from collections.abc import Awaitable, Callable, Mapping
from typing import Any

from google.protobuf.message import DecodeError
from grpc import StatusCode

from holdfast.core.binary.storage import PluginStorage
from holdfast.core.binary.system_view import SystemView
from holdfast.core.plugin_host.rpc import RpcError
from holdfast.proto.errors import Fatal, HoldfastError
from holdfast.proto.v1 import plugin_backend_pb2 as pb

VAULT_VERSION = "1.21.0"
_PERFORMANCE_SECONDARY, _REPLICATION_DISABLED = 2, 0

type _Method = tuple[Any, Callable[[Any], Awaitable[Any]]]
"""The class of a method's argument, and its implementation."""


class Callbacks:
    """Serves one plugin process. A method that is not listed here returns an error that names it."""

    def __init__(self, storage: PluginStorage, system: SystemView, on_fatal: Callable[[Fatal], object]) -> None:
        self._storage, self._on_fatal = storage, on_fatal
        self._methods: Mapping[str, _Method] = {
            "/pb.Storage/Get": (pb.BackendText, self._get),
            "/pb.Storage/List": (pb.BackendText, self._list),
            "/pb.Storage/Put": (pb.BackendRecord, self._put),
            "/pb.Storage/Delete": (pb.BackendText, self._delete),
            "/pb.SystemView/DefaultLeaseTTL": (pb.BackendEmpty, system.default_ttl),
            "/pb.SystemView/MaxLeaseTTL": (pb.BackendEmpty, system.max_ttl),
            "/pb.SystemView/GeneratePasswordFromPolicy": (pb.BackendText, system.password),
            "/pb.SystemView/EntityInfo": (pb.BackendText, system.entity),
            "/pb.SystemView/GroupsForEntity": (pb.BackendText, system.groups),
            "/pb.SystemView/ResponseWrapData": (pb.BackendWrap, system.wrap),
            "/pb.SystemView/ClusterInfo": _constant(pb.BackendCluster(id=system.cluster_id)),
            "/pb.SystemView/Tainted": _constant(pb.BackendNumber(number=int(system.location.scope is None))),
            "/pb.SystemView/CachingDisabled": _constant(pb.BackendNumber()),
            "/pb.SystemView/MlockEnabled": _constant(pb.BackendNumber()),
            "/pb.SystemView/LocalMount": _constant(pb.BackendNumber(number=int(system.location.mount.local))),
            "/pb.SystemView/ReplicationState": _constant(
                pb.BackendNumber(number=_PERFORMANCE_SECONDARY if system.is_secondary else _REPLICATION_DISABLED)
            ),
            "/pb.SystemView/PluginEnv": _constant(pb.BackendEnvironment(version=pb.BackendText(text=VAULT_VERSION))),
            # No job can have been registered. As in Vault, a plugin may still remove one whenever it is configured.
            "/pb.SystemView/DeregisterRotationJob": _constant(pb.BackendEmpty()),
            # Notifications are discarded, because a plugin's request would otherwise fail after it took effect.
            "/pb.Events/SendEvent": _constant(pb.BackendEmpty()),
            "/pb.Observations/RecordObservation": _constant(pb.BackendEmpty()),
        }

    async def serve(self, name: str, argument: bytes) -> bytes:
        """Return the encoded result of a call. Raises RpcError."""
        if name not in self._methods:
            raise RpcError(StatusCode.UNIMPLEMENTED, f"Holdfast does not support the plugin call {name}")
        message, method = self._methods[name]
        try:
            result: bytes = (await method(message.FromString(argument))).SerializeToString()
        except DecodeError:
            raise RpcError(StatusCode.INVALID_ARGUMENT, f"the argument of {name} cannot be decoded") from None
        except HoldfastError as error:
            if isinstance(error, Fatal):
                self._on_fatal(error)
            raise RpcError(StatusCode[error.grpc_code], error.message) from None
        return result

    async def _get(self, key: pb.BackendText) -> pb.BackendRecord:
        value = await self._storage.get(key.text)
        return pb.BackendRecord(entry=None if value is None else pb.BackendRecord.Entry(key=key.text, value=value))

    async def _list(self, prefix: pb.BackendText) -> pb.BackendKeys:
        return pb.BackendKeys(keys=await self._storage.keys(prefix.text))

    async def _put(self, record: pb.BackendRecord) -> pb.BackendEmpty:
        await self._storage.write(record.entry.key, record.entry.value)
        return pb.BackendEmpty()

    async def _delete(self, key: pb.BackendText) -> pb.BackendEmpty:
        await self._storage.write(key.text, None)
        return pb.BackendEmpty()


def _constant(reply: object) -> _Method:
    async def method(_: object) -> object:
        return reply

    return pb.BackendEmpty, method

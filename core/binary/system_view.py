"""The system view: what a plugin may ask about its mount and its namespace."""

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass

from holdfast.cluster.runtime import Runtime
from holdfast.core.binary.location import Location
from holdfast.core.binary.storage import PluginStorage
from holdfast.core.binary.translation import SECOND, json_object, seconds
from holdfast.core.identity import identity_prefix
from holdfast.core.identity.directory import Directory
from holdfast.core.identity.external_groups import memberships_of
from holdfast.core.identity.provisional import find_entity
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import MountConfig, mount_table
from holdfast.core.policy.passwords import generate_password
from holdfast.core.request import Response
from holdfast.core.wrapping import wrap
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, Unimplemented
from holdfast.proto.v1 import plugin_backend_pb2 as pb

_WRAP_PATH = "sys/wrapping/wrap"


@dataclass(frozen=True, kw_only=True, repr=False)
class SystemView:
    """Serves one plugin process. Each method takes and returns the messages of its gRPC call."""

    location: Location
    locations: Callable[[], Awaitable[Mapping[str, Location]]]
    """Returns all plugin mounts with their current settings, by UUID."""
    storage: PluginStorage
    runtime: Runtime
    longest_ttl_s: int
    default_ttl_s: int
    cluster_id: str
    is_secondary: bool

    async def default_ttl(self, _: object) -> pb.BackendNumber:
        """Return the default TTL of the mount's leases."""
        ttl_s = (await self._config()).default_lease_ttl_s or self.default_ttl_s or self.longest_ttl_s
        return pb.BackendNumber(number=ttl_s * SECOND)

    async def max_ttl(self, _: object) -> pb.BackendNumber:
        """Return the maximum TTL of the mount's leases."""
        return pb.BackendNumber(number=((await self._config()).max_lease_ttl_s or self.longest_ttl_s) * SECOND)

    async def password(self, policy: pb.BackendText) -> pb.BackendText:
        """Generate a password from one of the namespace's password policies."""
        txn = await self.storage.transaction()
        return pb.BackendText(text=await generate_password(txn, self._scope, self.runtime.random_bytes, policy.text))

    async def entity(self, entity_id: pb.BackendText) -> pb.BackendEntityInfo:
        """Return an entity of the mount's namespace, with its aliases."""
        txn, info = await self.storage.transaction(), pb.BackendEntityInfo()
        if not entity_id.text or (entity := await find_entity(txn, self._scope, entity_id.text)) is None:
            return info
        mounts = (await mount_table(txn, self._scope)).mounts.values()
        types = {mount.accessor: mount.type_name for mount in mounts}
        aliases = [
            pb.BackendAlias(
                id=alias.id,
                name=alias.name,
                mount_accessor=alias.mount_accessor,
                mount_type=types.get(alias.mount_accessor, ""),
                metadata=alias.metadata,
                custom_metadata=alias.custom_metadata,
                namespace_id=self._scope.id,
            )
            for alias in entity.aliases
        ]
        return pb.BackendEntityInfo(
            entity=info.Entity(
                id=entity.id,
                name=entity.name,
                aliases=aliases,
                metadata=entity.metadata,
                disabled=entity.disabled or entity.removed,
                namespace_id=self._scope.id,
            )
        )

    async def groups(self, entity_id: pb.BackendText) -> pb.BackendGroups:
        """Return the direct and inherited groups of an entity of the mount's namespace."""
        directory = Directory((await self.storage.transaction()).view(identity_prefix(self._scope)))
        entity, reply = await directory.moved(entity_id.text) if entity_id.text else None, pb.BackendGroups()
        for group in (await memberships_of(directory, entity)).current if entity else ():
            reply.groups.add(id=group.id, name=group.name, metadata=group.metadata, namespace_id=self._scope.id)
        return reply

    async def wrap(self, request: pb.BackendWrap) -> pb.BackendWrapped:
        """Store data under a new wrapping token."""
        if request.as_jwt:
            raise Unimplemented("Holdfast does not support wrapping tokens in the JWT format")
        if not (ttl_s := seconds(request.ttl)):
            raise InvalidArgument("the wrap TTL must be positive", field="wrap_ttl")
        now, data = self.runtime.now(), json_object(request.data_json)
        wrapped = await self.storage.update(
            lambda txn: wrap(
                txn,
                Response(data=data),
                scope=self._scope,
                path=_WRAP_PATH,
                ttl_s=ttl_s,
                now=now,
                random_bytes=self.runtime.random_bytes,
            )
        )
        info = wrapped.wrap_info or {}
        token = pb.BackendWrapped.Token(
            ttl=ttl_s * SECOND, token=info["token"], accessor=info["accessor"], creation_path=_WRAP_PATH
        )
        token.created.FromDatetime(now)
        return pb.BackendWrapped(token=token)

    @property
    def _scope(self) -> Scope:
        if self.location.scope is None:
            raise FailedPrecondition("the mount is disabled, so its plugin can use only its own storage")
        return self.location.scope

    async def _config(self) -> MountConfig:
        return (await self.locations()).get(self.location.mount.uuid, self.location).mount.config

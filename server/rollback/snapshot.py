"""A Holdfast snapshot, decrypted in memory. The plug-ins' own handlers read it, as they would for Vault's API."""

from collections.abc import AsyncIterator, Mapping, Sequence
from datetime import UTC, datetime
from functools import partial
from typing import Any

import msgspec

from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal import shamir, shares
from holdfast.cluster.seal.providers import envelope, records
from holdfast.cluster.seal.providers.contract import ProviderError
from holdfast.cluster.seal.providers.credentials import Credentials
from holdfast.cluster.seal.providers.processes import ProviderProcesses
from holdfast.cluster.seal.providers.requests import ProviderRequest
from holdfast.cluster.seal.records import decode_config
from holdfast.core.mounts.moved_keys import follow_moves
from holdfast.core.mounts.router import Route, Router, SystemMount
from holdfast.core.mounts.scope import ROOT, Scope
from holdfast.core.mounts.table import Kind, Mount, MountTable, find_mount_table
from holdfast.core.pipeline.contexts import view_of
from holdfast.core.plugin import Caller, Field, HandlerContext, Operation, PathSpec, StorageView
from holdfast.core.plugin.internal.hooks import hooks_by_type
from holdfast.core.plugin.names import scan
from holdfast.core.policy.engine import policy_mounts
from holdfast.core.policy.passwords import password_mounts
from holdfast.core.policy.store import StoredPolicies
from holdfast.core.quotas.engine import quota_mounts
from holdfast.core.request import Request
from holdfast.core.sys.system import system_mounts
from holdfast.core.tokens import ROOT_POLICY
from holdfast.core.tokens.batch import BatchTokens
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound
from holdfast.server import plugins
from holdfast.server.rollback.ended_entities import EndedEntities
from holdfast.server.snapshots.loaded import LoadedFile
from holdfast.storage.barrier import Barrier
from holdfast.storage.keyring import Keyring
from holdfast.storage.transaction import Transaction

_NO_RECORDS = ROOT.mount("00000000-0000-0000-0000-000000000000")
_ROOT = Caller(policies=(ROOT_POLICY,), token_policies=(ROOT_POLICY,), sudo=True)


def root_key_from_shares(file: LoadedFile, texts: Sequence[str]) -> bytes:
    """Combine key shares. Raises ShareRejected or InvalidArgument."""
    config = decode_config(file.head.seal)
    decoded = {share.x: share for share in map(shares.decode, texts)}
    if any(share.set_id != config.set_id for share in decoded.values()):
        raise InvalidArgument("a key share is not from the set that the cluster had when the snapshot was taken")
    if len(decoded) < config.threshold:
        raise InvalidArgument(f"the snapshot needs {config.threshold} different key shares, but got {len(decoded)}")
    return config.unwrap(shamir.combine([share.core for share in decoded.values()][: config.threshold]))


async def root_key_from_providers(file: LoadedFile, credentials: Mapping[str, Credentials]) -> bytes:
    """Decrypt the root key with the first seal provider that can. Raises FailedPrecondition."""
    stored, problems = await file.records.get(records.PROVIDERS_KEY), []
    providers = records.decode(stored.value).providers if stored else ()
    for provider in (wrap for record in providers for wrap in record.list_wraps()):
        if provider.name in credentials:
            binding = provider.binding(file.head.metadata.cluster_id)
            try:
                request = ProviderRequest(
                    name=provider.name,
                    type=provider.type,
                    parameters=dict(provider.parameters),
                    credentials=credentials[provider.name],
                    operation="unwrap",
                    data=envelope.sealed_key(provider.wrap),
                    binding=binding,
                )
                return envelope.unseal(provider.wrap, await ProviderProcesses().run(request), binding)
            except ProviderError as error:
                problems.append(f"{provider.name}: {error.message}")
    reason = "; ".join(problems) or "the configuration has none of the snapshot's providers"
    raise FailedPrecondition(f"no seal provider decrypts the snapshot ({reason}): use the key shares instead")


class Snapshot:
    """The state of a cluster. Reading it starts no background job and contacts nothing."""

    def __init__(self, file: LoadedFile, root_key: bytes, runtime: Runtime) -> None:
        self.metadata = file.head.metadata
        self.is_of_secondary = file.head.replication is not None and file.head.replication.following is not None
        self.runtime = runtime
        self._file = file
        self._barrier = Barrier(Keyring.unwrap(file.head.keyring, root_key, file.head.retained), runtime.random_bytes)
        self._tables: dict[Scope, MountTable] = {}
        self._ended: EndedEntities | None = None
        loaded, batch = plugins.load(()), BatchTokens(lambda: self._barrier)
        engines, methods = plugins.served(loaded, "secret"), plugins.served(loaded, "auth")
        self._engines = {Kind.SECRET: engines, Kind.AUTH: methods}
        self._hooks = {kind: hooks_by_type(plugins) for kind, plugins in self._engines.items()}
        self._system = [
            *system_mounts(engines, methods, batch),
            *password_mounts(),
            *quota_mounts(_NO_LEASE_COUNTS),
        ]

        def complete(router: Router) -> Sequence[SystemMount]:
            self._system += policy_mounts(StoredPolicies(), batch, router.find)
            return self._system

        self._router = Router(engines, complete, methods)

    def transaction(self) -> Transaction:
        """Begin a transaction. It retains what it has read, so use a new one for each object."""
        return Transaction(self._file.records, self._barrier)

    async def mounts(self, scope: Scope) -> MountTable:
        """Return the mounts of a namespace."""
        if scope not in self._tables:
            self._tables[scope] = await find_mount_table(self.transaction(), scope) or MountTable({})
        return self._tables[scope]

    async def ended_entities(self) -> EndedEntities:
        """Return the entities whose tokens and leases have ended, even if the leader had not revoked them yet."""
        if self._ended is None:
            self._ended = await EndedEntities.load(self.transaction())
        return self._ended

    async def record(self, path: str) -> dict[str, Any]:
        """Return the attributes of a stored record, or none if it does not exist."""
        stored = await self.transaction().get(path)
        return {} if stored is None else dict(msgspec.msgpack.decode(stored))

    async def walk(self, prefix: str, folder: str) -> AsyncIterator[str]:
        """Yield the relative names of all records below a folder of a storage prefix."""
        async for name in scan(self.transaction().view(prefix), folder):
            if name.endswith("/"):
                async for below in self.walk(prefix, f"{folder}/{name[:-1]}"):
                    yield name + below
            else:
                yield name

    async def read(self, scope: Scope, path: str, *, is_new_mount: bool = False) -> dict[str, Any] | None:
        """Return what a read of an API path returns, or None. is_new_mount: as if its mount had no records."""
        try:
            return await self._handle(scope, Operation.READ, path, {}, _NO_RECORDS if is_new_mount else "")
        except NotFound, FailedPrecondition, InvalidArgument:  # some plug-ins use Vault's status for "missing"
            return None

    async def names(self, scope: Scope, path: str) -> list[str]:
        """List an API path and its subfolders."""
        names, after = list[str](), ""
        while True:
            try:
                page = (await self._handle(scope, Operation.LIST, path, {"after": after} if after else {})) or {}
            except NotFound:
                break
            if not (keys := [key for key in page.get("keys") or () if key > after]):
                break
            for key in keys:
                names += (
                    [key + name for name in await self.names(scope, f"{path}/{key[:-1]}")] if key[-1] == "/" else [key]
                )
            after = max(keys)
        return names

    async def fields(self, scope: Scope, path: str) -> Mapping[str, Field]:
        """Return the parameters of a write to an API path."""
        operations = self._router.find(await self.mounts(scope), path, Operation.UPDATE, scope).spec.operations
        return (operations.get(Operation.UPDATE) or operations[Operation.CREATE]).fields

    async def paths(self, scope: Scope) -> dict[str, Sequence[PathSpec]]:
        """Return the path declarations of each mount of a namespace, including the built-in mounts."""
        paths = {mount.path: mount.engine.paths() for mount in self._system}
        for path, mount in (await self.mounts(scope)).mounts.items():
            if engine := self._engines[mount.kind].get(mount.type):
                variant = self._hooks[mount.kind][mount.type].variant
                paths[path] = (engine if variant is None else variant(mount.options)).paths()
        return paths

    def first_segments(self, mount: Mount) -> set[str]:
        """Return the literal segments with which a mount's paths begin."""
        return {first for pattern in self._router.patterns(mount) for first in pattern.segments[:1] if first}

    async def context(self, scope: Scope, path: str) -> tuple[HandlerContext, StorageView]:
        """Return the inputs of a handler that reads an API path."""
        route = self._router.route(await self.mounts(scope), Request(operation=Operation.READ, path=path), scope)
        return self._context(scope, Operation.READ, route), view_of(self.transaction(), route)

    async def _handle(
        self, scope: Scope, operation: Operation, path: str, data: Mapping[str, Any], prefix: str = ""
    ) -> dict[str, Any] | None:
        request = Request(operation=operation, path=path, data=dict(data), vault_api=True)
        route = self._router.route(await self.mounts(scope), request, scope)
        view = self.transaction().view(prefix) if prefix else view_of(self.transaction(), route)
        response = await route.spec.handler(self._context(scope, operation, route), view)
        if response.data is None and response.raw is not None and response.raw.content_type == "application/json":
            return dict(msgspec.json.decode(response.raw.body))
        return None if response.data is None else dict(response.data)

    def _context(self, scope: Scope, operation: Operation, route: Route) -> HandlerContext:
        return HandlerContext(
            operation=operation,
            path=route.path,
            fields=route.fields,
            data=route.data,
            now=self.runtime.now(),
            random_bytes=self.runtime.random_bytes,
            options=route.options,
            caller=_ROOT,
            scope=scope,
            allows=_allow,
            effects=route.spec.effects,
            elsewhere=partial(self._subrequest, scope),
            sorted_lists=True,
            vault_api=True,
            vault_mode=True,
        )

    async def _subrequest(
        self, scope: Scope, operation: Operation, path: str, data: Mapping[str, Any]
    ) -> Mapping[str, Any]:
        async def send(mount_path: str, inner: str, _former_paths: Sequence[str]) -> Mapping[str, Any]:
            return await self._handle(scope, operation, mount_path + inner, data) or {}

        try:
            return await self._handle(scope, operation, path, data) or {}
        except (InvalidArgument, NotFound) as failure:
            return await follow_moves(await self.mounts(scope), path, failure, send)

    def close(self) -> None:
        """Discard the keys."""
        self._barrier.close()


async def _allow(operation: Operation, path: str) -> bool:
    return True


class _NoLeaseCounts:
    async def count_active(self, *_: object) -> int:
        return 0


_NO_LEASE_COUNTS: Any = _NoLeaseCounts()


def parse_time(text: str | None) -> datetime:
    """Parse one of Vault's times. An unset time is the earliest possible one."""
    return datetime.fromisoformat(text) if text else datetime.min.replace(tzinfo=UTC)

"""The mount table: which engine serves each path, and where each mount stores its data.

Each namespace's table is one record (`shared/core/mounts` for the root). A mount stores its data under its UUID
(`shared/mount/<uuid>/`; see `scope.py` for other namespaces), so moving it does not touch its data, and a new mount at
an old path starts empty.

The record omits default values, to fit 10,000 mounts. The defaults of `Mount` and `MountConfig` must never change.
"""

import enum
from collections.abc import Callable, Mapping, Sequence
from functools import cached_property
from typing import Protocol
from uuid import UUID

import msgspec

from holdfast.core.mounts.scope import MOUNT_DATA, Scope
from holdfast.core.recent_changes import TableWrite, note_write
from holdfast.proto.errors import NO_ROUTE, FailedPrecondition, NotFound
from holdfast.storage.bad_records import MissingRecord
from holdfast.storage.decoding import FORMAT, decode_record
from holdfast.storage.transaction import Transaction

MOUNTS_NAME = "mounts"
"""The name of the table's record below `Scope.shared()`."""

TABLE_BYTES_MAX = 1792 * 1024
"""The maximum encoded size of a mount table or the namespace table. It leaves room for other writes in a Raft entry."""

NOT_IN_MOUNT = "the mount has no such path: see `holdfast path-help` for the paths that it supports"
"""The message of such a NotFound if the mount exists."""

LOCAL_MOUNTS = MOUNT_DATA
"""The parent of the data of local mounts, below `Scope.local`."""

AUTH_PREFIX = "auth/"
"""The path prefix of auth methods. Secrets engines cannot use it."""

BINARY_TYPE = "binary:plugin"
"""The type of every mount that a binary plugin serves. No engine and no client can use this name."""


class Kind(enum.StrEnum):
    """Whether a mount is a secrets engine or an auth method."""

    SECRET = "secret"  # noqa: S105  (a kind of mount)
    AUTH = "auth"


class LockoutConfig(msgspec.Struct, frozen=True, kw_only=True):
    """An auth method's user lockout settings.

    threshold: the number of consecutive failed logins that locks a user out.
    duration_s: how long the lockout lasts.
    counter_reset_s: the time without a failure after which the count resets.
    """

    threshold: int = 5
    duration_s: int = 900
    counter_reset_s: int = 900
    disabled: bool = False
    unset: tuple[str, ...] = ()
    """The attributes that have their default because they were not written."""


class MountConfig(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A mount's tuning settings (see `tuning.py`). Durations are in seconds; 0 means the system default."""

    default_lease_ttl_s: int = 0
    max_lease_ttl_s: int = 0
    listing_visibility: str = ""
    audit_non_hmac_request_keys: tuple[str, ...] = ()
    audit_non_hmac_response_keys: tuple[str, ...] = ()
    token_type: str = ""
    passthrough_request_headers: tuple[str, ...] = ()
    allowed_response_headers: tuple[str, ...] = ()
    user_lockout: LockoutConfig | None = None
    force_no_cache: bool = False
    allowed_managed_keys: tuple[str, ...] = ()
    delegated_auth_accessors: tuple[str, ...] = ()
    identity_token_key: str = ""
    trim_request_trailing_slashes: bool = False
    granted_managed_keys: tuple[str, ...] = ()
    """The UUIDs of the keys that an operator has added to `allowed_managed_keys`."""


class SpecialPaths(msgspec.Struct, frozen=True, kw_only=True):
    """The patterns of a binary plugin's paths that require sudo, and of those that require no token."""

    root: tuple[str, ...] = ()
    unauthenticated: tuple[str, ...] = ()


class BinaryPlugin(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The binary plugin that serves a mount."""

    name: str
    version: str = ""
    backend_uuid: str = ""
    """What an imported mount's plugin was told in Vault instead of the mount's UUID. It may be in its storage keys."""
    paths: SpecialPaths | None = None
    """None until the plugin has run."""
    running_version: str = ""
    """The version that the primary started last. It differs from `version` if another one is pinned."""
    running_sha256: str = ""


class Mount(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A mount table entry.

    created: RFC 3339, UTC.
    local: the mount exists on all replicated clusters, but each has its own data.
    unused: the mount was created by initialization and was never written to, tuned or moved.
    imported_accessor: the accessor that the mount had in Vault, which policies and identity aliases refer to.
    """

    type: str
    uuid: str
    created: str
    options: dict[str, str] = {}
    description: str = ""
    kind: Kind = Kind.SECRET
    config: MountConfig = MountConfig()
    local: bool = False
    unused: bool = False
    imported_accessor: str = ""
    alias: str = ""
    """The name with which the mount was enabled, if that is not `type` (see `sys/aliases.py`)."""
    implied_version: bool = False
    """The option `version` of a KV mount was not given, and is the default of Vault's API."""
    null_options: bool = False
    """The mount is built in or was enabled with null as its options, which Vault then returns."""
    seal_wrap: bool = False
    """Has no effect. Like the next field, it is stored because Terraform replaces a mount that reads back otherwise."""
    external_entropy_access: bool = False
    plugin: BinaryPlugin | None = None
    """Set if `type` is BINARY_TYPE."""
    was_moved: bool = False
    """Tells lease count quotas to look for leases under other paths. Releases up to 0.4.0 did not set it."""
    former_paths: tuple[str, ...] = ()
    """Where a transit mount was before (`moved_keys.py`). Releases up to 0.4.0 did not set it."""
    local_aliases: bool = False
    """Each cluster has its own entity aliases for this local auth mount."""
    vacated_paths: tuple[str, ...] = ()
    """The paths that a KV mount has left, and that nobody has reused or disabled since (`moved_secrets.py`)."""
    was_unversioned: bool = False
    """A KV mount was upgraded to version 2, which changed the paths of its secrets."""

    def records(self, scope: Scope) -> str:
        """Return the mount's storage prefix in its namespace."""
        return scope.local(f"{LOCAL_MOUNTS}/{self.uuid}") if self.local else scope.mount(self.uuid)

    @property
    def type_name(self) -> str:
        """The type that users see and name: that of the engine, or the name of the binary plugin."""
        return self.type if self.plugin is None else self.plugin.name

    @property
    def accessor(self) -> str:
        """The identifier that survives moves, in Vault's format: "kv_1a2b3c4d" or "auth_userpass_1a2b3c4d"."""
        name = self.type_name
        return self.imported_accessor or f"{'auth_' if self.kind is Kind.AUTH else ''}{name}_{self.uuid[:8]}"


class _Table(msgspec.Struct, frozen=True, kw_only=True):
    format: int
    mounts: dict[str, Mount]
    dropping: tuple[str, ...] = ()
    writes: tuple[TableWrite, ...] | msgspec.UnsetType = msgspec.UNSET


class MountTable:
    """The mounts of a namespace, by path. Paths end in "/".

    dropping: the storage prefixes of disabled mounts that await garbage collection.
    writes: see `recent_changes.py`.
    """

    def __init__(
        self, mounts: Mapping[str, Mount], dropping: Sequence[str] = (), writes: Sequence[TableWrite] = ()
    ) -> None:
        self.writes = tuple(writes)
        self._mounts = dict(mounts)
        self.dropping = tuple(dropping)

    @cached_property
    def auth_uuids(self) -> frozenset[str]:
        """The UUIDs of the enabled auth methods."""
        auth = Kind.AUTH
        return frozenset([mount.uuid for mount in self._mounts.values() if mount.kind is auth])

    @cached_property
    def accessors(self) -> frozenset[str]:
        """The accessors of all mounts."""
        return frozenset([mount.accessor for mount in self._mounts.values()])

    @cached_property
    def by_uuid(self) -> Mapping[str, Mount]:
        """All mounts, by UUID."""
        return {mount.uuid: mount for mount in self._mounts.values()}

    @cached_property
    def path_by_uuid(self) -> Mapping[str, str]:
        """The paths of all mounts, by UUID."""
        return {mount.uuid: path for path, mount in self._mounts.items()}

    @cached_property
    def moved(self) -> frozenset[tuple[str, str]]:
        """The UUID and the current path of each mount that was moved."""
        return frozenset((mount.uuid, path) for path, mount in self._mounts.items() if mount.was_moved)

    @cached_property
    def with_former_paths(self) -> Mapping[str, Mount]:
        """The mounts that have former paths, by their current path."""
        return {path: mount for path, mount in self._mounts.items() if mount.former_paths}

    @cached_property
    def vacated_paths(self) -> tuple[str, ...]:
        """The vacated paths of all mounts."""
        return tuple(path for mount in self._mounts.values() for path in mount.vacated_paths)

    @property
    def mounts(self) -> Mapping[str, Mount]:
        """All mounts, by path."""
        return self._mounts

    def lookup(self, path: Sequence[str]) -> tuple[str, Mount, Sequence[str]]:
        """Find the mount with the longest matching prefix. Return its path, its entry and the remaining segments.

        Raises NotFound if no mount serves the path.
        """
        for length in range(len(path), 0, -1):
            mount_path = "/".join(path[:length]) + "/"
            if (mount := self._mounts.get(mount_path)) is not None:
                return mount_path, mount, path[length:]
        if path and f"{path[0]}/" == AUTH_PREFIX:
            raise NotFound("no auth method is enabled at this path: see `holdfast auth list`", details=NO_ROUTE)
        raise NotFound("no mount serves this path: see `holdfast secrets list`", details=NO_ROUTE)

    def encode(self) -> bytes:
        """Encode the mount table for storage."""
        writes = self.writes or msgspec.UNSET
        return msgspec.msgpack.encode(_Table(format=FORMAT, mounts=self._mounts, dropping=self.dropping, writes=writes))

    @classmethod
    def decode(cls, record: bytes | None) -> MountTable:
        """Decode a namespace's table. Raises BadRecord if the record is missing or invalid."""
        if record is None:
            raise MissingRecord("the mount table is missing from an initialised cluster")
        table = decode_record(record, _Table, "the mount table's record")
        return cls(table.mounts, table.dropping, table.writes or ())


async def mount_table(txn: Transaction, scope: Scope) -> MountTable:
    """Read a namespace's mount table in a transaction, so that disabling a mount conflicts with writes in flight.

    If the table is missing, raises BadRecord for the root namespace and NotFound for any other.
    """
    table = await txn.parsed(scope.shared(MOUNTS_NAME), decode_if_present)
    if table is not None:
        return table
    if scope.is_root:
        return MountTable.decode(None)
    raise NotFound(
        "this cluster has no data for the namespace, because a replication filter excluded it: send the request to"
        " a cluster that has it, or after a promotion run `holdfast operator replication unsent apply` there",
        details=NO_ROUTE,
    )


async def find_mount_table(txn: Transaction, scope: Scope) -> MountTable | None:
    """Read a namespace's mount table like `mount_table`, but return None if it is missing."""
    return await txn.parsed(scope.shared(MOUNTS_NAME), decode_if_present)


async def encode_next_table(
    txn: Transaction, scope: Scope, mounts: Mapping[str, Mount], dropping: Sequence[str] | None = None
) -> bytes:
    """Encode the table that replaces a namespace's, with a note of what changes. dropping: None keeps it."""
    table = await mount_table(txn, scope)
    writes = await note_write(txn, scope.shared(MOUNTS_NAME), table.writes, _settings(table.mounts), _settings(mounts))
    return MountTable(mounts, table.dropping if dropping is None else dropping, writes).encode()


def _settings(mounts: Mapping[str, Mount]) -> dict[str, tuple[str, Mount]]:
    return {
        mount.uuid: (path, msgspec.structs.replace(mount, unused=False) if mount.unused else mount)
        for path, mount in mounts.items()
    }


async def mark_used(txn: Transaction, scope: Scope, path: str) -> None:
    """Clear the `unused` flag of the mount at a path, in the transaction of the first write to the mount."""
    table = await mount_table(txn, scope)
    used = msgspec.structs.replace(table.mounts[path], unused=False)
    txn.put(scope.shared(MOUNTS_NAME), await encode_next_table(txn, scope, {**table.mounts, path: used}))


class _ParsingView(Protocol):
    async def parsed[T](self, path: str, parse: Callable[[bytes | None], T]) -> T: ...


async def mount_table_in(view: _ParsingView) -> MountTable:
    """Read the mount table through a view of `Scope.shared()`. It shares the cached table that routed the request.

    Raises BadRecord if the table is missing.
    """
    return await view.parsed(MOUNTS_NAME, decode_if_present) or MountTable.decode(None)


def decode_if_present(record: bytes | None) -> MountTable | None:
    """Decode a mount table, or return None if its record is missing."""
    return None if record is None else MountTable.decode(record)


def check_table_size(record: bytes, what: str, remedy: str) -> None:
    """Raise FailedPrecondition if an encoded table is too large. Removing an entry must never depend on this check."""
    if len(record) > TABLE_BYTES_MAX:
        raise FailedPrecondition(f"{what} would exceed its size limit of {TABLE_BYTES_MAX} bytes: {remedy}")


def new_mount(
    *,
    engine: str,
    created: str,
    options: Mapping[str, str],
    description: str,
    random_bytes: Callable[[int], bytes],
    kind: Kind = Kind.SECRET,
    local: bool = False,
) -> Mount:
    """Return a mount entry with a new UUID. created: RFC 3339."""
    uuid = str(UUID(bytes=random_bytes(16), version=4))
    return Mount(
        type=engine, uuid=uuid, created=created, options=dict(options), description=description, kind=kind, local=local
    )

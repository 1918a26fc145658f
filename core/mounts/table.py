"""The mount table: which engine serves which paths, and where in the tree each mount keeps its records.

Stored whole under one record a namespace, `shared/core/mounts` for the root. Every mount owns `shared/mount/<uuid>/`
(see `scope.py` for other namespaces): moving a mount changes its path and nothing it stores, and a mount made anew
under an old path sees nothing of the old one.
"""

from __future__ import annotations

import enum
from collections.abc import Callable, Mapping, Sequence
from uuid import UUID

import msgspec

from holdfast.core.mounts.scope import Scope
from holdfast.proto.errors import Corruption, NotFound
from holdfast.storage.decoding import FORMAT, decode_record
from holdfast.storage.transaction import Transaction

MOUNTS_NAME = "mounts"
"""The name of the record in what a scope shares."""

NO_ROUTE = {"missing": "route"}
"""The details of a NotFound that says that nothing serves a path, and not that nothing is stored there."""

LOCAL_MOUNTS = "mount"
"""Where local mounts keep their records, in what a scope keeps for this cluster."""

AUTH_PREFIX = "auth/"
"""What the paths of auth methods begin with; no secret engine's does."""


class Kind(enum.StrEnum):
    """What a mount is."""

    SECRET = "secret"  # noqa: S105  (a kind of mount)
    AUTH = "auth"


class MountConfig(msgspec.Struct, frozen=True, kw_only=True):
    """How a mount is tuned (see `tuning.py`). Durations are in seconds; 0 stands for the system's."""

    default_lease_ttl_s: int = 0
    max_lease_ttl_s: int = 0
    listing_visibility: str = ""
    audit_non_hmac_request_keys: tuple[str, ...] = ()
    audit_non_hmac_response_keys: tuple[str, ...] = ()
    token_type: str = ""
    passthrough_request_headers: tuple[str, ...] = ()
    allowed_response_headers: tuple[str, ...] = ()


class Mount(msgspec.Struct, frozen=True, kw_only=True):
    """One mount. `created`: RFC 3339, UTC. local: clusters that replicate to each other have the mount, and each has
    records of its own there."""

    type: str
    uuid: str
    created: str
    options: dict[str, str] = {}
    description: str = ""
    kind: Kind = Kind.SECRET
    config: MountConfig = MountConfig()
    local: bool = False

    def records(self, scope: Scope) -> str:
        """Where it keeps them, in its namespace."""
        return scope.local(f"{LOCAL_MOUNTS}/{self.uuid}") if self.local else scope.mount(self.uuid)

    @property
    def accessor(self) -> str:
        """Names the mount wherever it is moved, as Vault's: "kv_1a2b3c4d", "auth_userpass_1a2b3c4d"."""
        return f"{'auth_' if self.kind is Kind.AUTH else ''}{self.type}_{self.uuid[:8]}"


class _Table(msgspec.Struct, frozen=True, kw_only=True):
    format: int
    mounts: dict[str, Mount]
    dropping: tuple[str, ...] = ()


class MountTable:
    """Mounts by path; a path ends in "/". dropping: where records of disabled mounts are that are not removed yet.
    auth_uuids: the ids of the auth methods."""

    def __init__(self, mounts: Mapping[str, Mount], dropping: Sequence[str] = ()) -> None:
        self._mounts = dict(mounts)
        self.dropping = tuple(dropping)
        self.auth_uuids = frozenset(mount.uuid for mount in self._mounts.values() if mount.kind is Kind.AUTH)
        self._by_segments = {tuple(path.removesuffix("/").split("/")): path for path in self._mounts}

    @property
    def mounts(self) -> Mapping[str, Mount]:
        """Every mount by its path."""
        return self._mounts

    def lookup(self, path: Sequence[str]) -> tuple[str, Mount, Sequence[str]]:
        """The mount with the longest path that `path` begins with: (its path, itself, the segments below it).

        Raises NotFound when no mount serves the path."""
        for length in range(len(path), 0, -1):
            found = self._by_segments.get(tuple(path[:length]))
            if found is not None:
                return found, self._mounts[found], path[length:]
        if path and f"{path[0]}/" == AUTH_PREFIX:
            raise NotFound("no auth method is enabled at this path: see `holdfast auth list`", details=NO_ROUTE)
        raise NotFound("no mount serves this path: see `holdfast secrets list`", details=NO_ROUTE)

    def encode(self) -> bytes:
        """The stored form."""
        return msgspec.msgpack.encode(_Table(format=FORMAT, mounts=self._mounts, dropping=self.dropping))

    @classmethod
    def decode(cls, record: bytes | None) -> MountTable:
        """The table in the record of a namespace. Raises Corruption when there is none, or it is none of ours."""
        if record is None:
            raise Corruption("the mount table is missing from an initialised cluster: restore it from a snapshot")
        table = decode_record(record, _Table, "the mount table's record")
        return cls(table.mounts, table.dropping)


async def mount_table(txn: Transaction, scope: Scope) -> MountTable:
    """The mounts of a namespace as of a transaction: a mount cannot be removed under a write in flight. Raises
    Corruption when the root namespace has no table, and NotFound when another namespace has none."""
    return await txn.parsed(scope.shared(MOUNTS_NAME), MountTable.decode if scope.is_root else _decode_if_replicated)


def _decode_if_replicated(record: bytes | None) -> MountTable:
    if record is None:
        raise NotFound(
            "this cluster has no data for the namespace, because a replication filter excluded it: send the request to"
            " a cluster that has it, or after a promotion run `holdfast operator replication unsent apply` there",
            details=NO_ROUTE,
        )
    return MountTable.decode(record)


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
    """A mount of an engine type under a storage prefix of its own. `created`: RFC 3339."""
    uuid = str(UUID(bytes=random_bytes(16), version=4))
    return Mount(
        type=engine, uuid=uuid, created=created, options=dict(options), description=description, kind=kind, local=local
    )

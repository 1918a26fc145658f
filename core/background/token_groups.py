"""Counts tokens by auth method and by initial TTL. After the first count, the leader reads only changed tokens."""

from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

from holdfast.cluster.raft.consensus import Consensus
from holdfast.core.background.mount_index import MountIndex
from holdfast.core.background.record_counts import RecordCounts
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import MountTable
from holdfast.core.tokens import tokens_prefix
from holdfast.core.tokens.entries import TokenEntry, decode
from holdfast.storage.bad_records import BadRecord
from holdfast.storage.barrier import Barrier
from holdfast.storage.keyring import UnknownTerm
from holdfast.storage.transaction import Reader

_TTL_BOUNDS_S = (60, 600, 1200, 3600, 7200, 86_400, 2 * 86_400, 7 * 86_400, 30 * 86_400)
_TTL_NAMES = ("1m", "10m", "20m", "1h", "2h", "1d", "2d", "7d", "30d", "+Inf")
"""Vault's ranges of TTLs, each named after its upper bound."""


class _Group(NamedTuple):
    mount_uuid: str
    ttl: str


_UNCOUNTED = _Group("", "")
"""Damaged records and, as in Vault, the root tokens of initialization and `generate-root`."""


@dataclass
class TokenGroups:
    """The number of stored tokens, by namespace ID and the auth method's type or the range of the initial TTL."""

    by_method: Counter[tuple[str, str]] = field(default_factory=Counter)
    by_ttl: Counter[tuple[str, str]] = field(default_factory=Counter)


class TokenCensus:
    """Counts for one task. barrier: returns the open barrier; raises Sealed."""

    def __init__(self, consensus: Consensus, index: MountIndex, barrier: Callable[[], Barrier]) -> None:
        self._counts = RecordCounts(consensus, index)
        self._barrier = barrier

    async def count(self, reader: Reader, tables: Mapping[Scope, MountTable]) -> TokenGroups:
        """Count the tokens of these namespaces. Raises Sealed."""
        groups = TokenGroups()
        read_group = partial(self._read_group, reader)
        for scope, table in tables.items():
            methods = {"": "token"} | {mount.uuid: mount.type for mount in table.mounts.values()}
            folder = self._barrier().physical(f"{tokens_prefix(scope)}/id")
            for group, count in (await self._counts.count_groups(reader, folder, read_group)).items():
                if group != _UNCOUNTED and group.mount_uuid in methods:  # disabling a method revokes its tokens
                    groups.by_method[scope.id, methods[group.mount_uuid]] += count
                    groups.by_ttl[scope.id, group.ttl] += count
        self._counts.drop_unused()
        return groups

    async def _read_group(self, reader: Reader, key: bytes) -> _Group | None:
        while (record := await reader.get(key)) is not None:
            barrier = self._barrier()
            try:
                return _classify(decode(barrier.decrypt(key, record.value)))
            except BadRecord:
                return _UNCOUNTED  # the requests and the cleanup that need it report it
            except UnknownTerm:
                if not await barrier.refresh():
                    raise
        return None


def _classify(entry: TokenEntry) -> _Group:
    if entry.path == "auth/token/root":
        return _UNCOUNTED
    ttl_s = entry.creation_ttl_s or entry.ttl_s
    return _Group(entry.mount, _TTL_NAMES[bisect_left(_TTL_BOUNDS_S, ttl_s) if ttl_s else -1])

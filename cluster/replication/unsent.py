"""The data that a cluster had and a promoted cluster lacked: writes and deletions that were not replicated in time, and
mounts and namespaces that a filter excluded. A cluster retains it before it follows the promoted cluster, so that an
operator can list and re-apply it. Records are retained as ciphertext, with the keyring that decrypts them.

The excluded mounts and namespaces are the promoted cluster's gaps. If the gaps are unknown (0.2.0 was promoted, or a
sealed leader finished the promotion), all shared data is retained.

Retained data is never replaced. Each retention is identified by its epoch, its fork and a digest of its data, so a
repetition after a crash adds nothing, and a cluster that meets the same fork again with other data keeps both.
"""

import asyncio
import hashlib
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence

import msgspec

from holdfast.cluster.raft.state_machine import StateMachine
from holdfast.cluster.replication.deletions import Deletion, created_after, deletions_after
from holdfast.cluster.replication.epochs import Fork
from holdfast.cluster.replication.extent import Extent
from holdfast.cluster.replication.ranges import Stored
from holdfast.cluster.replication.records import Filter
from holdfast.cluster.seal.records import KEYRING_KEY
from holdfast.proto.errors import Corruption
from holdfast.storage.batch import Put
from holdfast.storage.decoding import MALFORMED
from holdfast.storage.keys import cluster_key

PART_BYTES = 1024 * 1024

READ_AT_ONCE = 500

_NAME = "unsent/{:04x}.{:04x}"
_PREFIX, _END = cluster_key("unsent/0000.0000")[:-9], cluster_key("unsent/ffff.ffff")
_ENTRY_OVERHEAD_BYTES = 16


class UnsentPart(msgspec.Struct, frozen=True):
    """Up to about PART_BYTES of the data that this cluster saved because a promoted cluster never received it.

    epoch: the primary's tenure in which the data was written.
    keyring: the keyring record at the time.
    fork: where the two clusters' histories diverged; None in a part that 0.2.0 wrote.
    digest: of all data that was saved together with this part; empty in a part that 0.2.0 wrote.
    created: the keys among `records` and `deletions` that are known to have been created after the fork.
    """

    epoch: str
    at_ms: int
    keyring: bytes
    records: tuple[Stored, ...]
    deletions: tuple[Deletion, ...] = ()
    fork: Fork | None = None
    digest: bytes = b""
    created: tuple[bytes, ...] = ()


async def retain_unsent(
    state: StateMachine,
    *,
    epoch: str,
    fork: Fork,
    first: bytes,
    end: bytes | None,
    now_ms: int,
    write: Callable[[Sequence[Put]], Awaitable[None]],
) -> int:
    """Save the records and deletions between two keys that a promoted cluster never received. Return their number.

    Idempotent, so it can be repeated after a crash. A cluster can meet the same point of divergence (`fork`) again with
    other data, which is then saved separately.
    """
    keyring = state.get(KEYRING_KEY)
    assert keyring is not None, "a cluster that replicates has keys"
    hasher = hashlib.blake2b(digest_size=16)
    async for change in _find_unsent(state, fork, first, end):
        hasher.update(msgspec.msgpack.encode(change))
    digest = hasher.digest()
    earlier = {(part.epoch, part.fork, part.digest): number for number, part in _numbered(state)}
    number = earlier.get((epoch, fork, digest), max(earlier.values(), default=0) + 1)
    records: list[Stored] = []
    deletions: list[Deletion] = []
    created = created_after(state, fork.after)
    size, count, position = 0, 0, 0

    async def flush() -> None:
        nonlocal size, position
        own = [key for key, _ in records] + [deletion.key for deletion in deletions]
        new = tuple(key for key in own if key in created)
        part = UnsentPart(epoch, now_ms, keyring.value, tuple(records), tuple(deletions), fork, digest, new)
        await write([Put(cluster_key(_NAME.format(number, position)), msgspec.msgpack.encode(part))])
        records.clear()
        deletions.clear()
        size, position = 0, position + 1

    async def reserve(length: int) -> None:
        nonlocal size, count
        if size and size + length > PART_BYTES:
            await flush()
        size, count = size + length + _ENTRY_OVERHEAD_BYTES, count + 1

    async for change in _find_unsent(state, fork, first, end):
        if isinstance(change, Deletion):
            await reserve(len(change.key) * (2 if change.key in created else 1))
            deletions.append(change)
        else:
            await reserve(sum(map(len, change)) + (len(change[0]) if change[0] in created else 0))
            records.append(change)
    if size:
        await flush()
    return count


async def _find_unsent(
    state: StateMachine, fork: Fork, first: bytes, end: bytes | None
) -> AsyncIterator[Stored | Deletion]:
    """Yield the records and deletions between two keys that a promoted cluster never received."""
    received = Extent(chosen=Filter(without=fork.gaps))
    for scanned, (key, stored) in enumerate(state.stored_between(first, end)):
        if scanned % READ_AT_ONCE == 0:
            await asyncio.sleep(0)  # yield to the event loop
        if state.revision_of(stored) > fork.after or not received.has(key):
            yield key, stored
    for deletion in deletions_after(state, 0 if fork.gaps else fork.after):
        in_range = first <= deletion.key and (end is None or deletion.key < end)
        if in_range and (deletion.revision > fork.after or not received.has(deletion.key)):
            yield deletion


async def newest_revision(state: StateMachine, first: bytes) -> int:
    """Return the highest revision of the records from a key on."""
    newest = 0
    for scanned, (_, stored) in enumerate(state.stored_between(first, None)):
        if scanned % READ_AT_ONCE == 0:
            await asyncio.sleep(0)  # yield to the event loop
        newest = max(newest, state.revision_of(stored))
    return newest


def kept(state: StateMachine) -> Iterator[UnsentPart]:
    """Return all retained changes that the promoted cluster lacks, in parts, oldest first. Raises Corruption."""
    return (part for _, part in _numbered(state))


def exists(state: StateMachine) -> bool:
    """Return whether this cluster retains any changes that the promoted cluster lacks."""
    return next(state.stored_after(_PREFIX, _END), None) is not None


def keys(state: StateMachine) -> list[bytes]:
    """Return the storage keys of the retained changes that the promoted cluster lacks."""
    return [key for key, _ in state.stored_after(_PREFIX, _END)]


def _numbered(state: StateMachine) -> Iterator[tuple[int, UnsentPart]]:
    for key, stored in state.stored_after(_PREFIX, _END):
        try:
            yield int(key[-9:-5], 16), msgspec.msgpack.decode(stored[8:], type=UnsentPart)
        except MALFORMED:
            raise Corruption(
                "the record of unreplicated changes saved after a failover does not parse: restore this node from"
                " its peers"
            ) from None

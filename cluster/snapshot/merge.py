"""Combines the data in another cluster's snapshot with this cluster's own records, as a new snapshot file.

The clusters of a replication set share their data keys, so each can restore the others' snapshots. But a snapshot also
has the records of the cluster that saved it, such as its trusted members and its ceremonies.
"""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import chain
from pathlib import Path

from holdfast.cluster.raft.state_machine import StateMachine
from holdfast.cluster.seal import reencryption, usage
from holdfast.cluster.seal.records import KEYRING_KEY, SEAL_KEY, decode_config
from holdfast.cluster.snapshot.spool import Spool
from holdfast.proto.errors import Corruption
from holdfast.proto.snapshot_file import (
    BLOCK_BYTES,
    STREAMED_FORMAT,
    SnapshotMetadata,
    SnapshotReader,
    SnapshotWriter,
    encode_record,
)
from holdfast.storage import envelope
from holdfast.storage.barrier import Barrier
from holdfast.storage.keyring import Keyring
from holdfast.storage.keys import CLEAR_NAMES_END, KeyClass

Records = Sequence[tuple[bytes, bytes]]


def own_records(state: StateMachine, barrier: Barrier) -> Records:
    """Return the seal, the keyring and this cluster's encrypted records, except those that describe the present data.

    A re-encryption that seemed finished would drop keys that the restored records need.
    """
    stale = {barrier.physical(reencryption.PATH), barrier.physical(usage.PATH)}
    encrypted = [key for key, _ in state.stored_between(CLEAR_NAMES_END, KeyClass.LOCAL.value) if key not in stale]
    keys = sorted([SEAL_KEY, KEYRING_KEY, *encrypted])
    return [(key, value) for key, value in zip(keys, state.values(keys), strict=True) if value is not None]


def merge(spool: Spool, sha256: bytes, metadata: SnapshotMetadata, own: Records) -> bytes:
    """Store a file with `own` and the data of a stored file, and return its SHA-256. Blocks.

    Raises SnapshotDamaged and the errors of the spool.
    """
    spool.check_space_to_unpack(sha256)
    seal = decode_config(dict(own)[SEAL_KEY])
    metadata = replace(metadata, cluster_id=seal.cluster_id, cluster_name=seal.cluster_name, key_set=seal.set_id.hex())
    theirs = (record for record in read_records(spool.path(sha256)) if record[0] >= KeyClass.LOCAL.value)
    return write_file(spool, metadata, chain(own, theirs))


def count_undecryptable(path: Path, keyring: Keyring) -> int:
    """Return how many of the records that `merge` takes from a file the keyring does not decrypt. Blocks."""
    records = (record for record in read_records(path) if record[0] >= KeyClass.LOCAL.value)
    return sum(not _decrypts(keyring, key, value) for key, value in records)


def _decrypts(keyring: Keyring, key: bytes, value: bytes) -> bool:
    try:
        term = envelope.term_of(value)
    except Corruption:
        return False
    with suppress(Corruption):
        envelope.decrypt(keyring.cipher(term), key, value)
        return True
    for cipher in keyring.retained_ciphers(term):
        with suppress(Corruption):
            envelope.decrypt(cipher, key, value)
            return True
    return False


def read_records(path: Path) -> Iterator[tuple[bytes, bytes]]:
    """Yield the records of a snapshot file. Blocks."""
    with path.open("rb") as file:
        yield from SnapshotReader(file).records()


def write_file(spool: Spool, metadata: SnapshotMetadata, records: Iterable[tuple[bytes, bytes]]) -> bytes:
    """Store a file with sorted records, and return its SHA-256. Blocks."""
    writer, incoming = SnapshotWriter(), spool.begin()
    try:
        incoming.write(writer.head(metadata, STREAMED_FORMAT))
        for block in _blocks(records):
            incoming.write(writer.block(block))
        incoming.write(writer.end())
        return incoming.keep()
    finally:
        incoming.drop()


def _blocks(records: Iterable[tuple[bytes, bytes]]) -> Iterator[bytes]:
    data = bytearray()
    for key, value in records:
        data += encode_record(key, value)
        if len(data) >= BLOCK_BYTES:
            yield bytes(data)
            data.clear()
    if data:
        yield bytes(data)

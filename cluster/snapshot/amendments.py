"""Changes that are restored together with a snapshot, because they describe external systems or end access.

See `core/recovery/restore`.
"""

import heapq
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from holdfast.cluster.snapshot.merge import read_records, write_file
from holdfast.cluster.snapshot.spool import Spool
from holdfast.proto.snapshot_file import SnapshotMetadata, SnapshotReader
from holdfast.storage.barrier import Barrier
from holdfast.storage.keyring import Keyring
from holdfast.storage.keys import cluster_key

UNCOMPARED_KEY = cluster_key("uncompared")
"""Exists after a restore that could not compare the states, and holds the snapshot's time. It is not encrypted, because
the leader may lack the snapshot's keys."""


class Kept(NamedTuple):
    """A person's removal or a revocation that a snapshot lacks, and that its restore keeps."""

    path: str
    """The API path, from the root namespace."""
    kind: str
    detail: str


class Amendments(NamedTuple):
    """The result of comparing a snapshot with the current state."""

    records: Mapping[bytes, bytes | None]
    """Encrypted records by key; None deletes."""
    is_complete: bool
    kept: Sequence[Kept] = ()
    undecided_count: int = 0
    """The number of credentials that had ended, and whose ending is left to the repair."""


class Restoring(NamedTuple):
    """The restore for which a comparison runs."""

    path: Path
    """The file to be restored."""
    metadata: SnapshotMetadata
    """As it was saved, before any merge with this cluster's records."""
    restore_id: bytes
    """The record that this restore stores in the clear."""
    revision: int
    """That of the replaced state."""
    may_be_ahead: bool
    """Whether the snapshot may have writes that never reached this cluster's log, or that the log has lost."""
    revives: bool
    """Whether the removals and revocations since the snapshot are undone too."""


Compare = Callable[[Restoring, Keyring, Barrier | None], Awaitable[Amendments]]
"""Takes a restore, the snapshot's keyring, and the barrier for the amendments unless that keyring is restored too."""


def amend(spool: Spool, sha256: bytes, changes: Mapping[bytes, bytes | None]) -> bytes:
    """Store a changed copy of a stored file, and return its SHA-256. Blocks. Raises like `merge`."""
    spool.check_space_to_unpack(sha256)
    added = sorted((key, value) for key, value in changes.items() if value is not None)
    unchanged = (record for record in read_records(spool.path(sha256)) if record[0] not in changes)
    with spool.path(sha256).open("rb") as file:
        metadata = SnapshotReader(file).metadata
    return write_file(spool, metadata, heapq.merge(unchanged, added))

"""Validation of batches before they enter the log. A batch that a replica cannot apply would stop every node."""

from collections.abc import Sequence

from holdfast.cluster.raft.entries import encode_batch
from holdfast.proto.errors import InvalidArgument
from holdfast.storage.batch import MAX_BATCH_BYTES, Batch, RangePrecondition, SameNames
from holdfast.storage.keys import KEY_BYTES_MAX
from holdfast.storage.ranges import RANGE_NAMES_MAX, names_covered

REQUEST_KEY_BYTES_MAX = 64
"""Maximum length of a request key. The barrier generates 16-byte keys."""

REPLICATED_BYTES = 16 * 1024
"""Extra size allowed for a batch that wraps a batch replicated from another cluster."""


def admit(batch: Batch) -> bytes:
    """Return the encoded batch. Raise InvalidArgument if it exceeds a limit or writes a key twice."""
    own = [*(put.key for put in batch.puts), *batch.deletes]
    if len(set(own)) != len(own):
        raise InvalidArgument("a write batch contains the same storage key twice")
    written = own if batch.replicated is None else batch.written
    for key in (*written, *(precondition.key for precondition in batch.preconditions)):
        if not 0 < len(key) <= KEY_BYTES_MAX:
            raise InvalidArgument(f"a storage key of {len(key)} bytes is invalid; 1 to {KEY_BYTES_MAX} allowed")
    if batch.request is not None and not 0 < len(batch.request.key) <= REQUEST_KEY_BYTES_MAX:
        raise InvalidArgument(
            f"a request key of {len(batch.request.key)} bytes is invalid; 1 to {REQUEST_KEY_BYTES_MAX} allowed"
        )
    if batch.ranges:
        check_ranges(batch.ranges)
    encoded = encode_batch(batch)
    if len(encoded) > MAX_BATCH_BYTES + (REPLICATED_BYTES if batch.replicated is not None else 0):
        raise InvalidArgument(
            f"the write is too large: a batch of {len(encoded)} bytes; at most {MAX_BATCH_BYTES} allowed"
        )
    return encoded


def check_ranges(ranges: Sequence[RangePrecondition]) -> None:
    """Raise InvalidArgument if range preconditions are malformed, or would take too long to check."""
    for listed in ranges:
        after = listed.after if isinstance(listed, SameNames) else b""
        if not listed.prefix or len(listed.prefix) + len(after) > KEY_BYTES_MAX or names_covered(listed) < 1:
            raise InvalidArgument("a write batch contains a malformed range precondition")
    if sum(map(names_covered, ranges)) > RANGE_NAMES_MAX:
        raise InvalidArgument(
            f"the write depends on listings of more than {RANGE_NAMES_MAX} names: apply it to a smaller folder"
        )

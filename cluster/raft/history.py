"""The history ID, which tells two foundings of a cluster apart, and its wire format. See DESIGN.md, "Histories"."""

import struct
from functools import lru_cache

import msgspec

ID_BYTES = 16

FOUNDING_INDEX = 2
"""The index of a cluster's first no-op, which follows the initial membership."""

_MARKER = b"\xc1"
"""The one byte that msgpack never uses, so a release without history IDs cannot decode a message that has one."""

_HEADER = struct.Struct(f">c{ID_BYTES}sQ?")
HEADER_BYTES = _HEADER.size


class History(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """What a node knows about the ID of its cluster's history."""

    id: bytes = b""
    """Random; empty in a new log, and in the log of a release before 0.5.0."""
    index: int = 0
    """The index of the no-op whose payload is the ID."""
    committed: bool = False
    """Whether that entry is known to be committed. From then on, the node keeps the ID permanently."""

    @property
    def since_founding(self) -> bool:
        """Whether the cluster was founded with the ID, so that none of its members has data without it."""
        return self.index == FOUNDING_INDEX


NO_HISTORY = History()


@lru_cache(maxsize=16)
def encode_header(history: History) -> bytes:
    """Return the bytes that precede each message of a node with this history; none without an ID."""
    return _HEADER.pack(_MARKER, history.id, history.index, history.committed) if history.id else b""


def split_header(payload: bytes) -> tuple[History, bytes]:
    """Return the sender's history and the rest of the payload."""
    if len(payload) < HEADER_BYTES or not payload.startswith(_MARKER):
        return NO_HISTORY, payload
    return _decode_header(payload[:HEADER_BYTES]), payload[HEADER_BYTES:]


@lru_cache(maxsize=16)
def _decode_header(header: bytes) -> History:
    _, history_id, index, committed = _HEADER.unpack(header)
    return History(history_id, index, committed)

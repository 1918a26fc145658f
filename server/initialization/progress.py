"""The stored progress of a self-initialization. The cluster serves no client while it exists."""

from contextlib import suppress

import msgspec

from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.seal.seal import SealManager
from holdfast.proto.errors import Unavailable
from holdfast.storage.decoding import FORMAT, decode_record
from holdfast.storage.redacted import Redacted
from holdfast.storage.transaction import Transaction

PROGRESS_PATH = "cluster/initialization/progress"
RESULTS_PATH = "cluster/initialization/results"


class Progress(Redacted, frozen=True, kw_only=True):
    """The record that the cluster's first batch creates, and that is deleted together with the root token."""

    root_token: str
    client: bytes
    sequence: int = 1
    """With `client`, the id of the current attempt. It advances only once the attempt's outcome is known."""
    started: str = ""
    """The request that may have been sent with that id."""
    completed: tuple[str, ...] = ()
    """The requests that have a record under RESULTS_PATH."""
    problem: str = ""
    """The summary of the last obstacle, which every member reports."""
    format: int = FORMAT


async def load_progress(txn: Transaction) -> Progress | None:
    """Return the progress, or None if there is nothing to do. Raises BadRecord."""
    return decode_record(await txn.get(PROGRESS_PATH), Progress, "the progress of self-initialization")


def store_progress(txn: Transaction, progress: Progress) -> None:
    """Write the progress in a transaction."""
    txn.put(PROGRESS_PATH, msgspec.msgpack.encode(progress))


class InitializationGate:
    """Rejects clients while the progress record exists, whatever this node's configuration says."""

    def __init__(self, raft: RaftNode, seal: SealManager) -> None:
        self._raft = raft
        self._seal = seal
        self._is_finished = False
        raft.on_replaced(self._reset)

    def is_pending(self) -> bool:
        """Return whether the record exists. A sealed node cannot tell, and returns False."""
        if self._is_finished:
            return False
        with suppress(Unavailable):
            self._is_finished = self._raft.state.get(self._seal.barrier.physical(PROGRESS_PATH)) is None
            return not self._is_finished
        return False

    def check(self) -> None:
        """Raise Unavailable while the record exists."""
        if not self._is_finished and self.is_pending():
            raise Unavailable("this cluster has not finished initializing itself: retry, or see `holdfast status`")

    def _reset(self, _keys_replaced: object) -> None:
        self._is_finished = False

"""The leader's part: stores the clients that all processes send, and deletes the months that are not retained."""

import asyncio
from collections.abc import Callable

import msgspec

from holdfast.cluster.raft.consensus import Conflicted, Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.core.client_count.collector import NewClients
from holdfast.core.client_count.store import add_clients, delete_obsolete
from holdfast.proto.errors import Conflict, InvalidArgument
from holdfast.storage.barrier import Barrier
from holdfast.storage.decoding import MALFORMED
from holdfast.storage.inconsistency import checked
from holdfast.storage.transaction import Transaction

IDLE_S, BUSY_S = 60.0, 0.05
"""The pause after a turn. Reports omit obsolete months at once, so their deletion is not urgent."""

TIMEOUT_S = 5.0


class ClientRecorder:
    """Writes the stored clients. barrier: returns the open barrier; raises Sealed."""

    def __init__(self, consensus: Consensus, barrier: Callable[[], Barrier], runtime: Runtime) -> None:
        self._consensus = consensus
        self._barrier = barrier
        self._runtime = runtime
        self._lock = asyncio.Lock()

    async def receive(self, payload: bytes) -> None:
        """Store an encoded `NewClients`. Raises NotLeader, Sealed and Conflict."""
        try:
            message = msgspec.msgpack.decode(payload, type=NewClients)
        except MALFORMED:
            raise InvalidArgument(
                "cannot decode a list of clients; check that all nodes run the same version"
            ) from None
        async with self._lock:  # all messages write the last page
            await self._consensus.read_barrier(timeout_s=TIMEOUT_S)
            txn = Transaction(self._consensus, self._barrier())
            await checked(txn, add_clients(txn, message.clients, message.month), self._runtime.on_inconsistent)
            await self._commit(txn)

    async def turn(self) -> float:
        """Delete some obsolete records on the leader, and return the pause before the next turn."""
        now = self._runtime.now()
        if not self._consensus.leader_term():
            return IDLE_S
        txn = Transaction(self._consensus, self._barrier())
        deletion = delete_obsolete(txn, self._runtime.confirm(now))
        await checked(txn, deletion, self._runtime.on_inconsistent)
        await self._commit(txn)
        return BUSY_S if txn.writes else IDLE_S

    async def _commit(self, txn: Transaction) -> None:
        if txn.writes and isinstance(await self._consensus.propose(txn.batch(), timeout_s=TIMEOUT_S), Conflicted):
            raise Conflict("the client count changed concurrently: retry")

"""Safety copies: the snapshot that the leader saves on its own disk before a command replaces the cluster's data.

A safety copy is an ordinary snapshot file, so it is encrypted and contains its wrapped keys. Only an operator deletes
one: any limit on their number would let a repeated mistake evict the last good copy.
"""

import asyncio
import shlex
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, aclosing, asynccontextmanager, suppress
from functools import partial
from pathlib import Path

import msgspec
import structlog

from holdfast.cluster.peer.calls import PeerCalls
from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.raft.state_machine import StateMachine
from holdfast.cluster.replication import unsent
from holdfast.cluster.snapshot.distribution import Distribution
from holdfast.cluster.snapshot.save import SnapshotMaker
from holdfast.cluster.snapshot.spool import Spool
from holdfast.proto.errors import (
    Conflict,
    FailedPrecondition,
    Fatal,
    HoldfastError,
    InvalidArgument,
    NotFound,
    PermissionDenied,
    Unavailable,
)
from holdfast.storage.barrier import Barrier
from holdfast.storage.decoding import decode_message
from holdfast.storage.keys import successor

FOLDER = "safety-copies"
ID_CHARS = 16
LIST_CALL, DELETE_CALL = "safety_copies.list", "safety_copies.delete"
TIMEOUT_S = 10.0

COUNT_EVERY_S = 60.0
"""How often a node asks the other members for their copies, so that its status can mention them."""

_SECRETS = ("shared/mount", "local/mount", "shared/ns", "local/ns")
_ACCESS_CONTROL = ("shared/core/policy", "shared/core/identity")
_NOTHING_CHANGED = (FailedPrecondition, InvalidArgument, PermissionDenied, Conflict)

_log = structlog.stdlib.get_logger(__name__)


class SafetyCopy(msgspec.Struct, frozen=True):
    """A safety copy on one node's disk."""

    id: str
    node_id: str
    path: str
    size: int
    created: float
    """Unix time."""

    def describe(self, first_step: str = "", note: str = "") -> str:
        """Return where the copy is and how to return to it.

        first_step: what must precede the restore.
        note: sentences that follow the command, each with a leading space.
        """
        return (
            f"The previous data is in the safety copy {self.id} on {self.node_id}. To return to it, {first_step}run"
            f" `holdfast operator raft snapshot restore -force {shlex.quote(self.path)}` on that node.{note} When you"
            f" no longer need the copy, run `holdfast operator raft snapshot safety-copy delete {self.id}`."
        )


class Listing(msgspec.Struct, frozen=True):
    """The safety copies of all members, oldest first."""

    copies: tuple[SafetyCopy, ...]
    unreachable: tuple[str, ...]
    """The members that could not be asked."""


def holds_secrets(state: StateMachine, barrier: Barrier) -> bool:
    """Return whether a cluster has data in any secrets engine or auth method, a namespace, or unsent changes."""
    return unsent.exists(state) or _has_records(state, barrier, _SECRETS)


def holds_data(state: StateMachine, barrier: Barrier) -> bool:
    """Return whether a cluster needs a safety copy: it has secrets, policies or identities."""
    return holds_secrets(state, barrier) or _has_records(state, barrier, _ACCESS_CONTROL)


def _has_records(state: StateMachine, barrier: Barrier, prefixes: tuple[str, ...]) -> bool:
    return any(next(state.stored_between(key, successor(key)), None) for key in map(barrier.physical, prefixes))


class SafetyCopies:
    """Saves this node's safety copies, and lists and deletes those of all members.

    barrier: returns the barrier or raises Sealed.
    check_disk_space: raises if the node is below its disk reserve.
    """

    def __init__(
        self,
        raft: RaftNode,
        calls: PeerCalls,
        maker: SnapshotMaker,
        distribution: Distribution,
        *,
        data_dir: Path,
        node_id: str,
        barrier: Callable[[], Barrier],
        check_disk_space: Callable[[], None],
    ) -> None:
        self._raft = raft
        self._calls = calls
        self._maker = maker
        self._distribution = distribution
        self._spool = Spool(data_dir.absolute() / FOLDER)
        self._node_id = node_id
        self._barrier = barrier
        self._check_disk_space = check_disk_space
        self._lock = asyncio.Lock()
        self._counts = {node_id: len(self._spool.held())}
        calls.serve(LIST_CALL, self._serve_list)
        calls.serve(DELETE_CALL, self._serve_delete)

    @asynccontextmanager
    async def protect(self, *, skip: bool, pause_writes: bool = True) -> AsyncIterator[SafetyCopy | None]:
        """On the leader, save a copy for a block that replaces the data. Yield None if there is no data to keep.

        The copy is removed again if the block is rejected. Raises FailedPrecondition if it cannot be saved.

        skip: the operator's override.
        pause_writes: suspend other writes until the block ends, so that the copy has every acknowledged one.
        """
        if self._lock.locked():
            raise Conflict("another command is replacing this cluster's data: wait for it, and check its outcome")
        async with self._lock, AsyncExitStack() as stack:
            if pause_writes and not skip:
                await stack.enter_async_context(self._raft.exclusive(timeout_s=TIMEOUT_S))
            copy = await self._save() if not skip and holds_data(self._raft.state, self._barrier()) else None
            try:
                yield copy
            except _NOTHING_CHANGED:
                if copy is not None:
                    with suppress(Unavailable):
                        await self._delete_here(copy.id)
                raise

    async def _save(self) -> SafetyCopy:
        try:
            copy_id = (await self._write_file()).hex()[:ID_CHARS]
            copy = next(copy for copy in await self._list_here() if copy.id == copy_id)
        except (HoldfastError, OSError) as error:
            if isinstance(error, Fatal):
                raise
            raise FailedPrecondition(
                f"the command stopped, because {self._node_id} could not save a safety copy of the data that it"
                f" replaces ({error}). Remove the cause and try again, or save a snapshot yourself and add"
                " -skip-safety-copy (skip_safety_copy in the API)"
            ) from None
        _log.warning("safety_copy_saved", id=copy.id, path=copy.path, size_bytes=copy.size)
        return copy

    async def _write_file(self) -> bytes:
        work = self._distribution.work
        incoming = await work(self._spool.begin)
        try:
            async with aclosing(self._maker.make()) as parts:
                async for part in parts:
                    self._check_disk_space()
                    await work(partial(self._spool.check_disk_space, len(part.data)))
                    await work(partial(incoming.write, part.data))
            return await work(incoming.keep)
        finally:
            await work(incoming.drop)

    # All members

    async def list(self) -> Listing:
        """Return the copies of all members."""
        copies, unreachable = [*await self._list_here()], []
        for member, response in (await self._ask_others(LIST_CALL, b"")).items():
            if response is None:
                unreachable.append(member)
            else:
                theirs = decode_message(response, tuple[SafetyCopy, ...], "a list of safety copies") if response else ()
                self._counts[member] = len(theirs)
                copies += theirs
        return Listing(tuple(sorted(copies, key=lambda copy: copy.created)), tuple(unreachable))

    async def delete(self, copy_id: str) -> None:
        """Delete a copy on whichever member has it. Raises NotFound or Unavailable."""
        if await self._delete_here(copy_id):
            return
        responses = await self._ask_others(DELETE_CALL, copy_id.encode())
        if holder := next((member for member, response in responses.items() if response), ""):
            self._counts[holder] = max(0, self._counts.get(holder, 0) - 1)
        elif unreachable := [member for member, response in responses.items() if response is None]:
            raise Unavailable(f"no reachable node has this safety copy: start {', '.join(unreachable)}, and retry")
        else:
            raise NotFound("no safety copy has this ID: see `holdfast operator raft snapshot safety-copy list`")

    def reminder(self) -> str:
        """Return what `holdfast status` says while any member has a copy; otherwise empty."""
        if not any(self._counts.values()):
            return ""
        count = sum(self._counts.get(member, 0) for member in (self._node_id, *self._distribution.others()))
        if not count:
            return ""
        return (
            f"The cluster keeps {count} safety {'copy' if count == 1 else 'copies'} of replaced data, with old keys and"
            " deleted secrets: see `holdfast operator raft snapshot safety-copy list`."
        )

    async def step(self) -> float:
        """Count the copies for `reminder`, on every node. Return the time until the next step."""
        await self.list()
        return COUNT_EVERY_S

    async def _ask_others(self, name: str, payload: bytes) -> dict[str, bytes | None]:
        """Return each other member's response, or None if it is unreachable."""

        async def ask(member: str) -> bytes | None:
            try:
                return await self._calls.call(member, name, payload, timeout_s=TIMEOUT_S)
            except HoldfastError:  # a peer's Fatal must not stop this node
                return None

        members = self._distribution.others()
        return dict(zip(members, await asyncio.gather(*map(ask, members)), strict=True))

    # This node

    async def _serve_list(self, _caller: str, _payload: bytes) -> bytes:
        return msgspec.msgpack.encode(await self._list_here())

    async def _serve_delete(self, _caller: str, payload: bytes) -> bytes:
        return b"\x01" if await self._delete_here(payload.decode(errors="replace")) else b""

    async def _list_here(self) -> tuple[SafetyCopy, ...]:
        def read() -> tuple[SafetyCopy, ...]:
            files = ((sha256, self._spool.path(sha256), created) for sha256, created in self._spool.held().items())
            return tuple(
                SafetyCopy(sha256.hex()[:ID_CHARS], self._node_id, str(path), path.stat().st_size, created)
                for sha256, path, created in files
            )

        copies = await self._on_disk(self._distribution.work(read))
        self._counts[self._node_id] = len(copies)
        return copies

    async def _delete_here(self, copy_id: str) -> bool:
        copy = next((copy for copy in await self._list_here() if copy.id == copy_id), None)
        if copy is not None:
            await self._on_disk(self._distribution.work(Path(copy.path).unlink))
            self._counts[self._node_id] -= 1
            _log.info("safety_copy_deleted", id=copy.id)
        return copy is not None

    async def _on_disk[T](self, work: Awaitable[T]) -> T:
        try:
            return await work
        except OSError as error:
            raise Unavailable(
                f"{self._node_id} cannot access its safety copies ({error.strerror or error}): check the disk"
            ) from error

"""One node's seal: initialization, unsealing, sealing and access to the keys.

The seal configuration and the keyring are read from the local replicated state, so a node can unseal without contacting
a peer. This module connects the state machine (`state`), share collection (`unseal`) and initialization (`initialize`)
to consensus and the clock. All methods are called from the event loop thread.
"""

import asyncio
import contextlib
import dataclasses
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Sequence

import msgspec

from holdfast.cluster.raft.consensus import Consensus, Role
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal import initialize, reliable_commit, retained_keyrings, shares
from holdfast.cluster.seal.initialize import Initialization
from holdfast.cluster.seal.keys import OpenKeys
from holdfast.cluster.seal.records import KEYRING_KEY, SEAL_KEY, SealConfig, decode_config
from holdfast.cluster.seal.retained_keyrings import MARKER_KEY, RetainedKeyrings
from holdfast.cluster.seal.shares import Shares
from holdfast.cluster.seal.state import SealEvent, SealState, SealStatus, advance
from holdfast.cluster.seal.unseal import UnsealProgress
from holdfast.proto import unseal_keys
from holdfast.proto.errors import (
    AlreadyInitialized,
    Corruption,
    FailedPrecondition,
    Fatal,
    NoLeader,
    OutcomeUnknown,
    Sealed,
    Uninitialized,
)
from holdfast.storage.barrier import Barrier
from holdfast.storage.batch import Put, Record
from holdfast.storage.feature_level import FLOOR_LEVEL, NEWEST_LEVEL, FeatureLevel, describe_below_floor
from holdfast.storage.key_wrapping import link_header, public_key
from holdfast.storage.keyring import Keyring, split_link
from holdfast.storage.transaction import Transaction

SEAL_TYPE = "shamir"

_LOST_SHARES = (
    "this cluster was initialized by a request whose response was lost, so nobody holds its shares: stop all"
    " nodes, move their data directories aside and initialize again; no data was stored yet"
)

_UNDELIVERED_MAX = 64

CATCH_UP_S = 5.0
"""How long, in seconds, a node waits to catch up with the leader when it receives a share of an unknown set."""

FLOOR_WAIT_S = 8.0
"""How long, in seconds, a share waits for the feature level to reach the floor. That takes an election and a write."""


class SealManager:
    """Holds a node's keys while it is unsealed.

    cluster_name: stored with the keys if this node initializes the cluster.
    outcome_wait_s: how long an initialization waits for a definite outcome.
    read_level: returns the feature level of the applied state. The node holds no keys while that is below the floor.
    """

    def __init__(
        self,
        consensus: Consensus,
        *,
        runtime: Runtime,
        cluster_name: str = "",
        outcome_wait_s: float = 60.0,
        read_level: Callable[[], FeatureLevel] = lambda: NEWEST_LEVEL,
    ) -> None:
        self._consensus = consensus
        self._runtime = runtime
        self._cluster_name = cluster_name
        self._outcome_wait_s = outcome_wait_s
        self._read_level = read_level
        self._level = NEWEST_LEVEL
        """The level of the applied state, from `load` on. It stays readable after consensus has stopped."""
        self._floor_reached = asyncio.Event()
        """Set when a seal record at or above the floor is applied. A share that must wait clears it."""
        self._state = SealState.UNINITIALIZED
        self._config: SealConfig | None = None
        self._progress: UnsealProgress | None = None
        self._keys: OpenKeys | None = None
        self._retained = RetainedKeyrings()  # as of the latest `_read_records`
        self._expected_root_key = b""
        self._last_seal_reason = ""
        self._last_seal_time_s: float | None = None
        self._for_cluster = False  # whether every share submitted so far was for a cluster-wide unseal
        self.was_unsealed = False
        """Whether this node has held the current root key since it was started."""
        self._undelivered: deque[bytes] = deque(maxlen=_UNDELIVERED_MAX)  # ids of share sets that were never delivered
        self._initializing = asyncio.Lock()
        self._listeners: list[Callable[[SealStatus], None]] = []
        self._records_changed = asyncio.Event()
        self._unsubscribe: Callable[[], None] | None = None
        self._follower: asyncio.Task[None] | None = None

    async def load(self) -> None:
        """Load the local state, sealed, and follow its changes. Call once, after consensus has started.

        Raise Corruption if the seal record is damaged.
        """
        assert self._follower is None, "loaded twice"
        self._consensus.set_eligible(eligible=False)
        self._unsubscribe = self._consensus.subscribe(self._applied)
        self._follow_level()
        await self.refresh()
        self._follower = asyncio.create_task(self._follow(), name="seal")
        self._follower.add_done_callback(_report)

    async def close(self) -> None:
        """Seal the node and stop following the state. Idempotent."""
        self.seal("the node is stopping")
        if self._unsubscribe is not None:
            self._unsubscribe()
            self._unsubscribe = None
        if self._follower is not None:
            self._follower.cancel()
            await asyncio.wait({self._follower})

    @property
    def initialized(self) -> bool:
        """Whether the local state has the cluster's keys. May lag behind the cluster as the state does."""
        return self._state is not SealState.UNINITIALIZED

    @property
    def sealed(self) -> bool:
        """Whether this node holds no keys. An uninitialized node counts as sealed."""
        return self._state is not SealState.UNSEALED

    @property
    def is_below_floor(self) -> bool:
        """Whether the feature level keeps this node from unsealing."""
        return self._level < FLOOR_LEVEL

    def explain_floor(self) -> str:
        """Return why the feature level keeps this node from unsealing, and what to do; empty if it does not."""
        return describe_below_floor(self._level) if self.is_below_floor else ""

    @property
    def barrier(self) -> Barrier:
        """The barrier, valid for one request: do not cache it. Raises Uninitialized or Sealed."""
        if self._keys is not None:
            return self._keys.barrier
        if self._state is SealState.UNINITIALIZED:
            raise _uninitialized()
        raise Sealed("this node is sealed: unseal it with `holdfast operator unseal`, or use another node")

    def status(self) -> SealStatus:
        """Return the seal status. Needs no keys and no quorum."""
        consensus, config, progress = self._consensus.status(), self._config, self._progress
        return SealStatus(
            type=SEAL_TYPE,
            initialized=self.initialized,
            sealed=self.sealed,
            threshold=config.threshold if config else 0,
            shares=config.shares if config else 0,
            progress=progress.submitted if progress else 0,
            nonce=progress.nonce if progress else "",
            cluster_name=config.cluster_name if config else self._cluster_name,
            cluster_id=config.cluster_id if config else "",
            node_id=consensus.node_id,
            last_seal_reason=_LOST_SHARES if self._shares_lost else self._last_seal_reason,
            last_seal_time_s=self._last_seal_time_s,
            role=consensus.role,
            leader_id=consensus.leader_id,
            quorum_contact_age_s=consensus.quorum_contact_age_s,
        )

    def on_change(self, callback: Callable[[SealStatus], None]) -> Callable[[], None]:
        """Register a non-blocking callback for completed state changes, and return a function that unregisters it."""
        self._listeners.append(callback)
        return lambda: self._listeners.remove(callback)

    async def initialize[T](
        self,
        *,
        shares: int,
        threshold: int,
        bootstrap: Callable[[Transaction], Awaitable[T]],
        encrypt: Callable[[Sequence[str]], tuple[str, ...]] = tuple,
        auto_unseal: Callable[[Initialization[T]], Awaitable[Sequence[Put]]] | None = None,
    ) -> tuple[Shares, T]:
        """Generate the cluster's keys. Return the only copy of the shares and the result of `bootstrap`.

        shares, threshold: 0 selects the defaults, 5 and 3.
        bootstrap: adds the initial records to the same batch, before anything is committed.
        encrypt: encrypts the shares to their holders, also before anything is committed.
        auto_unseal: returns the providers' records for the same batch. Without it, the node remains sealed.

        Raises InvalidArgument; AlreadyInitialized; NotLeader, NoLeader or Overloaded if
        nothing was changed; or OutcomeUnknown, in which case the shares are lost (see the message). A request that is
        cancelled during the commit also loses its shares; `status` reports this if the keys were committed.
        """
        shares, threshold = initialize.split_counts(shares, threshold)
        async with self._initializing:
            await self._check_can_initialize()
            prepared = await initialize.prepare(
                self._consensus,
                shares=shares,
                threshold=threshold,
                cluster_name=self._cluster_name,
                created_ms=self._runtime.now_ms(),
                bootstrap=bootstrap,
                random_bytes=self._runtime.random_bytes,
            )
            delivered = dataclasses.replace(prepared.shares, texts=encrypt(prepared.shares.texts))
            records = () if auto_unseal is None else await auto_unseal(prepared)
            batch = msgspec.structs.replace(prepared.batch, puts=(*prepared.batch.puts, *records))
            try:
                await initialize.commit(self._consensus, batch, prepared.seal_record, wait_s=self._outcome_wait_s)
                await self.refresh()
                if auto_unseal is not None:
                    await self.unseal_with_root_key(prepared.root_key)
            except OutcomeUnknown, Fatal, asyncio.CancelledError:
                if all(put.key != unseal_keys.RECORD_KEY for put in records):
                    self._undelivered.append(prepared.shares.set_id)
                raise
            except AlreadyInitialized:
                await self.refresh()
                raise self._already_initialized() from None
            return delivered, prepared.bootstrapped

    async def unseal(self, share: str) -> SealStatus:
        """Submit one share, and unseal the node if it reaches the threshold. Does nothing on an unsealed node.

        Raises Uninitialized; ShareRejected (see `shares.decode` and `UnsealProgress.submit_share`);
        FailedPrecondition if the feature level stays below the floor; or Corruption if the shares are correct but a
        record cannot be decrypted.
        """
        if self.sealed:
            await self._give(share, for_cluster=False)
        return self.status()

    async def unseal_for_cluster(self, share: str) -> bool:
        """Submit one share for a cluster-wide unseal. Like `unseal`, but an unsealed node also accepts shares.

        Return whether a valid threshold is reached and every share was submitted for the whole cluster.
        """
        return await self._give(share, for_cluster=True)

    async def _give(self, share: str, *, for_cluster: bool) -> bool:
        await self._await_floor()
        seal_record, keyring_record = await self._read_records()
        self._adopt(seal_record)
        if self._config is None or shares.decode(share).set_id != self._config.set_id:
            await self._catch_up()
            seal_record, keyring_record = await self._read_records()
            self._adopt(seal_record)
        if self._config is None or self._progress is None:
            raise _uninitialized()
        # No await from here on, so no seal, reset or rekey can happen between the share and unsealing.
        self._check_floor()
        if self._keys is not None and not for_cluster:
            return False
        first = self._progress.submitted == 0
        share_key = self._progress.submit_share(shares.decode(share))
        self._for_cluster = for_cluster and (first or self._for_cluster)
        if share_key is None:
            return False
        root_key = self._config.unwrap(share_key)
        if self._keys is None:
            self._open(root_key, keyring_record)
        return self._for_cluster

    async def _await_floor(self) -> None:
        """Wait briefly for the leader to raise the feature level, so that a share right after the start succeeds."""
        if self.is_below_floor:
            self._floor_reached.clear()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(FLOOR_WAIT_S):
                    await self._floor_reached.wait()

    def _check_floor(self) -> None:
        if problem := self.explain_floor():
            raise FailedPrecondition(problem)

    async def _catch_up(self) -> None:
        """Wait until the local state is current: the cluster may have been initialized or rekeyed without this node.

        Raise ShareRejected if no leader is reachable, because the current share set is then unknown.
        """
        try:
            await self._consensus.read_barrier(timeout_s=CATCH_UP_S)
        except NoLeader:
            if self._config is not None:
                raise shares.rejected(
                    "other_set",
                    f"the share does not belong to the set {self._config.set_id.hex()}, the newest that this"
                    " node knows, and the node cannot reach a leader to check for a newer set: use shares of"
                    " this set or, if the cluster was rekeyed since, try again when a majority of its nodes"
                    " are running",
                ) from None

    async def unseal_with_root_key(self, root_key: bytes) -> SealStatus:
        """Unseal the node with the root key itself. Does nothing on an unsealed node.

        Raises Uninitialized; FailedPrecondition if the key does not decrypt the keyring or the feature level is below
        the floor; or Corruption if the seal record is damaged. Only unsealing with shares can distinguish a damaged
        keyring from a wrong key.
        """
        seal_record, keyring_record = await self._read_records()
        self._adopt(seal_record)
        if self._config is None:
            raise _uninitialized()
        # No await from here on, as in `_give`.
        self._check_floor()
        if self._keys is None:
            record = _present(keyring_record)
            try:
                Keyring.unwrap(record.value, root_key)
            except Corruption:
                raise FailedPrecondition(
                    "the received root key does not decrypt this node's keyring; unseal the node with shares"
                ) from None
            self._open(root_key, record)
        return self.status()

    def with_root_key[T](self, use: Callable[[bytes], T]) -> T:
        """Call `use` with the root key and return its result. Raises the errors of `barrier`."""
        _ = self.barrier
        assert self._keys is not None
        return self._keys.with_root_key(use)

    def expect_root_key(self, root_key: bytes) -> None:
        """Hold the new root key of a pending rotation, so that this node stays unsealed when it applies the rotation.

        Raises Uninitialized or Sealed.
        """
        _ = self.barrier
        self._expected_root_key = root_key

    def open_keyring(self, wrapped: bytes, retained: Iterable[bytes] | None = None) -> Keyring:
        """Decrypt a keyring that this cluster stored earlier, possibly under a former root key. The caller closes it.

        retained: the replaced keyrings that were stored with it for older records; by default the current ones.

        Raises Corruption and the errors of `barrier`.
        """
        known = self.barrier.keyring.linked_keys
        others = self._retained.wrapped.values() if retained is None else retained
        return self.with_root_key(lambda root_key: Keyring.unwrap(wrapped, root_key, others, known))

    def rewrap_keyring(self, wrapped: bytes) -> bytes:
        """Return an earlier keyring under the current wrapping key. Raises like `open_keyring`."""
        current = self.barrier.keyring
        earlier = self.open_keyring(wrapped, ())
        try:
            return self.with_root_key(lambda key: current.wrap_earlier(earlier, key, self._runtime.random_bytes))
        finally:
            earlier.close()

    def reset_unseal(self) -> SealStatus:
        """Discard the submitted shares."""
        if self._progress is not None:
            self._progress.reset()
        return self.status()

    def seal(self, reason: str) -> None:
        """Drop the keys and all submitted shares. Running requests fail with Sealed when they next use the barrier.

        reason: shown in the status; never a secret. A node that is already sealed keeps its earlier reason.
        """
        if self._progress is not None:
            self._progress.reset()
        if self._keys is None:
            return
        keys, self._keys, self._expected_root_key = self._keys, None, b""
        keys.close()
        self._last_seal_reason, self._last_seal_time_s = reason, self._runtime.wall_clock()
        self._move(SealEvent.CLOSED)

    async def refresh(self) -> None:
        """Reload the seal configuration and the keyring from the local state. Raises Corruption.

        This runs automatically after every apply that changes them. Call it after the whole state was replaced.
        """
        seal_record, keyring_record = await self._read_records()
        self._adopt(seal_record)
        if self._keys is None:
            return
        record = _present(keyring_record)
        link = split_link(record.value)[0]
        if link == self._keys.barrier.keyring.link:
            self._keys.adopt(record, self._retained)
        elif (header := link_header(link)) is not None and header.owner != self._keys.with_root_key(public_key):
            root_key, self._expected_root_key = self._expected_root_key, b""
            if root_key and header.owner == public_key(root_key):
                self._keys.replace_root_key(root_key, record, self._retained)
            else:
                self.was_unsealed = False  # so that it uses providers and peers, as after a start
                self.seal("the root key was rotated")
        else:
            root_key = self._keys.with_root_key(bytes)
            self.seal("the cluster took over the data and the keys of another cluster")
            self._open(root_key, record)

    def __repr__(self) -> str:
        return f"<SealManager {self._state.value}>"

    @property
    def _shares_lost(self) -> bool:
        return self._config is not None and self._config.set_id in self._undelivered

    def _already_initialized(self) -> AlreadyInitialized:
        return AlreadyInitialized(_LOST_SHARES) if self._shares_lost else initialize.already_initialized()

    async def _check_can_initialize(self) -> None:
        if self.initialized:
            raise self._already_initialized()
        status = self._consensus.status()
        if status.role is not Role.LEADER:
            raise reliable_commit.not_leading(status)
        await self._consensus.read_barrier(timeout_s=reliable_commit.ATTEMPT_TIMEOUT_S)
        await self.refresh()
        if self.initialized:
            raise self._already_initialized()

    async def _read_records(self) -> tuple[Record | None, Record | None]:
        """Return a consistent pair of seal and keyring records, by reading until two reads agree.

        Also loads the replaced keyrings that older records still need.
        """
        before = await self._consensus.get(SEAL_KEY), await self._consensus.get(KEYRING_KEY)
        while True:
            self._retained = await retained_keyrings.load(self._consensus, self._retained)
            now = await self._consensus.get(SEAL_KEY), await self._consensus.get(KEYRING_KEY)
            if now == before:
                return now
            before = now

    def _adopt(self, seal_record: Record | None) -> None:
        """Load the configuration from the record, discarding any shares submitted for a different one."""
        if seal_record is None:
            if self._config is not None:
                raise Corruption("the seal's record is missing from this node's state: restore the node from its peers")
            return
        config = decode_config(seal_record.value)
        if self._config == config:
            return
        self._config = config
        self._progress = UnsealProgress(
            set_id=config.set_id,
            threshold=config.threshold,
            verify=config.verify,
            random_bytes=self._runtime.random_bytes,
        )
        if self._state is SealState.UNINITIALIZED:
            self._move(SealEvent.KEYS_MADE)

    def _open(self, root_key: bytes, keyring_record: Record | None) -> None:
        """Decrypt the keyring and become unsealed. Every unseal method ends here."""
        assert self._keys is None, "opened twice"
        self._keys = OpenKeys.unwrap(
            root_key, _present(keyring_record), self._retained, self._runtime.random_bytes, self.refresh
        )
        self.was_unsealed = True
        self.reset_unseal()
        self._move(SealEvent.OPENED)

    def _move(self, event: SealEvent) -> None:
        self._state = advance(self._state, event)
        assert (self._state is SealState.UNSEALED) == (self._keys is not None)
        self._consensus.set_eligible(eligible=self._keys is not None)
        status = self.status()
        for listener in list(self._listeners):
            listener(status)

    def _applied(self, _index: int, keys: Sequence[bytes]) -> None:
        if SEAL_KEY in keys or KEYRING_KEY in keys or MARKER_KEY in keys:
            self._records_changed.set()
        if SEAL_KEY in keys:
            self._follow_level()

    def _follow_level(self) -> None:
        """Seal in the step that applies a level below the floor, as a secondary's leader on 0.9.0 may commit one."""
        self._level = self._read_level()
        if not self.is_below_floor:
            self._floor_reached.set()
        elif not self.sealed:
            self.was_unsealed = False  # so that it uses providers and peers once the level has risen
            self.seal("the feature level fell below the lowest at which this release serves")

    async def _follow(self) -> None:
        while True:
            await self._records_changed.wait()
            self._records_changed.clear()
            try:
                await self.refresh()
            except Fatal as error:
                self.seal("the node's state may be corrupt, so its process is exiting")
                self._runtime.on_fatal(error)
                return


def _report(follower: asyncio.Task[None]) -> None:
    """Report a failure of the task that follows the state, which is never awaited while the node runs."""
    if not follower.cancelled() and (error := follower.exception()) is not None:
        follower.get_loop().call_exception_handler(
            {"message": "the seal stopped following the replicated state", "exception": error, "task": follower}
        )


def _present(keyring_record: Record | None) -> Record:
    if keyring_record is None:
        raise Corruption(
            "the seal configuration is stored, but the keyring is missing: restore this node from its peers or a"
            " snapshot"
        )
    return keyring_record


def _uninitialized() -> Uninitialized:
    return Uninitialized("the cluster is not initialized: run `holdfast operator init`")

"""Initialization: generates a cluster's keys and commits them exactly once.

The seal configuration, the keyring and the initial records of the upper layers form one batch, with the precondition
that no seal exists. Of two concurrent initializations, one therefore changes nothing.

The shares exist only in the generating node's memory until the response is sent. An unknown outcome is thus the one
dangerous case: it could leave a cluster whose shares no operator has. `commit` retries until the outcome is certain.
The seal record contains random bytes of this attempt, so finding it proves success, and finding a different one proves
that another initialization won.

If an attempt that timed out or was cancelled did commit the keys, `status` reports that in `last_seal_reason` on the
node that generated them (until it restarts), and so does the AlreadyInitialized error of the next attempt. The remedy
is to move the data directories aside. No data can have been stored, because nobody has a token.

A response that is lost on the network after `initialize` returns cannot be distinguished from one that arrived.
"""

import uuid
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.seal import reliable_commit, shamir
from holdfast.cluster.seal.records import KEYRING_KEY, SEAL_KEY, SealConfig, encode_config
from holdfast.cluster.seal.share_set import make_share_set
from holdfast.cluster.seal.shares import Shares
from holdfast.proto.errors import (
    AlreadyInitialized,
    Corruption,
    InvalidArgument,
    OutcomeUnknown,
)
from holdfast.storage.barrier import Barrier
from holdfast.storage.batch import Batch, Precondition, Put, RequestRecord
from holdfast.storage.feature_level import NEWEST_LEVEL
from holdfast.storage.keyring import KEY_BYTES, REQUEST_KEY_BYTES, Keyring
from holdfast.storage.transaction import Transaction

SHARES_DEFAULT = 5
THRESHOLD_DEFAULT = 3


def split_counts(shares: int, threshold: int) -> tuple[int, int]:
    """Return the number of shares and the threshold. Raise InvalidArgument if either is out of range.

    0 selects the default: 5 shares, and a threshold of 3 or the number of shares if that is lower.
    """
    shares = shares or SHARES_DEFAULT
    threshold = threshold or min(THRESHOLD_DEFAULT, shares)
    if not 1 <= shares <= shamir.SHARES_MAX:
        raise InvalidArgument(
            f"the number of shares must be 1 to {shamir.SHARES_MAX}, not {shares}", field="secret_shares"
        )
    if not 1 <= threshold <= shares:
        raise InvalidArgument(
            f"the threshold must be between 1 and the number of shares ({shares}), not {threshold}",
            field="secret_threshold",
        )
    if threshold == 1 and shares > 1:
        raise InvalidArgument(
            "a threshold of 1 would make every share the whole key: use 1 share, or a threshold of 2 or more",
            field="secret_threshold",
        )
    return shares, threshold


@dataclass(frozen=True, slots=True, eq=False, repr=False)
class Initialization[T]:
    """A cluster's first batch, and the values to return to the caller once it is committed."""

    batch: Batch
    seal_record: bytes
    shares: Shares
    bootstrapped: T
    config: SealConfig
    root_key: bytes

    def __repr__(self) -> str:
        return f"<Initialization {self.shares!r}>"


async def prepare[T](
    consensus: Consensus,
    *,
    shares: int,
    threshold: int,
    cluster_name: str,
    created_ms: int,
    bootstrap: Callable[[Transaction], Awaitable[T]],
    random_bytes: Callable[[int], bytes],
) -> Initialization[T]:
    """Generate, split and wrap new keys, and build the batch that stores them. Changes nothing."""
    root_key = random_bytes(KEY_BYTES)
    config, share_set = make_share_set(
        root_key=root_key,
        shares=shares,
        threshold=threshold,
        cluster_id=str(uuid.UUID(bytes=random_bytes(16), version=4)),
        cluster_name=cluster_name,
        created_ms=created_ms,
        random_bytes=random_bytes,
    )
    record = encode_config(config, NEWEST_LEVEL)
    keyring = Keyring.generate(random_bytes, now_ms=created_ms)
    wrapped_keyring = keyring.wrap(root_key, random_bytes)
    barrier = Barrier(keyring, random_bytes)
    try:
        transaction = Transaction(consensus, barrier)
        bootstrapped = await bootstrap(transaction)
        first = transaction.batch()
    finally:
        barrier.close()
    return Initialization(
        batch=_with_keys(first, record, wrapped_keyring, random_bytes),
        seal_record=record,
        shares=share_set,
        bootstrapped=bootstrapped,
        config=config,
        root_key=root_key,
    )


async def commit(consensus: Consensus, batch: Batch, seal_record: bytes, *, wait_s: float) -> None:
    """Commit an initialization, and return once it is certain that this one created the cluster's keys.

    wait_s: the maximum time to wait for a definite outcome.

    Raises AlreadyInitialized if another initialization won; NotLeader, NoLeader, Overloaded or InvalidArgument if
    nothing was changed; OutcomeUnknown otherwise.
    """

    async def stored() -> bool:
        return await _is_stored(consensus, seal_record)

    try:
        if await reliable_commit.commit(consensus, batch, in_effect=stored, news_of=SEAL_KEY, wait_s=wait_s):
            return
    except OutcomeUnknown:
        raise _shares_lost() from None
    raise Corruption("the cluster has keys or data but no seal configuration: restore it from a snapshot")


def _shares_lost() -> OutcomeUnknown:
    return OutcomeUnknown(
        "it is unknown whether the cluster was initialized, and its new shares are lost. Check the"
        " status once a leader is elected. If the cluster is initialized, its keys cannot be recovered, but"
        " it holds no data yet: stop all nodes, move their data directories aside and initialize again. Otherwise"
        " just initialize again",
        details={"shares": "lost"},
    )


async def _is_stored(consensus: Consensus, seal_record: bytes) -> bool:
    """Return whether this seal record is in the local state. Raise AlreadyInitialized if a different one is."""
    record = await consensus.get(SEAL_KEY)
    if record is not None and record.value != seal_record:
        raise already_initialized()
    return record is not None


def already_initialized() -> AlreadyInitialized:
    """Return the error for initializing a cluster a second time."""
    return AlreadyInitialized("the cluster is already initialized: unseal its nodes with the existing key shares")


def _with_keys(first: Batch, seal_record: bytes, wrapped_keyring: bytes, random_bytes: Callable[[int], bytes]) -> Batch:
    own = (Put(SEAL_KEY, seal_record), Put(KEYRING_KEY, wrapped_keyring))
    absent = tuple(Precondition(put.key, 0) for put in own)
    touched = {put.key for put in first.puts} | set(first.deletes) | {check.key for check in first.preconditions}
    assert touched.isdisjoint(put.key for put in own), "the bootstrap touched the keys' own records"
    return Batch(
        puts=own + first.puts,
        deletes=first.deletes,
        preconditions=absent + first.preconditions,
        request=RequestRecord(key=random_bytes(REQUEST_KEY_BYTES), response=b""),
    )

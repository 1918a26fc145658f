"""Rotation of the data encryption key: adding a key term and dropping old terms.

Each operation is one write of the keyring record, so it is atomic. A node may read a record of the new term before it
has loaded the new keyring, because one apply delivered both; it then reloads the keyring from the same state
(`Barrier.refresh`). An unapplied write that was encrypted under the old term conflicts with the fence (`Barrier.fence`)
and is retried. Every record with a higher revision than the keyring's therefore uses the active term.
"""

from collections.abc import Callable, Collection

import msgspec

from holdfast.cluster.raft.consensus import Conflicted, Consensus
from holdfast.cluster.seal.records import KEYRING_KEY
from holdfast.cluster.seal.seal import SealManager
from holdfast.proto.errors import Conflict
from holdfast.storage.batch import Batch, Precondition, Put
from holdfast.storage.keyring import Keyring
from holdfast.storage.keys import cluster_key

TIMEOUT_S = 10.0
"""How long one proposal or read barrier may take."""

REVOCATION_DUE_KEY = cluster_key("keyring/exposed")
"""The storage key of a marker that batch tokens must be invalidated.

It is written when a forced restore brings back data keys that a revoked secondary knows, and so could forge batch
tokens with.
"""

_ATTEMPTS_MAX = 5


class KeyTerm(msgspec.Struct, frozen=True, kw_only=True):
    """The active key term.

    installed_ms: Unix time in milliseconds; 0 if unknown.
    terms: the number of terms in the keyring, including this one.
    oldest: the lowest term in the keyring.
    """

    term: int
    installed_ms: int
    terms: int
    oldest: int


def key_term(seal: SealManager) -> KeyTerm:
    """Return the active term of this node's keyring. Raises Sealed or Uninitialized."""
    keyring = seal.barrier.keyring
    terms = keyring.terms
    active = keyring.active_term
    return KeyTerm(term=active, installed_ms=keyring.installed_ms(active), terms=len(terms), oldest=terms[0])


async def rotate(
    consensus: Consensus, seal: SealManager, *, random_bytes: Callable[[int], bytes], now_ms: int
) -> KeyTerm:
    """Add a key term and make it the active one. Leader only.

    Raises Sealed; NotLeader, NoLeader or Overloaded (nothing was changed); FailedPrecondition if the keyring is full;
    or OutcomeUnknown (check the status; an extra rotation is harmless).
    """
    await _replace(consensus, seal, lambda keyring: keyring.rotated(random_bytes, now_ms=now_ms), random_bytes)
    return key_term(seal)


async def revocation_is_due(consensus: Consensus) -> bool:
    """Return whether a restore brought back keys that a revoked secondary knows, so that they must be rotated."""
    return await consensus.get(REVOCATION_DUE_KEY) is not None


async def revoke_exposed_terms(
    consensus: Consensus, seal: SealManager, *, random_bytes: Callable[[int], bytes], now_ms: int
) -> None:
    """Rotate the data key and invalidate the batch tokens of all earlier terms. Raises the errors of `rotate`."""

    def change(keyring: Keyring) -> Keyring:
        return keyring.rotated(random_bytes, now_ms=now_ms, revoke_batch_tokens=True)

    await _replace(consensus, seal, change, random_bytes, deletes=(REVOCATION_DUE_KEY,))


async def drop_terms(
    consensus: Consensus,
    seal: SealManager,
    terms: Collection[int],
    *,
    random_bytes: Callable[[int], bytes],
    guard: Precondition,
) -> None:
    """Drop unused key terms. `guard` is the record that proves them unused. Raises the errors of `rotate`."""
    await _replace(consensus, seal, lambda keyring: keyring.without(terms), random_bytes, (guard,))


def replacing_batch(
    seal: SealManager,
    change: Callable[[Keyring], Keyring],
    random_bytes: Callable[[int], bytes],
    guards: tuple[Precondition, ...] = (),
) -> Batch:
    """Return a batch that replaces the keyring. It conflicts unless the loaded keyring is the stored one."""
    barrier = seal.barrier
    assert barrier.fence is not None, "the keyring of an open node is stored"
    changed = change(barrier.keyring)
    wrapped = seal.with_root_key(lambda root_key: changed.wrap(root_key, random_bytes))
    changed.close()
    return Batch(puts=(Put(KEYRING_KEY, wrapped),), preconditions=(barrier.fence, *guards))


async def _replace(
    consensus: Consensus,
    seal: SealManager,
    change: Callable[[Keyring], Keyring],
    random_bytes: Callable[[int], bytes],
    guards: tuple[Precondition, ...] = (),
    *,
    deletes: tuple[bytes, ...] = (),
) -> None:
    """Replace the stored keyring with a changed one, retrying on a conflict."""
    for _ in range(_ATTEMPTS_MAX):
        await consensus.read_barrier(timeout_s=TIMEOUT_S)
        await seal.refresh()
        batch = msgspec.structs.replace(replacing_batch(seal, change, random_bytes, guards), deletes=deletes)
        outcome = await consensus.propose(batch, timeout_s=TIMEOUT_S)
        await seal.refresh()
        if not isinstance(outcome, Conflicted):
            return
        if outcome.key != KEYRING_KEY:
            break
    raise Conflict("the keyring was changed concurrently: check the key status and try again")

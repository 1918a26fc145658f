"""Pure functions that compare epoch histories, to decide which of two clusters is the primary."""

import enum
from collections.abc import Callable, Collection, Sequence

import msgspec

from holdfast.cluster.replication.records import Divergence, Epoch, Mode, Promotion
from holdfast.storage.keys import KeyClass

ALL_SHARED = (KeyClass.SHARED.value,)
"""The key prefixes that a promoted cluster is assumed to lack if its paths filter is unknown: all shared data."""

EPOCHS_KEPT = 256
"""How many promotions (epochs) a cluster remembers, and so how many an offline cluster may miss."""


class EpochRelation(enum.Enum):
    """How another cluster's history of promotions relates to this cluster's."""

    SAME = "same"
    """Both clusters are in the same epoch, that is, they know the same latest promotion."""
    NEWER = "newer"
    """The other cluster's history of promotions continues this cluster's, so the other has replaced it as primary."""
    OLDER = "older"
    """This cluster's history of promotions continues the other cluster's, which is outdated."""
    APART = "apart"
    """The clusters were promoted independently."""


def compare(ours: Sequence[Epoch], theirs: Sequence[Epoch]) -> EpochRelation:
    """Return how another cluster's history of promotions (`theirs`) relates to `ours`. Neither may be empty."""
    if ours[-1].id == theirs[-1].id:
        return EpochRelation.SAME
    if ours[-1].id in {epoch.id for epoch in theirs}:
        return EpochRelation.NEWER
    if theirs[-1].id in {epoch.id for epoch in ours}:
        return EpochRelation.OLDER
    return EpochRelation.APART


def successor(epochs: Sequence[Epoch], *, after: int, random_bytes: Callable[[int], bytes]) -> tuple[Epoch, ...]:
    """Return the history of promotions with a new epoch (the tenure of a new primary) appended."""
    number = epochs[-1].number + 1 if epochs else 1
    return (*epochs[-EPOCHS_KEPT + 1 :], Epoch(number, random_bytes(16).hex(), after))


def began_after(current: str, theirs: Sequence[Epoch]) -> int:
    """Return the last revision of the primary's tenure `current` that the next primary had when it was promoted.

    `theirs` is the history of promotions that names that next primary.
    """
    ids = [epoch.id for epoch in theirs]
    return theirs[ids.index(current) + 1].after


class Fork(msgspec.Struct, frozen=True):
    """The point at which another cluster's history diverged from this cluster's, through a promotion.

    after, gaps: the other cluster lacks every change after revision `after`, and every record under the key prefixes
        `gaps`.
    successor: the id of the other cluster's current epoch (the tenure of its primary).
    at_ms, synced_ms: the time of the first promotion, and when the promoted cluster was last up to date; 0 if unknown.
    """

    successor: str
    after: int
    gaps: tuple[bytes, ...] = ()
    at_ms: int = 0
    synced_ms: int = 0


def find_fork(ours: Sequence[Epoch], theirs: Sequence[Epoch], mode: Mode) -> Fork | None:
    """Return the point at which two histories of promotions diverged; None if they are the same or unrelated.

    mode: the kind of secondary that this cluster will become.
    """
    our_ids, their_ids = [epoch.id for epoch in ours], [epoch.id for epoch in theirs]
    common = next((epoch_id for epoch_id in reversed(our_ids) if epoch_id in their_ids), None)
    if common is None or our_ids[-1] == their_ids[-1]:
        return None
    their_later = theirs[their_ids.index(common) + 1 :]
    later = [*ours[our_ids.index(common) + 1 :], *their_later]
    unknown = ALL_SHARED if mode is Mode.PERFORMANCE else ()
    gaps = {gap for epoch in their_later for gap in (unknown if epoch.promotion is None else epoch.promotion.gaps)}
    promotions = [epoch.promotion or Promotion(epoch.after, 0, 0) for epoch in later]
    return Fork(
        successor=their_ids[-1],
        after=min(promotion.after for promotion in promotions),
        gaps=tuple(sorted(gaps)),
        at_ms=min(promotion.at_ms for promotion in promotions),
        synced_ms=min(promotion.synced_ms for promotion in promotions),
    )


def shared_after(ours: Sequence[Epoch], theirs: Sequence[Epoch]) -> int:
    """Return the top primary's revision up to which a performance secondary's successors had the shared data."""
    our_ids = {epoch.id for epoch in ours}
    later = (epoch.promotion for epoch in theirs if epoch.id not in our_ids)
    return min((0 if promotion is None else promotion.shared_after for promotion in later), default=0)


def with_divergence(fork: Fork | None, divergence: Divergence, theirs: Sequence[Epoch]) -> Fork | None:
    """Return the fork, moved back to where the two logs diverged if that happened without a promotion."""
    if divergence.after is None or (fork is not None and fork.after <= divergence.after):
        return fork
    return Fork(successor=theirs[-1].id, after=divergence.after, gaps=() if fork is None else fork.gaps)


def are_related(ours: Sequence[Epoch], their_ids: Collection[str]) -> bool:
    """Return whether two clusters have an epoch in common."""
    return any(epoch.id in their_ids for epoch in ours)

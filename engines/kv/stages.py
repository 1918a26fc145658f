"""Stage labels: names that point to versions of a secret, with the meanings of AWS Secrets Manager. Pure.

AWSCURRENT is the version that a read without a number gives, in every protocol, and AWSPREVIOUS the one that was it
before. Both follow writes by themselves, so nothing is stored of them as long as they stand at the newest version and
the one before it.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping

from holdfast.proto.errors import InvalidArgument

CURRENT, PREVIOUS, PENDING = "AWSCURRENT", "AWSPREVIOUS", "AWSPENDING"

STAGES_MAX = 20
"""How many labels a secret may have."""

_NOWHERE = 0


def labels_of(stored: Mapping[str, int], newest: int, versions: Container[int]) -> dict[str, int]:
    """Every label with the number of its version."""
    labels = {CURRENT: newest, PREVIOUS: newest - 1, **stored}
    return {label: number for label, number in labels.items() if number in versions}


def to_store(labels: Mapping[str, int], newest: int, versions: Container[int]) -> dict[str, int]:
    """What is kept of them."""
    by_itself = labels_of({}, newest, versions)
    stored = {label: number for label, number in labels.items() if by_itself.get(label) != number}
    return stored | {label: _NOWHERE for label in by_itself if label not in labels}


def moved(labels: Mapping[str, int], wanted: Iterable[str], number: int) -> dict[str, int]:
    """The labels when some are put on a version. Where AWSCURRENT goes, AWSPREVIOUS takes its place."""
    after = {**labels, **dict.fromkeys(wanted, number)}
    before = labels.get(CURRENT)
    if before is not None and after[CURRENT] != before:
        after[PREVIOUS] = before
    if len(after) > STAGES_MAX:
        raise InvalidArgument(f"a secret can have at most {STAGES_MAX} stage labels: remove one first", field="stages")
    return after


def moved_by_hand(labels: Mapping[str, int], label: str, to: int | None, away_from: int | None) -> dict[str, int]:
    """The labels when one is moved, put somewhere or taken away.

    Raises InvalidArgument when `away_from` is not where the label stands: whoever moves one says where from."""
    stands_at = labels.get(label)
    if away_from is not None and away_from != stands_at:
        raise InvalidArgument("the stage label is not attached to the version in remove_from", field="remove_from")
    if to is None and away_from is None:
        raise InvalidArgument("send move_to, remove_from, or both", field="move_to")
    if to is None:
        if label == CURRENT:
            raise InvalidArgument(f"{CURRENT} cannot be removed, only moved: send move_to", field="move_to")
        return {name: number for name, number in labels.items() if name != label}
    if stands_at not in (None, to, away_from):
        raise InvalidArgument(
            "the stage label is attached to another version: name that version in remove_from", field="remove_from"
        )
    return moved(labels, [label], to)

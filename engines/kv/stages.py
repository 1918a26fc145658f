"""Pure functions for stage labels, which point to versions of a secret as in AWS Secrets Manager.

AWSCURRENT is the version that a read returns by default, in every protocol. AWSPREVIOUS is the previous current
version. Both move automatically on writes, and are not stored while they point to the two newest versions.
"""

from collections.abc import Container, Iterable, Mapping

from holdfast.proto.errors import InvalidArgument

CURRENT, PREVIOUS, PENDING = "AWSCURRENT", "AWSPREVIOUS", "AWSPENDING"

STAGES_MAX = 20
"""The maximum number of labels on a secret."""

_DETACHED = 0


def labels_of(stored: Mapping[str, int], newest: int, versions: Container[int]) -> dict[str, int]:
    """Map each label, stored or implicit, to its version number."""
    labels = {CURRENT: newest, PREVIOUS: newest - 1, **stored}
    return {label: number for label, number in labels.items() if number in versions}


def to_store(labels: Mapping[str, int], newest: int, versions: Container[int]) -> dict[str, int]:
    """Return the stage labels that must be stored because they differ from the defaults.

    By default, AWSCURRENT and AWSPREVIOUS point to the two newest versions.
    """
    implicit = labels_of({}, newest, versions)
    stored = {label: number for label, number in labels.items() if implicit.get(label) != number}
    return stored | {label: _DETACHED for label in implicit if label not in labels}


def attach_labels(labels: Mapping[str, int], wanted: Iterable[str], number: int) -> dict[str, int]:
    """Return the stage labels after attaching the labels `wanted` to version `number`.

    If AWSCURRENT moves, AWSPREVIOUS is attached to the version that was current before.
    """
    attached = dict.fromkeys(wanted, number)
    after = {
        label: at for label, at in labels.items() if attached.get(label, at) == at
    } | attached  # in the order given
    before = labels.get(CURRENT)
    if before is not None and after[CURRENT] != before:
        after[PREVIOUS] = before
    if len(after) > STAGES_MAX:
        raise InvalidArgument(f"a secret can have at most {STAGES_MAX} stage labels: remove one first", field="stages")
    return after


def move_label(labels: Mapping[str, int], label: str, to: int | None, remove_from: int | None) -> dict[str, int]:
    """Return the labels after explicitly attaching, moving or removing one label.

    Raise InvalidArgument unless `remove_from` names the version that the label is taken from.
    """
    attached_to = labels.get(label)
    if remove_from is not None and remove_from != attached_to:
        raise InvalidArgument("the stage label is not attached to the version in remove_from", field="remove_from")
    if to is None and remove_from is None:
        raise InvalidArgument("send move_to, remove_from, or both", field="move_to")
    if to is None:
        if label == CURRENT:
            raise InvalidArgument(f"{CURRENT} cannot be removed, only moved: send move_to", field="move_to")
        return {name: number for name, number in labels.items() if name != label}
    if attached_to not in (None, to, remove_from):
        raise InvalidArgument(
            "the stage label is attached to another version: name that version in remove_from", field="remove_from"
        )
    return attach_labels(labels, [label], to)

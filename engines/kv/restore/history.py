"""Pure functions that tell from a secret's metadata which version a read returned at an earlier time."""

from datetime import datetime

from holdfast.engines.kv.secret import Secret
from holdfast.engines.kv.timeline import find_current, is_recorded

NO_VALUE = 0


def version_at(secret: Secret, at: datetime) -> int | None:
    """Return the number of the version that was current and not deleted at a time, or NO_VALUE if there was none.

    Return None if the metadata cannot tell, because that version was pruned or the secret is newer. The version may be
    destroyed: metadata does not record when that happened.
    """
    if secret.created > at:
        return None
    if secret.deleted is not None and secret.deleted <= at:
        return NO_VALUE
    is_unchanged = not changed_since(secret, at)
    number = secret.current if is_unchanged else find_current(secret, at)
    version = secret.versions.get(number or NO_VALUE)
    if version is not None and (version.deleted(at) or (version.destroyed and is_unchanged)):
        return NO_VALUE
    return number


def changed_since(secret: Secret, at: datetime) -> bool:
    """Return whether a secret was written or otherwise changed after a time."""
    moved = secret.moves[-1].time if secret.moves else secret.updated
    return max(secret.updated, secret.changed or secret.updated, moved) > at


def arrived_since(secret: Secret, at: datetime) -> bool:
    """Return whether a secret was moved or copied to its path after a time."""
    return isinstance(secret.arrived, datetime) and secret.arrived > at


def may_have_arrived(secret: Secret, at: datetime) -> bool:
    """Like `arrived_since`, but also true for an unversioned secret, which does not record its arrival."""
    return not secret.id or arrived_since(secret, at)


def inexact_parts(secret: Secret, at: datetime) -> list[str]:
    """Describe the changes to a secret after a time that have no history, so that a restore cannot undo them."""
    notes = []
    deletions = {secret.deleted, *(version.deletion for version in secret.versions.values())}
    moves = {move.time for move in secret.moves or () if move.previous != move.current}
    if secret.changed is not None and secret.changed > at and secret.changed not in deletions | moves:
        notes.append(
            "the secret's metadata changed after that time: settings, custom metadata and undeletes have no history and"
            " are not restored"
        )
    if changed_since(secret, at) and not is_recorded(secret, at) and find_current(secret, at) not in (NO_VALUE, 1):
        notes.append(
            "the secret does not record which version was current at that time, so the newest one of that time is"
            " taken: check the value if a stage label was moved"
        )
    return notes

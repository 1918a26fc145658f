"""Pure functions that tell from a secret's metadata which version a read returned at an earlier time."""

from __future__ import annotations

from datetime import datetime

from holdfast.engines.kv.secret import Secret
from holdfast.engines.kv.stages import PENDING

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
    number = secret.current if is_unchanged else _newest_written(secret, at)
    version = secret.versions.get(number or NO_VALUE)
    if version is not None and (version.deleted(at) or (version.destroyed and is_unchanged)):
        return NO_VALUE
    return number


def changed_since(secret: Secret, at: datetime) -> bool:
    """Return whether a secret was written or otherwise changed after a time."""
    return max(secret.updated, secret.changed or secret.updated) > at


def arrived_since(secret: Secret, at: datetime) -> bool:
    """Return whether a secret was moved or copied to its path after a time."""
    return isinstance(secret.arrived, datetime) and secret.arrived > at


def may_have_arrived(secret: Secret, at: datetime) -> bool:
    """Like `arrived_since`, but also true for an unversioned secret, which does not record its arrival."""
    return not secret.id or arrived_since(secret, at)


def _newest_written(secret: Secret, at: datetime) -> int | None:
    pending = secret.stages.get(PENDING, NO_VALUE)
    written = [number for number, version in secret.versions.items() if version.created <= at]
    newest = max(written, default=NO_VALUE)
    if newest < secret.newest and newest + 1 not in secret.versions:  # a pruned version may be the one
        return None
    if newest == pending > secret.current:  # it has never been current
        return secret.current
    return newest


def inexact_parts(secret: Secret, at: datetime) -> list[str]:
    """Describe the changes to a secret after a time that have no history, so that a restore cannot undo them."""
    notes = []
    deletions = {secret.deleted, *(version.deletion for version in secret.versions.values())}
    if secret.changed is not None and secret.changed > at and secret.changed not in deletions:
        notes.append(
            "the secret's metadata changed after that time: settings, custom metadata and undeletes have no history and"
            " are not restored"
        )
    if changed_since(secret, at) and (secret.stages or secret.rotates):
        notes.append("stage labels have no history, so the newest version of that time is taken as the current one")
    return notes

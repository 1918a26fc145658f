"""When each version of a secret was current. No I/O.

A version normally becomes current when it is written, so an ordinary write records nothing. `Secret.moves` has the
exceptions: a label was moved, a version was only staged, or versions arrived from another history.
"""

from datetime import datetime

from msgspec import UNSET
from msgspec.structs import replace

from holdfast.engines.kv.secret import Move, Secret
from holdfast.engines.kv.stages import PENDING

MOVES_MAX = 100


def with_move(before: Secret | None, after: Secret, now: datetime, *, arrives_late: bool = False) -> Secret:
    """Return `after` with a record of how the current version changed, unless the versions' times show that.

    arrives_late: whether the new versions were written earlier, in another history.
    """
    if before is None:
        return replace(after, moves=after.moves or ())
    moves = before.moves or ()
    since = before.moves_since
    is_first = before.moves is UNSET and _may_have_moved(before)
    if after.newest > before.newest:
        is_exception = arrives_late or after.current != after.newest
    else:
        is_exception = after.current != before.current
    if is_first or is_exception:
        move = Move(
            time=now,
            previous=before.current,
            current=after.current,
            previous_newest=before.newest,
            newest=after.newest if is_exception else before.newest,
        )
        moves = (*moves, move if is_exception else replace(move, current=before.current))
    if is_first or len(moves) > MOVES_MAX:
        moves = moves[-MOVES_MAX:]
        since = moves[0].time
    return replace(after, moves=moves, moves_since=since)


def find_current(secret: Secret, at: datetime) -> int | None:
    """Return the version that was current at a time: 0 if there was none, and None if it may have been pruned."""
    moves = secret.moves or ()
    last = next((move for move in reversed(moves) if move.time <= at), None)
    first = 0 if last is None else last.newest
    end = next((move.previous_newest for move in moves if move.time > at), secret.newest)
    written = [n for n, version in secret.versions.items() if first < n <= end and version.created <= at]
    newest = max(written, default=first)
    if newest < end and newest + 1 not in secret.versions:
        return None
    if last is not None and newest == first:
        return last.current if last.current in secret.versions else None
    is_only_pending = newest == secret.stages.get(PENDING, 0) and newest > secret.current
    if is_only_pending and not is_recorded(secret, at):
        return secret.current
    return newest


def is_recorded(secret: Secret, at: datetime) -> bool:
    """Return whether `find_current` is certain of a time."""
    if secret.moves is UNSET:
        return not _may_have_moved(secret)
    return secret.moves_since is UNSET or secret.moves_since <= at


def last_made_current(secret: Secret, number: int) -> datetime | None:
    """Return when a move last made a version current, or None if none is recorded."""
    changes = (move for move in secret.moves or () if move.previous != move.current)
    return max((move.time for move in changes if move.current == number), default=None)


def is_superseded(secret: Secret, pending: int, now: datetime) -> bool:
    """Return whether a pending version may have been derived from another value than the current one."""
    if secret.current >= pending:
        return secret.current > pending
    created = secret.versions[pending].created
    if not is_recorded(secret, created) and secret.changed is not None and created < secret.changed <= now:
        return True
    return any(
        move.previous != move.current or (move.previous_newest < pending and move.time != created)
        for move in secret.moves or ()
        if move.newest >= pending
    )


def _may_have_moved(secret: Secret) -> bool:
    """Return whether a secret without `moves` has had any change that could have moved its labels."""
    return secret.newest > 1 and (bool(secret.stages) or secret.rotates or secret.changed is not None)

"""The receiver side of AppendEntries (Raft paper, figure 2), as a function over the journal.

Unlike pysyncobj's implementation, it never touches matching entries, truncates only on a term conflict, never truncates
committed entries, and requires the digests of both logs to match wherever their terms match.
"""

from dataclasses import dataclass

from holdfast.cluster.raft.divergence import REBUILD_ADVICE
from holdfast.cluster.raft.entries import Entry, Position, follows
from holdfast.cluster.raft.journal import Journal
from holdfast.cluster.raft.messages import Append, MalformedMessage
from holdfast.proto.errors import Diverged


@dataclass(frozen=True)
class AppendResult:
    """The result of an AppendEntries. If `accepted`, the log matches the leader's up to `index`; otherwise `index` is
    the next index that the leader should try.
    """

    accepted: bool
    index: int


def accept(journal: Journal, commit: int, message: Append) -> AppendResult:
    """Check an AppendEntries of the current term and append its new entries to the journal, without syncing.

    Raise Diverged if the logs violate the log matching property. Raise MalformedMessage, before any change, if the
    entries do not continue the digest chain.
    """
    previous = journal.at(message.prev_index)
    if previous is None and message.prev_index > journal.last_index:
        return AppendResult(accepted=False, index=journal.last_index + 1)
    if previous is not None and previous.term != message.prev_term:
        return AppendResult(accepted=False, index=_conflict_hint(journal, commit, message.prev_index, previous.term))
    if previous is not None and previous.digest != message.prev_digest:
        raise _diverged(message.prev_index, commit)
    fresh = _count_existing(journal, commit, message.entries)
    new = message.entries[fresh:]
    if new:
        _check_chain(journal, new)
        if new[0].index <= journal.last_index:
            journal.truncate(new[0].index)
        for entry in new:
            journal.append(entry)
    # Entries below the base are committed, and every leader has all committed entries.
    return AppendResult(accepted=True, index=max(message.prev_index + len(message.entries), journal.base.index))


def compare_until(journal: Journal, message: Append, until: int) -> tuple[int, bool]:
    """Return the highest index up to `until` that an AppendEntries covers, and whether the log is the same up to there.

    The message must not begin after `until`. A compacted entry counts as the same, since any later digest covers it.
    """
    count = min(len(message.entries), until - message.prev_index)
    digest = message.entries[count - 1].digest if count else message.prev_digest
    mine = journal.at(message.prev_index + count)
    return message.prev_index + count, mine is None or mine.digest == digest


def reaches(journal: Journal, at: Position) -> bool:
    """Return whether the local log contains a snapshot's last entry. Raise Diverged if only the digests differ."""
    mine = journal.at(at.index)
    if mine is None or mine.term != at.term:
        return False
    if mine.digest != at.digest:
        raise _diverged(at.index)
    return True


def _count_existing(journal: Journal, commit: int, entries: tuple[Entry, ...]) -> int:
    """Return how many of the entries the log already has. Raise Diverged on a conflict with a committed entry."""
    for offset, entry in enumerate(entries):
        if entry.index < journal.base.index:
            continue
        mine = journal.at(entry.index)
        if mine is None:
            return offset
        if mine.term != entry.term:
            if entry.index <= commit:
                raise _diverged(entry.index, commit)
            return offset
        if mine.digest != entry.digest:
            raise _diverged(entry.index, commit)
    return len(entries)


def _check_chain(journal: Journal, new: tuple[Entry, ...]) -> None:
    before: Entry | Position | None = journal.at(new[0].index - 1)
    assert before is not None, "new entries follow what the log has"
    for entry in new:
        if not follows(before, entry):
            raise MalformedMessage(f"entry {entry.index} does not continue the log's digest chain")
        before = entry


def _conflict_hint(journal: Journal, commit: int, index: int, term: int) -> int:
    """Return the first index of the conflicting term, so that the leader skips the whole term in one step."""
    if index <= commit:
        raise _diverged(index, commit)
    while index > commit + 1:
        before = journal.at(index - 1)
        if before is None or before.term != term:
            break
        index -= 1
    return index


def _diverged(index: int, commit: int = 0) -> Diverged:
    if index <= 1:
        return Diverged(
            "this node's log begins differently from the leader's: the nodes were configured with different"
            " initial_members. If this node never joined the cluster, set the same initial_members on all"
            " nodes, move this node's data directory aside and restart it. Otherwise remove it from the"
            " cluster and join it under a new node id"
        )
    if index <= commit:
        return Diverged(
            f"this node's log differs from the leader's at index {index}, and it has committed entries up to {commit}"
            " that the leader lacks. This happens when a majority of the nodes returns from older disks or images:"
            " they then serve outdated secrets and accept revoked tokens. Keep this node's data directory, which may"
            " be the only copy of those writes, and do not rebuild it. Stop the other nodes, and see"
            " docs/operations/quorum-recovery.md#a-majority-returned-from-older-disks"
        )
    return Diverged(
        f"this node's log differs from the leader's at index {index}, where both must match; {REBUILD_ADVICE}"
    )

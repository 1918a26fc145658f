"""Recovery from permanent quorum loss: compares the survivors' logs and creates a new configuration from one survivor.

Raft cannot proceed without a majority, so this is an operator action outside the protocol. `plan` compares the
survivors' reports and selects the most up-to-date survivor; `recover` runs on that survivor. DESIGN.md, "Recovery from
quorum loss", explains what can be lost and why the old configuration cannot return unnoticed. The only I/O is the
journal's.

An unapplied restore. The best log may hold a RESTORE entry after its applied position. As the only member, the node
could not fetch the snapshot file and would apply nothing from there on. Reports therefore list the files that a
survivor's log needs and the verified files that it has. `plan` shows which files the best survivor lacks and who has
them, and `apply` fails until they are present. The operator who ran the restore has the file, and so did a majority of
the old voters. Nothing is truncated without an explicit request, because the entry may be committed.

If the file no longer exists anywhere, even a majority cannot apply the entry. The operator may then abandon the restore
(`given_up_from`): the log is truncated before it, in the same synced write that creates the new configuration. Later
entries are removed too, because they were evaluated on the restored state, or on a state that the restore replaced, and
would have a different meaning on the current one. The lineage and the cluster time continue from the old end of the
log. This is rejected if a survivor has the file, or has applied the restore and is therefore more up to date.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import permutations

import msgspec

from holdfast.cluster.raft import membership
from holdfast.cluster.raft.consensus import Member
from holdfast.cluster.raft.entries import Entry, Kind, Position, follow
from holdfast.cluster.raft.history import NO_HISTORY
from holdfast.cluster.raft.journal import Journal
from holdfast.cluster.raft.lineage import ID_BYTES, RECOVERIES_MAX, LineageRelation, compare_lineages
from holdfast.cluster.raft.membership import Configuration
from holdfast.cluster.raft.quorum import is_majority
from holdfast.cluster.raft.restore import decode
from holdfast.cluster.raft.state_machine import StateMachine
from holdfast.proto.errors import FailedPrecondition, InvalidArgument

TERM_STEP = 1_000_000
"""How far a recovery raises the term above every survivor's term. The term increases by one per election, and only
after a successful pre-vote, so the lost nodes cannot have advanced this far unnoticed.
"""

DIGESTS_DENSE = 4096
"""A surviving node's recovery report includes the digest of each of this many final log entries.

The logs of the surviving nodes usually end close together.
"""

DIGESTS_STRIDE = 256
"""Before the last DIGESTS_DENSE log entries, a recovery report includes only the digests at multiples of this index."""


class Point(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A log position. `digest` is the hexadecimal digest of the log up to it."""

    index: int
    term: int
    digest: str


class Survivor(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A report on the disk of a stopped node that survived a quorum loss.

    base: the position before the first log entry.
    applied: the last applied entry; everything up to it is committed.
    members, promoting, configuration_index, lineage: the current membership configuration, committed or not: its
        members, the learners to promote, its log index and the ids of earlier recoveries.
    runs: (first index, term) of each run of entries with the same term, starting at the base.
    digests: (index, digest) of entries after the base, in order; see DIGESTS_DENSE.
    restores: (index, SHA-256 of the snapshot file) of each unapplied RESTORE entry. Applying one requires its file.
    files: the SHA-256 of each complete, verified snapshot file on this disk.
    history_id, history_index: the committed history ID in hexadecimal and the index of its entry, if there is one.
    """

    cluster_name: str
    node_id: str
    term: int
    base: Point
    last: Point
    applied: Point
    state_digest: str
    configuration_index: int
    members: tuple[Member, ...]
    promoting: tuple[str, ...]
    lineage: str
    log_complete: bool = msgspec.field(name="vouched")
    founded: bool
    runs: tuple[tuple[int, int], ...]
    digests: tuple[tuple[int, str], ...]
    restores: tuple[tuple[int, str], ...] = ()
    files: tuple[str, ...] = ()
    history_id: str = ""
    history_index: int = 0

    @property
    def committed(self) -> int:
        """The highest index that this disk knows to be committed."""
        return max(self.applied.index, self.base.index)

    @property
    def rank(self) -> tuple[int, int]:
        """The sort key that orders logs by how up to date they are (Raft paper, section 5.4.1)."""
        return self.last.term, self.last.index

    def term_at(self, index: int) -> int | None:
        """Return the term of the entry at an index, or None outside the log."""
        if not self.base.index <= index <= self.last.index:
            return None
        return next((term for first, term in reversed(self.runs) if first <= index), None)


def survey(
    journal: Journal, machine: StateMachine, *, node_id: str, cluster_name: str, files: Sequence[str] = ()
) -> Survivor:
    """Build a surviving node's recovery report from its log and state. Call `snapshot_install.reconcile` first."""
    configurations = journal.configurations
    current = configurations.current
    entries = [journal.entry(index) for index in range(journal.base.index + 1, journal.last_index + 1)]
    history = journal.history if journal.history.committed else NO_HISTORY
    dense_from = journal.last_index - DIGESTS_DENSE
    return Survivor(
        cluster_name=cluster_name,
        node_id=node_id,
        term=journal.getCurrentTerm(),
        base=_point(journal.base),
        last=_point(journal.last),
        applied=_point(machine.applied),
        state_digest=machine.state_digest.hex(),
        configuration_index=configurations.index,
        members=current.members,
        promoting=current.promoting,
        lineage=current.lineage.hex(),
        log_complete=journal.log_complete and journal.outdated is None,
        founded=journal.founded,
        runs=_runs(journal.base, entries),
        digests=tuple(
            (entry.index, entry.digest.hex())
            for entry in entries
            if entry.index > dense_from or entry.index % DIGESTS_STRIDE == 0
        ),
        restores=tuple(
            (entry.index, decode(entry).sha256.hex())
            for entry in entries
            if entry.kind is Kind.RESTORE and entry.index > machine.applied.index
        ),
        files=tuple(files),
        history_id=history.id.hex(),
        history_index=history.index,
    )


def _point(at: Entry | Position) -> Point:
    return Point(index=at.index, term=at.term, digest=at.digest.hex())


def _runs(base: Position, entries: Sequence[Entry]) -> tuple[tuple[int, int], ...]:
    runs = [(base.index, base.term)]
    for entry in entries:
        if entry.term != runs[-1][1]:
            runs.append((entry.index, entry.term))
    return tuple(runs)


@dataclass(frozen=True)
class SurvivorComparison:
    """A survivor's log compared with the best survivor's log.

    role: its role in the best survivor's configuration: voter, learner or none.
    shared_to: the index up to which the logs match; None if the best log starts after this log ends.
    missing: the number of entries of the best log that it lacks.
    dropped: the number of its entries that the best log lacks. These were never acknowledged (DESIGN.md).
    """

    survivor: Survivor
    role: str
    shared_to: int | None
    missing: int
    dropped: int


@dataclass(frozen=True)
class Plan:
    """A recovery plan.

    best: the survivor that becomes the only voter.
    comparisons: all survivors, the best first.
    lost: the members in the best log that are not among the survivors; the recovery excludes them.
    committed: all entries up to this index are known to be committed, and are retained.
    may_lose: whether acknowledged entries may exist only on lost nodes.
    term: the first term of the new configuration.
    given_up_from: the index of an abandoned restore, which is discarded with all later entries; 0 for none.
    """

    best: Survivor
    comparisons: tuple[SurvivorComparison, ...]
    lost: tuple[Member, ...]
    voters: int
    committed: int
    may_lose: bool
    term: int
    given_up_from: int = 0

    @property
    def last_retained_index(self) -> int:
        """The index of the last log entry that the recovery keeps."""
        return self.given_up_from - 1 if self.given_up_from else self.best.last.index

    @property
    def undecided(self) -> tuple[int, int] | None:
        """The first and last index of the entries that the recovery keeps although no node knows them to be committed.

        Their clients may have received OutcomeUnknown.
        """
        return (self.committed + 1, self.last_retained_index) if self.last_retained_index > self.committed else None

    @property
    def lacking(self) -> tuple[tuple[str, tuple[str, ...]], ...]:
        """The snapshot files that the node chosen for the recovery lacks for a pending restore.

        Each file's SHA-256 comes with the surviving nodes that have it. As the only member, the chosen node could not
        fetch the file and would wait forever.
        """
        return tuple(
            (sha256, tuple(sorted(s.survivor.node_id for s in self.comparisons if sha256 in s.survivor.files)))
            for sha256 in dict.fromkeys(
                sha256 for index, sha256 in self.best.restores if index <= self.last_retained_index
            )
            if sha256 not in self.best.files
        )


def plan(survivors: Sequence[Survivor], *, give_up_restore: bool = False) -> Plan:
    """Compare the survivors, given in any order, and return a recovery plan.

    give_up_restore: truncate the best log before the restore whose snapshot file no survivor has.

    Raise InvalidArgument if there is no survivor or a duplicate. Raise FailedPrecondition if the survivors belong to
    different clusters, their logs contradict each other, they still form a quorum, or the restore to abandon does not
    exist or was applied by a survivor.
    """
    _check_same_cluster(survivors)
    _check_history_ids(survivors)
    best = max(survivors, key=lambda survivor: (*survivor.rank, survivor.committed, survivor.node_id))
    _check_lineage(best, survivors)
    _check_histories(best, survivors)
    comparisons = [_compare_with_best(survivor, best) for survivor in survivors]
    voters = [member.node_id for member in best.members if member.voter]
    able = [s.node_id for s in survivors if s.node_id in voters and (s.log_complete or not best.founded)]
    hopeless = _unavailable_restore(best, survivors)
    if is_majority(len(able), len(voters)) and not hopeless:
        raise FailedPrecondition(
            f"nothing is lost: {_names(able)} are a majority of the {len(voters)} voters ({_names(voters)})."
            " Start them; they elect a leader automatically. Then remove or replace the others"
            " (docs/operations/members.md)"
            if len(able) > 1
            else f"nothing is lost: {able[0]} is the only voter. Start it; it becomes the leader automatically"
        )
    if give_up_restore:
        _check_can_abandon(hopeless, best, survivors)
    present = {survivor.node_id for survivor in survivors}
    return Plan(
        best=best,
        comparisons=tuple(sorted(comparisons, key=lambda s: (s.survivor is not best, *_descending(s.survivor)))),
        lost=tuple(member for member in best.members if member.node_id not in present),
        voters=len(voters),
        committed=max(survivor.committed for survivor in survivors),
        may_lose=is_majority(len(voters) - len(able), len(voters)),
        term=max(survivor.term for survivor in survivors) + TERM_STEP,
        given_up_from=hopeless if give_up_restore else 0,
    )


def _unavailable_restore(best: Survivor, survivors: Sequence[Survivor]) -> int:
    """Return the index of the first restore, in the most up-to-date log, whose snapshot file no node has; or 0.

    Even a majority cannot apply that entry.
    """
    files = {sha256 for survivor in survivors for sha256 in survivor.files}
    return next((index for index, sha256 in best.restores if sha256 not in files), 0)


def _check_can_abandon(restore: int, best: Survivor, survivors: Sequence[Survivor]) -> None:
    if not restore:
        raise FailedPrecondition("no restore is waiting for a missing snapshot file, so there is no restore to abandon")
    beyond = [survivor.node_id for survivor in survivors if survivor.committed >= restore]
    if beyond:
        raise FailedPrecondition(
            f"{_names(beyond)} already applied the restore that {best.node_id} is waiting for: leave"
            f" {best.node_id} out of the recovery to keep the restored data"
        )


def _descending(survivor: Survivor) -> tuple[int, int, str]:
    term, index = survivor.rank
    return -term, -index, survivor.node_id


def _names(names: Iterable[str]) -> str:
    return ", ".join(sorted(names))


def _check_same_cluster(survivors: Sequence[Survivor]) -> None:
    if not survivors:
        raise InvalidArgument("specify the data directories or the reports of all surviving nodes", field="data-dir")
    ids = [survivor.node_id for survivor in survivors]
    for node_id in ids:
        if ids.count(node_id) > 1:
            raise InvalidArgument(f"{node_id} is given twice; specify each survivor once", field="data-dir")
    if len({survivor.cluster_name for survivor in survivors}) > 1:
        names = _names({survivor.cluster_name for survivor in survivors})
        raise FailedPrecondition(
            f"these nodes belong to different clusters ({names}); specify the nodes of one cluster"
        )
    for survivor in survivors:
        if all(member.node_id != survivor.node_id for member in survivor.members):
            raise FailedPrecondition(
                f"{survivor.node_id} is not a member according to its own log: it never joined, or was"
                " removed. Leave it out"
            )


def _check_history_ids(survivors: Sequence[Survivor]) -> None:
    """Verify that the survivors are of one founding. One without an ID must not have committed past its assignment."""
    for one, other in permutations(survivors, 2):
        differs = one.history_id not in ("", other.history_id)
        if differs and (other.history_id or other.committed > one.history_index):
            raise FailedPrecondition(
                f"{one.node_id} and {other.node_id} hold the data of separately founded clusters. Keep both data"
                " directories, and specify only the nodes of the cluster to recover"
            )


def _check_lineage(best: Survivor, survivors: Sequence[Survivor]) -> None:
    for survivor in survivors:
        match compare_lineages(bytes.fromhex(best.lineage), bytes.fromhex(survivor.lineage)):
            case LineageRelation.SAME:
                continue
            case LineageRelation.BEHIND:
                problem = "was excluded by an earlier recovery. Leave it out"
            case _:
                problem = (
                    f"and {best.node_id} were recovered separately, into two clusters. Decide which cluster to"
                    " keep, and leave the other's nodes out"
                )
        raise FailedPrecondition(f"{survivor.node_id} {problem}")


def _check_histories(best: Survivor, survivors: Sequence[Survivor]) -> None:
    """Verify that logs with the same index and term have the same digest, and that the best log holds all committed
    entries. Raft cannot have written disks that violate this.
    """
    seen: dict[tuple[int, int], tuple[str, str]] = {}
    known = [(*known, survivor.node_id) for survivor in survivors for known in _known_digests(survivor)]
    for index, term, digest, node_id in sorted(known):
        other = seen.setdefault((index, term), (digest, node_id))
        if other[0] != digest:
            raise _contradiction(node_id, other[1], index)
    states: dict[int, tuple[str, str]] = {}
    for survivor in survivors:
        state = states.setdefault(survivor.applied.index, (survivor.state_digest, survivor.node_id))
        if state[0] != survivor.state_digest:
            raise _contradiction(survivor.node_id, state[1], survivor.applied.index)
        fork = best.last.index + 1 if survivor.committed > best.last.index else _fork(survivor, best)
        if fork is not None and fork <= survivor.committed:
            raise _contradiction(survivor.node_id, best.node_id, fork)


def _known_digests(survivor: Survivor) -> Iterable[tuple[int, int, str]]:
    for point in (survivor.base, survivor.last, survivor.applied):
        yield point.index, point.term, point.digest
    for index, digest in survivor.digests:
        term = survivor.term_at(index)
        assert term is not None, "a report's digests are of its own log"
        yield index, term, digest


def _contradiction(one: str, other: str, index: int) -> FailedPrecondition:
    return FailedPrecondition(
        f"{one} and {other} contradict each other at index {index}, where both must match: one of the disks is"
        " damaged, or data directories from different clusters or times were mixed. Leave out the one you"
        " trust less"
    )


def _fork(one: Survivor, other: Survivor) -> int | None:
    """Return the first index at which two logs have different terms; None if they agree or do not overlap."""
    begin = max(one.base.index, other.base.index)
    end = min(one.last.index, other.last.index)
    starts = sorted({begin, *(first for first, _ in (*one.runs, *other.runs) if begin < first <= end)})
    return next((at for at in starts if at <= end and one.term_at(at) != other.term_at(at)), None)


def _compare_with_best(survivor: Survivor, best: Survivor) -> SurvivorComparison:
    named = next((member for member in best.members if member.node_id == survivor.node_id), None)
    role = "none" if named is None else "voter" if named.voter else "learner"
    fork = _fork(survivor, best)
    shared_to: int | None
    if fork is not None:
        shared_to = fork - 1
    elif survivor.last.index < best.base.index:
        shared_to = None
    else:
        shared_to = min(survivor.last.index, best.last.index)
    missing = best.last.index - (survivor.last.index if shared_to is None else shared_to)
    dropped = 0 if shared_to is None else survivor.last.index - shared_to
    return SurvivorComparison(survivor, role, shared_to, missing, dropped)


def recover(
    journal: Journal, *, member: Member, term: int, recovery_id: bytes, given_up_from: int = 0
) -> Configuration:
    """Recover from quorum loss: make `member`, the owner of this log, the only voter. Return the new configuration.

    The change is one atomic, synced write, so a crash leaves either the old or the new configuration.

    term: higher than any term in which any node may have voted.
    recovery_id: ID_BYTES random bytes.
    given_up_from: the index of an abandoned restore, which is discarded with all later entries; 0 for none.

    Raises FailedPrecondition after RECOVERIES_MAX recoveries.
    """
    assert len(recovery_id) == ID_BYTES, "a recovery's id has a fixed length"
    assert term > journal.getCurrentTerm(), "a recovery begins a later term"
    current = journal.configurations.current
    lineage = current.lineage
    if len(lineage) >= RECOVERIES_MAX * ID_BYTES:
        raise FailedPrecondition(
            f"this cluster has reached the limit of {RECOVERIES_MAX} recoveries; restore a backup into a new cluster"
        )
    configuration = msgspec.structs.replace(
        current, members=membership.initial([member]).members, promoting=(), lineage=lineage + recovery_id
    )
    time_ms = journal.last.cluster_time_ms
    if given_up_from:
        journal.truncate(given_up_from)
    journal.setCurrentTerm(term, None)
    journal.append(
        follow(
            journal.last,
            term=term,
            cluster_time_ms=time_ms,
            kind=Kind.MEMBERSHIP,
            payload=membership.encode(configuration),
        )
    )
    journal.mark_log_complete()
    journal.note_founded()
    journal.sync()
    return configuration

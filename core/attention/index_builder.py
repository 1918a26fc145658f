"""Builds the index of each large folder whose check declares one (`plugin/helpers/candidate_index.py`), on the leader.

The position is kept in memory, so a new leader repeats an unfinished scan. A small folder is cheap to scan, and gets
no index. Its size is checked again after `RECORDS_MIN` writes.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from holdfast.cluster.changes import IdlePause
from holdfast.cluster.raft.consensus import Applied, Consensus
from holdfast.core.background.mount_index import MountIndex, Tables
from holdfast.core.imports.state import Phase, import_state
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import Kind, find_mount_table
from holdfast.core.plugin import Engine
from holdfast.core.plugin.attention import RecordCheck
from holdfast.core.plugin.helpers.candidate_index import BUILDING, COMPLETE, CandidateIndex
from holdfast.core.plugin.internal.hooks import hooks_by_type
from holdfast.core.plugin.walking import walk
from holdfast.core.scheduling.throttle import REST_S
from holdfast.storage.barrier import Barrier
from holdfast.storage.inconsistency import Report, checked_job
from holdfast.storage.transaction import Transaction

IDLE_S = 2.0

RECORDS_MIN = 250
"""The size from which a folder is indexed."""

PAGE = 50
"""The number of records that one step reads."""

_TIMEOUT_S = 10.0


@dataclass(eq=False)
class _Folder:
    """One check's folder in one mount."""

    scope: Scope
    prefix: str
    """The mount's storage prefix."""
    check: RecordCheck
    index: CandidateIndex
    after: str = ""
    """The last record that was indexed."""
    state_revision: int = 0
    """The revision of the state for which `after` is valid. A restore changes it."""
    writes: int = 0
    """The number of writes since the folder was found to be small."""


class IndexBuilder:
    """The leader's job. secondary: returns whether this cluster receives its shared mounts, with their indexes."""

    def __init__(
        self,
        consensus: Consensus,
        *,
        engines: Mapping[str, Engine],
        barrier: Callable[[], Barrier],
        mounts: MountIndex,
        secondary: Callable[[], bool],
        report: Report,
    ) -> None:
        self._consensus = consensus
        self._checks = {(Kind.SECRET, name): hooks.attention for name, hooks in hooks_by_type(engines).items()}
        self._barrier = barrier
        self._mounts = mounts
        self._secondary = secondary
        self._report = report
        self._folders: dict[tuple[str, str], _Folder] = {}
        self._folders_of: tuple[Tables, bool] | None = None
        self._pending: dict[_Folder, None] = {}
        self._small: dict[bytes, _Folder] = {}
        """By storage key."""
        self._key_lengths: set[int] = set()
        consensus.subscribe(self._applied)
        mounts.on_clear(self._clear)

    async def turn(self) -> float:
        """Do one step of a pending folder, and return the pause before the next. Raises Sealed."""
        if not self._consensus.leader_term():
            return IdlePause(IDLE_S)
        self._update_folders(await self._mounts.tables())
        txn = Transaction(self._consensus, self._barrier())
        return await checked_job(txn, self._step(txn), self._report) if self._pending else IdlePause(IDLE_S)

    async def _step(self, txn: Transaction) -> float:
        folder = next(iter(self._pending))
        if (await import_state(txn)).phase is Phase.IMPORTING:
            return IDLE_S
        if await self._advance(txn, folder):
            self._pending.pop(folder, None)
        return REST_S

    async def _advance(self, txn: Transaction, folder: _Folder) -> bool:
        """Do the next step for a folder, and return whether none remains."""
        view = txn.view(folder.prefix)
        state = await view.get(folder.index.state_path)
        if state == COMPLETE:
            return True
        if state is not None:
            await self._index_page(txn, folder)
        elif await self._is_small(txn, folder):
            return folder.writes < RECORDS_MIN
        else:
            view.put(folder.index.state_path, BUILDING)
            await self._commit(txn, folder)
        return False

    async def _is_small(self, txn: Transaction, folder: _Folder) -> bool:
        """Return whether a folder needs no index, and if so, count its writes from now on."""
        key = txn.physical(f"{folder.prefix}/{folder.check.path.removesuffix('/')}")
        folder.writes = 0
        self._small[key] = folder
        self._key_lengths.add(len(key))
        if len(await walk(txn.view(folder.prefix), folder.check.path, limit=RECORDS_MIN)) < RECORDS_MIN:
            return True
        self._small.pop(key, None)
        return False

    async def _index_page(self, txn: Transaction, folder: _Folder) -> None:
        """Add the missing entries of a page. Only their records are preconditions, so busy ones do not stall it."""
        view = txn.view(folder.prefix)
        revision = txn.revisions[txn.physical(f"{folder.prefix}/{folder.index.state_path}")]
        after = folder.after if revision == folder.state_revision else ""
        names = await walk(view, folder.check.path, after=after, limit=PAGE)
        for name in names:
            mark = txn.read_mark()
            entry = f"{folder.index.folder}/{name}"
            if folder.check.may_report(await view.get(folder.check.path + name)) and await view.get(entry) is None:
                view.put(entry, b"")
            else:
                txn.discard_reads(mark)
        if not names:
            view.put(folder.index.state_path, COMPLETE)
        if await self._commit(txn, folder) and names:
            folder.after = names[-1]
            folder.state_revision = revision

    async def _commit(self, txn: Transaction, folder: _Folder) -> bool:
        """Commit the writes unless the mount is disabled, and return whether that succeeded."""
        if not txn.writes:
            return True
        table = await find_mount_table(txn, folder.scope)
        if table is None or all(mount.records(folder.scope) != folder.prefix for mount in table.mounts.values()):
            return False
        return isinstance(await self._consensus.propose(txn.batch(), timeout_s=_TIMEOUT_S), Applied)

    def _update_folders(self, tables: Tables) -> None:
        """Follow a change of the mounts or of the cluster's replication role."""
        is_secondary = self._secondary()
        if self._folders_of == (tables, is_secondary):
            return
        self._folders_of = tables, is_secondary
        known = self._folders
        self._folders = {}
        for scope, table in tables.mounts.items():
            for mount in table.mounts.values():
                for check in self._checks.get((mount.kind, mount.type), ()):
                    if check.index and check.applies(mount.options) and (mount.local or not is_secondary):
                        name = mount.records(scope), check.path
                        if name not in known:
                            known[name] = _Folder(scope, mount.records(scope), check, check.index)
                            self._pending[known[name]] = None
                        self._folders[name] = known[name]
        current = set(self._folders.values())
        self._pending = {folder: None for folder in self._pending if folder in current}
        self._small = {key: folder for key, folder in self._small.items() if folder in current}

    def _applied(self, _revision: int, changed: Sequence[bytes]) -> None:
        for length in self._key_lengths if self._small else ():
            for key in changed:
                if (folder := self._small.get(key[:length])) is not None:
                    folder.writes += 1
                    if folder.writes >= RECORDS_MIN:
                        self._pending[folder] = None

    def _clear(self) -> None:
        self._folders_of = None
        self._folders.clear()
        self._pending.clear()
        self._small.clear()

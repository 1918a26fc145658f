"""The adapter for pysyncobj 0.3.17, and the only module that depends on its internals.

pysyncobj holds a Raft node's state (role, term, vote, leader, log, commit index, members), performs the transitions,
and connects transport, journal and tick. The subclass `Raft` overrides all decision logic by name: `SyncObj` looks its
name-mangled private methods up on `self`. That works only for this exact source, so its digest is verified first.

pysyncobj opens no thread (`autoTick=False`), no file (no journal or dump), no pipe (`appendEntriesUseBatch=True`
prevents it; all other code that reads this setting is overridden) and no descriptor (its select poller is never
polled). Its scan for replicated methods finds none. A test compares threads and descriptors.
"""

import hashlib
from collections.abc import Callable
from operator import attrgetter
from pathlib import Path
from typing import TYPE_CHECKING, Any, overload

import pysyncobj.syncobj
from pysyncobj.config import SyncObjConf
from pysyncobj.node import Node
from pysyncobj.syncobj import SyncObj

from holdfast.cluster.raft.consensus import Role
from holdfast.cluster.raft.journal import Journal
from holdfast.cluster.raft.timing import Timing
from holdfast.cluster.raft.transport import LinksTransport
from holdfast.proto.errors import Fatal

SOURCE_SHA256 = "e8bdf06797085d734df86e24ab4802fe87893dff77268565ec036f7ad4a1cfe4"
"""SHA-256 of syncobj.py in pysyncobj 0.3.17."""

_NEVER = 2**62
_ROLES = (Role.FOLLOWER, Role.CANDIDATE, Role.LEADER)
"""The Raft roles, indexed by pysyncobj's state number."""


class ChassisMismatch(Fatal):
    """The installed pysyncobj is not the version this module was written for. Install the locked requirements."""

    reason = "CHASSIS_MISMATCH"


def check_source() -> None:
    """Raise ChassisMismatch unless the installed syncobj.py has the expected digest."""
    found = hashlib.sha256(Path(pysyncobj.syncobj.__file__).read_bytes()).hexdigest()
    if found != SOURCE_SHA256:
        raise ChassisMismatch(
            "the installed pysyncobj is not the 0.3.17 that this build was tested with (sha256 of syncobj.py"
            f" is {found}); install Holdfast with packaging/install-locked"
        )


class Private[T](property):
    """Typed access to a private attribute of SyncObj. Reads are frequent, so the getter runs no Python code."""

    def __init__(self, name: str) -> None:
        mangled = f"_SyncObj__{name}"
        super().__init__(attrgetter(mangled), lambda instance, value: setattr(instance, mangled, value))

    if TYPE_CHECKING:

        @overload  # type: ignore[override]  # a property that knows its type
        def __get__(self, instance: None, owner: type) -> Private[T]: ...
        @overload
        def __get__(self, instance: object, owner: type) -> T: ...
        def __get__(self, instance: object | None, owner: type) -> T | Private[T]: ...
        def __set__(self, instance: object, value: T) -> None: ...


def configuration(timing: Timing, on_role: Callable[[], None]) -> SyncObjConf:
    """Return a configuration with which pysyncobj opens no socket, pipe, file or thread, and never compacts the log.

    `appendEntriesUseBatch` prevents the pipe; all other code that reads this setting is overridden.
    """
    return SyncObjConf(  # type: ignore[no-untyped-call]
        autoTick=False,
        journalFile=None,
        fullDumpFile=None,
        useFork=False,
        password=None,
        dynamicMembershipChange=False,
        appendEntriesUseBatch=True,
        pollerType="select",
        appendEntriesPeriod=timing.heartbeat_s,
        raftMinTimeout=timing.election_min_s,
        raftMaxTimeout=timing.election_max_s,
        connectionTimeout=timing.election_max_s,
        leaderFallbackTimeout=timing.quorum_timeout_s,
        logCompactionMinEntries=_NEVER,
        logCompactionMinTime=_NEVER,
        onStateChanged=lambda _old, _new: on_role(),
    )


class Chassis(SyncObj):
    """A SyncObj that uses our journal and transport, with its unsafe features disabled. Raises ChassisMismatch."""

    leader_node: Private[Node | None] = Private("raftLeader")
    log: Private[Journal] = Private("raftLog")
    commit: Private[int] = Private("raftCommitIndex")
    applied: Private[int] = Private("raftLastApplied")
    term: Private[int] = Private("raftCurrentTerm")
    voted_for: Private[str | None] = Private("votedForNodeId")
    election_deadline_s: Private[float] = Private("raftElectionDeadline")
    connected_nodes: Private[set[Node]] = Private("connectedNodes")
    other_nodes: Private[set[Node]] = Private("otherNodes")
    _role_number: Private[int] = Private("raftState")

    def __init__(self, node_id: str, *, journal: Journal, transport: LinksTransport, timing: Timing) -> None:
        check_source()
        self._built = False
        self.turns = 0
        """A counter that is incremented whenever the Raft role, term, leader or leader readiness may have changed."""
        self._leader_id = ""
        self._links_transport = transport
        super().__init__(  # type: ignore[no-untyped-call]
            transport.node(node_id),
            [],
            conf=configuration(timing, self._on_role),
            nodeClass=Node,
            transport=transport,
        )
        self._built = True
        self.log = journal
        self.term = journal.getCurrentTerm()
        self.voted_for = journal.getVotedForNodeId()
        self.commit = self.applied = journal.getRaftCommitIndex()

    def __dir__(self) -> list[str]:
        """Return no attributes during construction, when SyncObj scans for replicated methods; there are none."""
        return list(super().__dir__()) if self._built else []

    def _on_role(self) -> None:
        """Handle pysyncobj's state change callback."""

    @property
    def role(self) -> Role:
        """The role in the current term."""
        return _ROLES[self._role_number]

    def transition(self, name: str, *arguments: Any) -> None:
        """Call a private method of SyncObj, or its override."""
        getattr(self, f"_SyncObj__{name}")(*arguments)

    def set_role(self, role: Role) -> None:
        """Change the role through pysyncobj's transition."""
        self.turns += 1
        self.transition("setState", _ROLES.index(role))

    def set_term(self, term: int, vote: str | None) -> None:
        """Set the term and vote through pysyncobj's transition. They are durable after the journal's next sync."""
        self.turns += 1
        self.transition("setCurrentTerm", term, vote)

    @property
    def leader_id(self) -> str:
        """The leader of the current term, or empty if it is unknown."""
        return self._leader_id

    @leader_id.setter
    def leader_id(self, node_id: str) -> None:
        if node_id != self._leader_id:
            self.turns += 1
            self._leader_id = node_id
            self.leader_node = self._links_transport.node(node_id) if node_id else None

    # Never used: forwarding without duplicate detection, pickled commands, code versions, dumps, utility messages

    def _reject(self, *_args: Any, **_kwargs: Any) -> Any:
        raise AssertionError("a pysyncobj method that Holdfast disables was called")

    _applyCommand = _checkCommandsToApply = _reject  # noqa: N815
    setCodeVersion = _setCodeVersion = forceLogCompaction = _forceLogCompaction = _reject  # noqa: N815
    addNodeToCluster = _addNodeToCluster = removeNodeFromCluster = _removeNodeFromCluster = _reject  # noqa: N815
    transferLeadership = _transferLeadership = _reject  # noqa: N815
    _SyncObj__loadDumpFile = _SyncObj__tryLogCompaction = _SyncObj__doApplyCommand = _reject
    _SyncObj__doChangeCluster = _SyncObj__changeCluster = _SyncObj__updateClusterConfiguration = _reject
    _SyncObj__sendNextNodeIdx = _SyncObj__deleteEntriesFrom = _SyncObj__deleteEntriesTo = _reject
    _SyncObj__sendAppendEntries = _SyncObj__applyLogEntries = _reject

"""Raises the feature level: to the floor by itself, and further on a request to `sys/feature-level`."""

import asyncio
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from typing import Any

import structlog

from holdfast.cluster.changes import POLL_S, IdlePause
from holdfast.cluster.peer.calls import PeerCalls
from holdfast.cluster.raft.consensus import Applied
from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.replication.records import REPLICATION_STATE_KEY
from holdfast.cluster.replication.replication import Replication
from holdfast.cluster.runtime import Runtime
from holdfast.core.mounts.router import SystemMount
from holdfast.core.plugin import Integer, Operation, PathSpec, Response
from holdfast.core.plugin.internal.contract import ActionContext, node_operation
from holdfast.proto.errors import Conflict, FailedPrecondition, HoldfastError, InvalidArgument
from holdfast.server.members.member_version import query_supported_level
from holdfast.server.sys import sys_mount
from holdfast.storage.batch import Batch, Precondition, Put
from holdfast.storage.feature_level import (
    FLOOR_LEVEL,
    NEWEST_LEVEL,
    SEAL_KEY,
    FeatureLevel,
    level_of,
    with_level,
)

MEMBER_TIMEOUT_S = 2.0
SURVEY_INTERVAL_S = 2.0
COMMIT_S = 10.0
FLOOR_RETRY_S = 0.2
"""How often a node below the floor checks whether it has become the leader."""
REPORT_AGE_MAX_S = 15.0
"""A secondary whose last report is older than this may have been downgraded since."""

UNKNOWN = 0

_log = structlog.stdlib.get_logger(__name__)


@dataclass(frozen=True)
class Support:
    """The highest level that a member or a secondary cluster supports; UNKNOWN if it cannot be reached."""

    name: str
    supported_level: int


class FeatureLevelManager:
    """One node's part in raising the cluster's feature level."""

    def __init__(self, raft: RaftNode, calls: PeerCalls, replication: Replication, runtime: Runtime) -> None:
        self._raft = raft
        self._calls = calls
        self._replication = replication
        self._runtime = runtime

    def mounts(self) -> Sequence[SystemMount]:
        """Return the system mount that serves `sys/feature-level`."""
        level = Integer(
            "The new level. Default: the highest that the leader supports.", minimum=1, maximum=NEWEST_LEVEL.value
        )
        operations = {
            Operation.READ: node_operation(
                self._read, "Read the level, and the highest one that each member supports."
            ),
            Operation.UPDATE: node_operation(
                self._raise, "Raise the feature level. This cannot be undone.", {"level": level}
            ),
        }
        path = PathSpec("", operations, "The cluster's feature level.", sudo=True)
        return [sys_mount("feature-level", "Which stored formats the cluster may write.", path)]

    def reminder(self) -> str:
        """What `holdfast status` says while the cluster is below this build's level; otherwise empty."""
        level = self._raft.state.feature_level
        if level >= NEWEST_LEVEL:
            return ""
        where = " at the primary cluster" if self._replication.state_tracker.secondary else ""
        return (
            f"The cluster is at feature level {level:d}, and this node supports level {NEWEST_LEVEL:d}. When every node"
            f" and secondary is upgraded, run `holdfast operator feature-level raise`{where}."
        )

    async def raise_to_floor(self) -> float:
        """On the leader, raise a level that is below the floor. Return the time until the next check.

        No node serves below the floor, so nobody could remove a dead member or revoke a lost secondary. This therefore
        needs no key and asks no one: the majority that commits the write runs this release or the previous one.
        """
        seal = self._raft.state.get(SEAL_KEY)
        if seal is None or (current := level_of(seal.value)) >= FLOOR_LEVEL:
            return IdlePause(POLL_S)
        if self._raft.leader_term():  # it has applied every entry of earlier leaders
            batch = Batch(
                puts=(Put(SEAL_KEY, with_level(seal.value, FLOOR_LEVEL)),),
                preconditions=(Precondition(SEAL_KEY, seal.revision),),
            )
            if isinstance(await self._raft.propose(batch, timeout_s=COMMIT_S), Applied):
                _log.warning(
                    "feature_level_raised",
                    previous=int(current),
                    feature_level=int(FLOOR_LEVEL),
                    message="releases before 0.9.0 cannot open this data: each node's copy from before the upgrade is"
                    " the way back to them",
                )
        return FLOOR_RETRY_S

    async def step(self) -> float:
        """On a secondary's leader, update the supported feature level that this cluster reports to its primary.

        It is the highest level that all members of this cluster, and all of its own secondaries, support.
        """
        reporter = self._replication.reporter
        if not (self._raft.leads() and self._replication.state_tracker.secondary):
            reporter.supported_level = UNKNOWN
        elif self._raft.state.feature_level >= NEWEST_LEVEL:
            reporter.supported_level = NEWEST_LEVEL
        else:
            everyone = (*await self._members(), *self._secondaries())
            reporter.supported_level = min(support.supported_level for support in everyone)
        return SURVEY_INTERVAL_S

    async def _read(self, ctx: ActionContext) -> Response:
        return Response(data=self._status(await self._members(), self._secondaries()))

    async def _raise(self, ctx: ActionContext) -> Response:
        if set(ctx.request.data) - {"level"}:
            raise InvalidArgument("the only parameter is level; nothing was changed", field="data")
        await self._raft.read_barrier(timeout_s=ctx.timeout_s)
        seal, standing_revision = self._raft.state.get(SEAL_KEY), self._replication.state_tracker.revision
        assert seal is not None, "the caller's token was checked, so the cluster is initialized"
        current = level_of(seal.value)
        wanted = _valid_level(ctx.data["level"] or NEWEST_LEVEL, current)
        if wanted > current and self._replication.state_tracker.secondary:
            raise FailedPrecondition("a secondary follows the feature level of its primary: raise the level there")
        members, secondaries = await self._members(), self._secondaries()
        if wanted > current:
            _check_support(wanted, members, secondaries)
            batch = Batch(
                puts=(Put(SEAL_KEY, with_level(seal.value, wanted)),),
                preconditions=(
                    Precondition(SEAL_KEY, seal.revision),
                    Precondition(REPLICATION_STATE_KEY, standing_revision),
                ),
            )
            if not isinstance(await self._raft.propose(batch, timeout_s=ctx.timeout_s), Applied):
                raise Conflict("the seal or the replication setup changed during the check; nothing was changed: retry")
            _log.warning("feature_level_raised", previous=int(current), feature_level=int(wanted))
        return Response(data=self._status(members, secondaries))

    def _status(self, members: Sequence[Support], secondaries: Sequence[Support]) -> dict[str, Any]:
        return {
            "level": int(self._raft.state.feature_level),
            "newest_level": int(NEWEST_LEVEL),
            "members": [asdict(support) for support in members],
            "secondaries": [asdict(support) for support in secondaries],
        }

    async def _members(self) -> list[Support]:
        status = self._raft.status()
        node_ids = sorted(peer.member.node_id for peer in status.peers)
        levels = await asyncio.gather(*(self._member_level(node_id, status.node_id) for node_id in node_ids))
        return [Support(node_id, level) for node_id, level in zip(node_ids, levels, strict=True)]

    async def _member_level(self, node_id: str, own_id: str) -> int:
        if node_id == own_id:
            return int(NEWEST_LEVEL)
        try:
            return await query_supported_level(self._calls, node_id, timeout_s=MEMBER_TIMEOUT_S)
        except HoldfastError:
            return UNKNOWN

    def _secondaries(self) -> list[Support]:
        replication_state, reports = self._replication.state_tracker.current, self._replication.source.heard
        oldest_s = self._runtime.monotonic() - REPORT_AGE_MAX_S
        levels = {name: heard.report.supported_level for name, heard in reports.items() if heard.at_s >= oldest_s}
        registered = () if replication_state is None else replication_state.secondaries
        return [Support(secondary.id, levels.get(secondary.id, UNKNOWN)) for secondary in registered]


def _valid_level(level: int, current: FeatureLevel) -> FeatureLevel:
    if level < current:
        raise InvalidArgument(
            f"level must be at least {current:d}: the feature level cannot be lowered. To go back, restore a snapshot"
            " from before it was raised into a new cluster",
            field="level",
        )
    return FeatureLevel(level)


def _check_support(level: FeatureLevel, members: Sequence[Support], secondaries: Sequence[Support]) -> None:
    """Raise FailedPrecondition that names every member and secondary that is not known to support the level."""
    problems = [
        *_problems(level, members, "node {} is unreachable (start it or remove it)", "node {} needs an upgrade"),
        *_problems(
            level,
            secondaries,
            "secondary {}, or one of its nodes or secondaries, is unreachable (start it, or revoke the secondary)",
            "secondary {} needs an upgrade of all its nodes and of its own secondaries",
        ),
    ]
    if problems:
        raise FailedPrecondition(f"cannot raise the feature level to {level:d}: {'; '.join(problems)}")


def _problems(level: FeatureLevel, supports: Sequence[Support], unreachable: str, outdated: str) -> list[str]:
    return [
        (unreachable if support.supported_level == UNKNOWN else outdated).format(support.name)
        for support in supports
        if support.supported_level < level
    ]

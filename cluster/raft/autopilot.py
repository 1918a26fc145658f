"""Autopilot: the leader's assessment of member health. The names and their meanings are Vault's.

This is pure logic, with one instance per leadership term. From the time and each member's progress, it computes the
cluster's health, which learners to promote and which dead member to remove. Times are monotonic and count from the
start of the term, so neither a clock jump nor a previous leader can cause a member to be considered dead.

A member is healthy if it is connected, had contact within `last_contact_threshold`, is at most `max_trailing_logs`
behind, and has lost no acknowledged entry. A learner is promoted once it has caught up and has been healthy for
`server_stabilization_time`. With `cleanup_dead_servers`, a member without contact for
`dead_server_last_contact_threshold` is removed.
- The settings are part of the cluster configuration (`Configuration.autopilot`), so they are replicated and survive
  restarts, snapshots and leader changes. They contain no secret name or key. A recovery from quorum loss retains them.
- No member is removed while leaders change more often than the threshold.
- Removal is an ordinary membership change: one at a time, after the term's no-op and the previous change are committed.
  It is proposed only if the leader is a voter and had quorum contact within an election timeout, a majority of the
  current voters is healthy without the member, and, for a voter, at least `min_quorum` voters remain.

Not implemented: redundancy zones and automated upgrades (Vault Enterprise features), and demoting an unhealthy voter,
which costs as much failure tolerance as it gains.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Annotated

import msgspec

from holdfast.proto.errors import InvalidArgument
from holdfast.storage.decoding import MALFORMED

DEAD_THRESHOLD_MIN_S = 60.0
MIN_QUORUM_MIN = 3

_Seconds = Annotated[float, msgspec.Meta(ge=0, le=10 * 365 * 86_400)]
_Count = Annotated[int, msgspec.Meta(ge=0, le=2**53)]


class AutopilotConfig(msgspec.Struct, frozen=True, array_like=True):
    """The autopilot configuration. Durations are in seconds.

    cleanup_dead_servers: whether dead members are removed.
    dead_server_last_contact_threshold_s: time without contact after which a member is dead.
    min_quorum: the minimum number of voters that must remain.
    server_stabilization_time_s: how long a learner must be healthy before it is promoted.
    last_contact_threshold_s, max_trailing_logs: a member that exceeds either limit is unhealthy.
    """

    cleanup_dead_servers: bool = False
    dead_server_last_contact_threshold_s: _Seconds = 86_400.0
    min_quorum: _Count = 0
    server_stabilization_time_s: _Seconds = 10.0
    last_contact_threshold_s: _Seconds = 10.0
    max_trailing_logs: _Count = 1000


def validate_config(config: AutopilotConfig) -> AutopilotConfig:
    """Validate the configuration and return it. Raises InvalidArgument."""
    try:
        msgspec.msgpack.decode(msgspec.msgpack.encode(config), type=AutopilotConfig)
    except MALFORMED as error:
        raise InvalidArgument(
            f"a value in the autopilot configuration is out of range: {error}", field="configuration"
        ) from None
    if config.dead_server_last_contact_threshold_s < DEAD_THRESHOLD_MIN_S:
        raise InvalidArgument(
            "dead_server_last_contact_threshold must be at least 1m", field="dead_server_last_contact_threshold"
        )
    if config.cleanup_dead_servers and config.min_quorum < MIN_QUORUM_MIN:
        raise InvalidArgument(
            f"min_quorum must be set to at least {MIN_QUORUM_MIN} when cleanup_dead_servers is enabled",
            field="min_quorum",
        )
    for name in ("last_contact_threshold_s", "max_trailing_logs"):
        if not getattr(config, name) > 0:
            field = name.removesuffix("_s")
            raise InvalidArgument(f"{field} must be greater than 0", field=field)
    return config


@dataclass(frozen=True)
class ServerView:
    """The leader's current view of a member.

    contact_s: time of the last contact, on the leader's clock.
    last_index: the highest index known to be durable on the member.
    lost: the member lacks entries that it acknowledged, or needs a snapshot.
    """

    voter: bool
    connected: bool
    contact_s: float
    last_index: int
    lost: bool = False


class ServerState(msgspec.Struct, frozen=True, kw_only=True):
    """A member's autopilot state. `stable_s` is the time since its health last changed in this leader's term."""

    node_id: str
    address: str
    leader: bool
    voter: bool
    healthy: bool
    stable_s: float
    last_contact_s: float
    last_index: int
    last_term: int
    reason: str = ""
    """Why a member that replicates is not ready for clients. Only the server's reports set it."""


class AutopilotState(msgspec.Struct, frozen=True, kw_only=True):
    """The cluster's autopilot state. `failure_tolerance` is how many healthy voters can fail without quorum loss."""

    healthy: bool
    failure_tolerance: int
    leader: str
    voters: tuple[str, ...]
    servers: tuple[ServerState, ...]


def majority(voters: int) -> int:
    """Return the quorum size for a number of voters."""
    return voters // 2 + 1


class Autopilot:
    """The autopilot of the leader `self_id`, whose term started at `began_s`."""

    def __init__(self, self_id: str, began_s: float) -> None:
        self._self_id = self_id
        self._began_s = began_s
        self._health: dict[str, tuple[bool, float]] = {}

    def observe(self, now_s: float, config: AutopilotConfig, views: Mapping[str, ServerView], last_index: int) -> None:
        """Update each member's health. `last_index` is the leader's last log index."""
        for gone in self._health.keys() - views.keys():
            del self._health[gone]
        for node_id, view in views.items():
            healthy = node_id == self._self_id or (
                not view.lost
                and view.connected
                and view.last_index > 0  # the member has reported its log position
                and now_s - view.contact_s <= config.last_contact_threshold_s
                and last_index - view.last_index <= config.max_trailing_logs
            )
            if self._health.get(node_id, (not healthy, 0.0))[0] != healthy:
                self._health[node_id] = (healthy, now_s)

    def healthy(self, node_id: str) -> bool:
        """Return whether a member was healthy at the last observation."""
        return self._health.get(node_id, (False, 0.0))[0]

    def stable_s(self, node_id: str, now_s: float) -> float:
        """Return the seconds since a member's health last changed."""
        return max(0.0, now_s - self._health[node_id][1]) if node_id in self._health else 0.0

    def may_vote(self, node_id: str, now_s: float, config: AutopilotConfig) -> bool:
        """Return whether a learner has been healthy long enough to be promoted."""
        needed_s = config.server_stabilization_time_s
        return needed_s == 0 or (self.healthy(node_id) and self.stable_s(node_id, now_s) >= needed_s)

    def failure_tolerance(self, voters: Sequence[str]) -> int:
        """Return how many more voters can fail without quorum loss."""
        return max(0, sum(map(self.healthy, voters)) - majority(len(voters)))

    def to_remove(self, now_s: float, config: AutopilotConfig, views: Mapping[str, ServerView]) -> str | None:
        """Return the dead member to remove (the longest dead first), or None.

        Call this only on a leader with recent quorum contact. The remaining members include at least `min_quorum`
        voters and a healthy quorum.
        """
        if not config.cleanup_dead_servers:
            return None
        dead = [
            (max(view.contact_s, self._began_s), node_id)
            for node_id, view in views.items()
            if node_id != self._self_id and not self.healthy(node_id)
        ]
        for heard_s, node_id in sorted(dead):
            if now_s - heard_s >= config.dead_server_last_contact_threshold_s and self._is_safe_to_remove(
                node_id, config, views
            ):
                return node_id
        return None

    def _is_safe_to_remove(self, node_id: str, config: AutopilotConfig, views: Mapping[str, ServerView]) -> bool:
        voters = [name for name, view in views.items() if view.voter]
        left = [name for name in voters if name != node_id]
        needed = max(majority(len(voters)), majority(len(left)))
        enough = sum(map(self.healthy, left)) >= needed
        return enough and (not views[node_id].voter or len(left) >= config.min_quorum)

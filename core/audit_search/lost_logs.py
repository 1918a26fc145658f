"""Remembers who has served this cluster's requests, so that a search can name the logs that it no longer reaches.

local/lost-logs   `LostLogs`

A search asks today's members, and their files do not show that another node served requests beside them. So the leader
stores who serves, and notes the time when one is gone (`server/audit/lost_logs.py`). A restore or a failover brings a
record that other nodes wrote, or an outdated one. Its `history` reveals that.
"""

from collections.abc import Iterator

import msgspec

from holdfast.core.audit_search.messages import GapReason
from holdfast.storage.decoding import FORMAT, decode_record

PATH = "local/lost-logs"

_LOSSES_MAX = 64
"""A loss covers all earlier times, so dropping the oldest ones makes no period look complete."""


class Serving(msgspec.Struct, frozen=True, kw_only=True):
    """Who serves requests and records them.

    history: differs between clusters, and changes with each restore.
    clusters: a description of each other cluster that serves the shared mounts, by cluster ID.
    declared: the UUIDs of the audit devices in node.yaml.
    """

    history: str
    nodes: frozenset[str]
    clusters: dict[str, str] = {}
    declared: frozenset[str] = frozenset()


class Loss(msgspec.Struct, frozen=True, kw_only=True):
    """Entries from before `time` may be out of reach. reason: a `GapReason`. name: the node or the cluster, if any."""

    reason: str
    time: str
    name: str = ""


class LostLogs(msgspec.Struct, frozen=True, kw_only=True):
    """Who served when the leader last looked, and what was lost until then.

    declared_since: by UUID, when each device was added to node.yaml. Those of the first record are not listed.
    """

    format: int = FORMAT
    serving: Serving
    losses: tuple[Loss, ...] = ()
    declared_since: dict[str, str] = {}

    @staticmethod
    def decode(record: bytes | None) -> LostLogs | None:
        """Decode the record, which is missing until a leader has written it. Raises BadRecord."""
        return decode_record(record, LostLogs, "the record of lost audit logs")

    def advance(self, serving: Serving, time: str) -> LostLogs:
        """Return the record for a time at which `serving` serves."""
        since = self.declared_since | dict.fromkeys(serving.declared - self.serving.declared, time)
        return LostLogs(
            serving=serving,
            losses=(*self.losses, *_find_losses(self.serving, serving, time))[-_LOSSES_MAX:],
            declared_since={uuid: added for uuid, added in since.items() if uuid in serving.declared},
        )


def describe_loss(loss: Loss) -> str:
    """Return the message of a loss's gap."""
    match loss.reason:
        case GapReason.REMOVED:
            return "the node was removed from the cluster, so its log is not searched"
        case GapReason.OTHER_CLUSTERS:
            return f"{loss.name} served requests too, and has its own audit log"
        case GapReason.NOT_RECORDED:
            return "before the upgrade, the cluster did not record whether nodes were removed"
    return "the cluster was restored or promoted, so other nodes or audit devices may have served until then"


def _find_losses(before: Serving, after: Serving, time: str) -> Iterator[Loss]:
    if before.history != after.history:
        yield Loss(reason=GapReason.RESTORED, time=time)
    for node_id in sorted(before.nodes - after.nodes):
        yield Loss(reason=GapReason.REMOVED, time=time, name=node_id)
    for cluster_id in sorted(before.clusters.keys() - after.clusters.keys()):
        yield Loss(reason=GapReason.OTHER_CLUSTERS, time=time, name=before.clusters[cluster_id])

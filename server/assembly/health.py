"""The summary of a node's service, for health checks, metrics and the leader."""

from dataclasses import dataclass
from functools import partial

from holdfast.server.assembly.audit import AuditParts
from holdfast.server.assembly.base import BaseParts
from holdfast.server.assembly.consensus import ConsensusParts
from holdfast.server.assembly.keys import KeyParts
from holdfast.server.assembly.later import Later
from holdfast.server.assembly.leader import LeaderParts
from holdfast.server.assembly.requests import RequestParts
from holdfast.server.service.node_health import NodeHealth
from holdfast.server.telemetry.metrics import NodeState
from holdfast.server.workers.supervisor import Supervisor


class ClientSide:
    """Passes the node's health on to its ports and workers, as `service.node_health.FrontEnd` describes."""

    def __init__(self, workers: Supervisor, later: Later) -> None:
        self._workers = workers
        self._later = later
        self.is_stopping = False

    def refresh_health(self) -> None:
        self._later.gateways.refresh_health()

    def set_keep_alive(self, is_enabled: bool) -> None:  # noqa: FBT001 - a setter
        self._later.gateways.set_keep_alive(is_enabled)
        self._workers.set_keep_alive(is_enabled)


@dataclass(frozen=True, kw_only=True)
class HealthParts:
    """The components that tell whether this node serves."""

    node: NodeHealth
    client_side: ClientSide


def build_health(
    base: BaseParts,
    consensus: ConsensusParts,
    audit: AuditParts,
    keys: KeyParts,
    leader: LeaderParts,
    requests: RequestParts,
    later: Later,
) -> HealthParts:
    """Set up the service checks, and the metrics of the node's state."""
    config = base.config
    client_side = ClientSide(base.workers, later)
    node = NodeHealth(
        config.node_id,
        consensus=consensus.instrumented,
        network=base.network,
        seal=consensus.seal,
        sealing=keys.sealing,
        replication=consensus.replication,
        clock_sync=consensus.clock_sync,
        import_status=requests.import_status,
        probe=requests.core.probe,
        guards=requests.guards,
        auditing=audit.auditing,
        other_checks=(base.certificates, leader.snapshots, leader.lone_founder),
        front_end=client_side,
        runtime=base.runtime,
    )
    keys.sealing.on_waking_change(node.announce_change)
    consensus.changes.observe(lambda: (keys.sealing.is_waking, audit.auditing.devices.is_failing))
    base.metrics.watch(partial(_read_state, base, consensus, keys, requests))
    base.metrics.add_collector(node.collector)
    if config.telemetry.vault_aliases:
        base.metrics.add_vault_aliases(
            cluster=config.cluster_name, node_id=config.node_id, clock=base.runtime.monotonic
        )
    return HealthParts(node=node, client_side=client_side)


def _read_state(base: BaseParts, consensus: ConsensusParts, keys: KeyParts, requests: RequestParts) -> NodeState:
    keys.sealing.check()
    return NodeState(
        consensus=consensus.instrumented.status(),
        initialized=consensus.seal.initialized,
        sealed=consensus.seal.sealed,
        in_flight=base.interceptor.in_flight,
        watches=len(requests.watches),
    )

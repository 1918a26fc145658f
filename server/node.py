"""A node: builds its parts in order, and starts and stops them.

Constructing a node opens the stores and connects the components; nothing runs until `Node.start`. `assembly/` builds
each part, and DESIGN.md explains the order of starting and stopping.
"""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path

import structlog

import holdfast
from holdfast.cluster.leader_loop import LeaderLoop
from holdfast.cluster.raft.consensus import Role
from holdfast.cluster.runtime import Runtime
from holdfast.gateways.common.limits import DRAIN_TIMEOUT_S, FATAL_DRAIN_TIMEOUT_S
from holdfast.gateways.grpc.operator_calls import Handle
from holdfast.proto.errors import Fatal, HoldfastError
from holdfast.server.assembly.audit import build_audit
from holdfast.server.assembly.base import build_base
from holdfast.server.assembly.consensus import build_consensus
from holdfast.server.assembly.health import build_health
from holdfast.server.assembly.host import Host
from holdfast.server.assembly.jobs import list_jobs
from holdfast.server.assembly.keys import build_keys
from holdfast.server.assembly.later import Later
from holdfast.server.assembly.leader import build_leader
from holdfast.server.assembly.machine import Machine
from holdfast.server.assembly.members import build_members
from holdfast.server.assembly.reactions import Reactions
from holdfast.server.assembly.requests import build_requests
from holdfast.server.config import (
    NodeConfig,
    shutdown_delay_s,
)
from holdfast.server.process.limits import TRANSFER_TIMEOUT_S
from holdfast.server.settings.initial import record_and_find_ignored

log = structlog.stdlib.get_logger(__name__)


class Node:
    """A node of the cluster. Construct it inside a running event loop, `start` it, and `stop` it once."""

    def __init__(
        self,
        config: NodeConfig,
        runtime: Runtime | None = None,
        *,
        config_file: Path | None = None,
        host: Host | None = None,
    ) -> None:
        """Open the stores and connect the components. `config_file` is the node.yaml that `config` was read from.

        Raises ConfigError if the data directory or a plugin cannot be used, and Fatal if the stored data is corrupt.
        """
        self.fatal: asyncio.Future[Fatal] = asyncio.get_running_loop().create_future()
        """Resolved when the node must stop immediately (fail-stop)."""
        host = host or Machine()
        later = Later()
        base = build_base(config, config_file, runtime or Runtime(), host, later, self._on_fatal)
        consensus = later.consensus = build_consensus(base, host, later)
        audit = later.audit = build_audit(base, consensus, host)
        keys = later.keys = build_keys(base, consensus, audit)
        leader = later.leader = build_leader(base, consensus, audit, keys, later)
        members = build_members(base, consensus, audit, later)
        requests = later.requests = build_requests(base, consensus, audit, keys, leader, members, host, later)
        health = later.health = build_health(base, consensus, audit, keys, leader, requests, later)
        later.gateways = host.open_gateways(base, consensus, audit, keys, leader, requests, health)

        self.base = base
        self.consensus = consensus
        self.audit = audit
        self.keys = keys
        self.leader = leader
        self.members = members
        self.requests = requests
        self.health = health
        self.gateways = later.gateways
        self.loops = {
            job.name: LeaderLoop(
                job.name,
                job.step,
                rest=job.rest,
                changes=consensus.changes,
                runtime=base.runtime,
                on_failure=base.metrics.leader_work_failed,
            )
            for job in host.select_jobs(list_jobs(base, consensus, audit, keys, leader, members, requests, health))
        }
        parts = (base, consensus, audit, keys, leader, members, requests, health)
        self.reactions = Reactions(parts, consensus, host, health.node.announce_change)
        consensus.raft.on_replaced(self.reactions.on_replaced)

    @property
    def version(self) -> str:
        """The version of this node, for display."""
        return holdfast.__version__

    @property
    def sealed(self) -> bool:
        """Whether the node holds no keys, as it does after every start."""
        return self.consensus.seal.sealed

    def reload_certificates(self) -> None:
        """Reload the certificates (SIGHUP)."""
        self.base.certificates.reload()

    async def start(self, prepare: Callable[[Handle], Awaitable[None]] | None = None) -> None:
        """Start the components, lower layers first, and return once the client port is open and can serve.

        prepare: sends requests to the node before any client can.
        Raises ConfigError if a port cannot be bound, and HoldfastError if a component cannot start.
        """
        consensus = self.consensus
        await self.base.network.start()
        await consensus.raft.start()
        consensus.replication.start()
        await consensus.seal.load()
        member_ids = [peer.member.node_id for peer in consensus.raft.status().peers]
        ignored = record_and_find_ignored(self.base.config, initialized=consensus.seal.initialized, members=member_ids)
        self.members.ignored_settings.extend(ignored)
        consensus.seal.on_change(self.reactions.on_seal_change)
        self.keys.sealing.start()
        self.requests.watches.start()
        self.leader.snapshots.start()
        for loop in self.loops.values():
            loop.start()
        self.requests.loop_lag.start()
        consensus.instrumented.on_role_change(lambda _: self.health.node.announce_change())
        consensus.instrumented.on_role_change(lambda _: self.base.plugin_host.end_stale())
        if prepare is not None:
            await prepare(self.requests.handle)
        await self.gateways.start()

    async def stop(self) -> None:
        """Shut down gracefully: fail health checks, reject new clients, drain requests, transfer leadership, drop the
        keys, close the stores.
        """
        log.info("stopping")
        self.health.client_side.is_stopping = True
        await self.gateways.stop_health_service()
        await self._wait_for_load_balancers()
        await self.requests.watches.stop()
        await self.gateways.close_to_clients(DRAIN_TIMEOUT_S)
        await self.leader.clients.collector.flush()
        await self.hand_over()
        await self._stop_parts()
        await self.gateways.close_metrics_port()
        self.base.stores.held.close()
        log.info("stopped")

    async def discard(self) -> None:
        """Stop the components that were started before `start` failed."""
        await self.gateways.stop_health_service()
        await self.gateways.close_to_clients(0.0)
        await self._stop_parts()
        self.base.stores.held.close()

    async def abandon(self) -> None:
        """After a fatal error, send the responses that report it and change nothing else."""
        await self.gateways.close_to_clients(FATAL_DRAIN_TIMEOUT_S)

    async def hand_over(self) -> None:
        """Transfer the leadership, if this node has it and another member can take it. A failure is only logged."""
        consensus = self.consensus.instrumented
        try:
            status = consensus.status()
            if status.role is not Role.LEADER or len(status.peers) < 2:
                return
            async with self.base.plugin_host.drained():
                successor = await consensus.transfer_leadership(timeout_s=TRANSFER_TIMEOUT_S)
            log.info("handed leadership on", leader_id=successor)
        except HoldfastError as error:  # Unavailable if the node is stopped before it has started
            log.info("leadership was not handed on; the others will elect", reason=error.reason)

    async def _wait_for_load_balancers(self) -> None:
        """Keep serving for `shutdown_delay`, while load balancers notice the failing health check and clients move."""
        if (delay_s := shutdown_delay_s(self.base.config)) and not self.sealed:
            self.health.node.keep_alive.refresh()
            await self.hand_over()  # otherwise no node would pass a health check that only the leader passes
            await asyncio.sleep(delay_s)

    async def _stop_parts(self) -> None:
        """Stop the components, upper layers first. Stopping a component that never started does nothing."""
        self.requests.loop_lag.stop()
        await self.requests.watches.stop()
        for loop in self.loops.values():
            await loop.stop()
        await self.requests.notifier.stop()
        await self.leader.upkeep.stop()
        await self.base.plugin_host.stop()
        self.leader.snapshots.stop()
        await self.keys.sealing.stop()
        await self.consensus.seal.close()
        if self.base.hsm is not None:
            await self.base.hsm.stop()
        await self.audit.auditing.stop()
        await self.leader.snapshots.distribution.stop()
        await self.consensus.replication.stop()
        await self.consensus.raft.stop()
        await self.base.network.stop()

    def _on_fatal(self, error: Fatal) -> None:
        if not self.fatal.done():
            self.fatal.set_result(error)

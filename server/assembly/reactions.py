"""What a node's components must do when it is sealed or unsealed, or when its state is replaced."""

from __future__ import annotations

from dataclasses import dataclass

import structlog

from holdfast.cluster.raft.consensus import Role
from holdfast.cluster.seal.state import SealStatus
from holdfast.cluster.snapshot.copies import reason_for_sealing
from holdfast.server.assembly.audit import AuditParts
from holdfast.server.assembly.base import BaseParts
from holdfast.server.assembly.consensus import ConsensusParts
from holdfast.server.assembly.health import HealthParts
from holdfast.server.assembly.host import Host
from holdfast.server.assembly.leader import LeaderParts
from holdfast.server.assembly.requests import RequestParts

log = structlog.stdlib.get_logger("holdfast.server.node")


@dataclass(frozen=True, kw_only=True)
class Reactions:
    """The listeners that span several parts. A new cache of decrypted data is cleared here, or by the core."""

    base: BaseParts
    consensus: ConsensusParts
    audit: AuditParts
    leader: LeaderParts
    requests: RequestParts
    health: HealthParts
    host: Host

    def on_seal_change(self, status: SealStatus) -> None:
        """Drop everything that was decrypted, or resume after an unseal."""
        if status.sealed:
            self._on_sealed(status)
        else:
            self._on_unsealed()
        log.info("seal_state", sealed=status.sealed, initialized=status.initialized, reason=status.last_seal_reason)
        self.health.node.announce_change()

    def on_state_replaced(self, keys_replaced: bool) -> None:  # noqa: FBT001 - a listener's form
        """Invalidate cached state after a restore or snapshot install, and seal if the keys were replaced."""
        self.requests.core.clear_caches()
        self.base.plugin_host.end_all()
        self.requests.watches.disturbed()
        self.requests.notifier.reset()
        if keys_replaced:
            self.consensus.seal.seal(reason_for_sealing(self.consensus.raft.state))

    def _on_sealed(self, status: SealStatus) -> None:
        self.base.workers.sealed(status.last_seal_reason)
        self.requests.core.clear_caches()
        self.leader.upkeep.clear_caches()
        self.leader.inconsistencies.clear()
        self.requests.notifier.clear()
        self.base.plugin_host.end_all()
        self.requests.watches.disturbed()
        if self.base.hsm is not None:
            self.base.hsm.close()
        if status.last_seal_reason or status.role is Role.LEADER:  # the node held or just generated keys
            self.host.overwrite_freed_memory()
        self.audit.auditing.sealed(status.last_seal_reason)

    def _on_unsealed(self) -> None:
        if self.base.hsm is not None:
            self.base.hsm.open()
        self.audit.auditing.unsealed()
        self.health.node.monitor.restart()
        self.requests.notifier.resume()
        self.base.workers.unsealed()

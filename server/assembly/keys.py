"""Access to the root key: joining a cluster, sealing and unsealing."""

from dataclasses import dataclass

from holdfast.cluster.replication.downstream import check_dr_secondaries_current
from holdfast.server.assembly.audit import AuditParts
from holdfast.server.assembly.base import BaseParts
from holdfast.server.assembly.consensus import ConsensusParts
from holdfast.server.join.automatic import AutomaticJoin
from holdfast.server.join.service import Joining
from holdfast.server.seal.sealing import Sealing


@dataclass(frozen=True, kw_only=True)
class KeyParts:
    """The components that decide who has the root key."""

    joining: Joining
    automatic_join: AutomaticJoin
    sealing: Sealing


def build_keys(base: BaseParts, consensus: ConsensusParts, audit: AuditParts) -> KeyParts:
    """Set up joining, the quorum guard, auto-unseal and the transfer of the root key."""
    config = base.config
    joining = Joining(config, consensus=consensus.instrumented, barrier=consensus.barrier, runtime=base.runtime)
    base.certificates.on_reload(joining.reload_certificates)
    base.certificates.on_reload(consensus.replication.reload_certificates)
    automatic_join = AutomaticJoin(
        config, raft=consensus.raft, network=base.network, admitted=joining.admitted, event=audit.auditing.event
    )
    sealing = Sealing(
        config.seal,
        node_id=config.node_id,
        seal=consensus.seal,
        consensus=consensus.instrumented,
        calls=base.network,
        metrics=base.metrics,
        config_file=base.config_file,
        memory=base.data_dir / "refused-credentials.json",
        event=audit.auditing.event,
        trusts=joining.trusts,
        check_secondaries=lambda: check_dr_secondaries_current(consensus.replication, base.runtime.monotonic()),
        changes=consensus.changes,
        runtime=base.runtime,
    )
    return KeyParts(joining=joining, automatic_join=automatic_join, sealing=sealing)

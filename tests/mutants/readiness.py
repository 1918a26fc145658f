"""Bugs in the health signals: a node or a cluster reports a service that it cannot give."""

from mutants.edit import Edit
from mutants.mutant import Mutant

_MONITOR = "server/service/monitor.py"
_TEST = "tests/unit/server/service/test_summary.py::test_"
_AUDIT = (_TEST + "audit_outage_makes_node_unready_until_it_recovers_without_traffic",)
_SEALED = (_TEST + "sealed_followers_lower_tolerance_and_are_not_removed",)

MUTANTS = (
    Mutant(
        "tolerance_counts_sealed_voters",
        "an operator stops the only unsealed node, because the cluster reports that one may fail",
        Edit(
            "server/service/members.py",
            "with_readiness",
            "min(state.failure_tolerance, ready_voters - 1)",
            "state.failure_tolerance",
        ),
        _SEALED,
    ),
    Mutant(
        "last_unsealed_voter_is_removed",
        "a membership change ends all service without a warning",
        Edit(
            "server/sys/raft.py",
            "RaftPaths._remove",
            "node_id = node_id_of(ctx.data['server_id'], field='server_id')\nawait self._check_service_remains(ctx)",
            "node_id = node_id_of(ctx.data['server_id'], field='server_id')",
        ),
        (_TEST + "last_ready_voter_leaves_only_with_force",),
    ),
    Mutant(
        "ready_without_audit",
        "load balancers keep using a node that rejects every request",
        Edit(_MONITOR, "ServiceMonitor._check_admission", "await self._confirm_audit_outage()", "False"),
        _AUDIT,
    ),
    Mutant(
        "audit_recovery_needs_traffic",
        "a repaired node stays unready, because no load balancer sends it a request",
        Edit("core/audit/devices.py", "AuditDevices.confirm_outage", "if self.is_failing: ...", ""),
        _AUDIT,
    ),
    Mutant(
        "ready_without_admission",
        "a node whose mount table is unreadable passes its health check",
        Edit(_MONITOR, "ServiceMonitor._check_admission", "await self._probe.admit()", "pass"),
        (_TEST + "damaged_record_makes_node_unready_exactly_if_every_request_needs_it",),
    ),
)

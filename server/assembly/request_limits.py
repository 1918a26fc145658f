"""Connects rate limits, lease quotas and network rules to the node's metrics and audit log."""

from collections.abc import Callable

from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.core.network.guard import NetworkGuard
from holdfast.core.quotas.leases import LeaseQuotas
from holdfast.core.quotas.limiter import RateLimiter
from holdfast.server.telemetry.metrics import Metrics
from holdfast.storage.barrier import Barrier


def rate_limiter(metrics: Metrics, runtime: Runtime) -> RateLimiter:
    """Create the node's rate limiter."""
    return RateLimiter(runtime=runtime, on_rejected=metrics.rate_limit_rejected)


def lease_quotas(
    consensus: Consensus, barrier: Callable[[], Barrier], metrics: Metrics, runtime: Runtime
) -> LeaseQuotas:
    """Create the node's lease quotas. barrier: returns the unsealed barrier, or raises Sealed."""
    return LeaseQuotas(consensus, barrier=barrier, runtime=runtime, on_rejected=metrics.lease_quota_rejected)


def network_guard(metrics: Metrics, event: Callable[..., None], runtime: Runtime) -> NetworkGuard:
    """Create the node's network rule enforcement. event: records an audit event."""
    guard = NetworkGuard(runtime=runtime, on_rejected=metrics.network_rule_rejected, event=event)
    metrics.watch_break_glass(lambda: guard.open_until)
    return guard

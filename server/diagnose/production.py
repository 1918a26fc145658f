"""Checks a node's configuration against docs/operations/production-checklist.md.

A node serves without these settings, so they only warn. `client/cli/operator/production.py` checks the items
of the whole cluster.
"""

from collections.abc import Iterator

from holdfast.server.config import NodeConfig, client_listeners
from holdfast.server.diagnose.finding import Context, Finding, passed, warned


def check_production(context: Context) -> Iterator[Finding]:
    """Check the settings that a production node should have."""
    yield _judge_auto_unseal(context.config)
    yield _judge_snapshots(context.config)
    yield _judge_metrics(context.config)
    yield _judge_insecure_settings(context.config)


def _judge_auto_unseal(config: NodeConfig) -> Finding:
    check = "production.auto_unseal"
    if config.seal.on_quorum_return == "auto":
        return passed(check, "the node is configured to unseal itself")
    detail = f"seal.on_quorum_return is {config.seal.on_quorum_return}, so the node does not use a seal provider"
    return warned(check, detail, "see docs/operations/auto-unseal.md")


def _judge_snapshots(config: NodeConfig) -> Finding:
    check = "production.snapshots"
    if config.snapshots is None:
        remedy = "see docs/operations/backup.md#scheduled-snapshots"
        return warned(check, "no snapshots are scheduled while this node leads", remedy)
    return passed(check, f"scheduled, to {config.snapshots.target}")


def _judge_metrics(config: NodeConfig) -> Finding:
    check = "production.metrics"
    listeners = client_listeners(config).values()
    if config.metrics is not None or any(listener.unauthenticated_metrics_access for listener in listeners):
        return passed(check, "available even while the node is sealed")
    return warned(check, "unavailable while the node is sealed", "set metrics.bind")


def _judge_insecure_settings(config: NodeConfig) -> Finding:
    check = "production.insecure_settings"
    if config.insecure_settings == "forbid":
        return passed(check, "forbidden")
    remedy = "first correct those that `holdfast operator diagnose` reports, then set insecure_settings: forbid"
    return warned(check, "accepted with a warning", remedy)

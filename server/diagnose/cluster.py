"""Checks the status that this node and its peers report: seal, leader, clock and replication."""

from collections.abc import Iterator, Mapping
from typing import Any

from holdfast.server.diagnose.finding import Context, Finding, failed, passed, warned
from holdfast.server.diagnose.node_status import NodeStatus
from holdfast.server.service.reasons import EXPLANATIONS, Reason
from holdfast.server.settings.scopes import REPLICATED_AUDIT

CLOCK_S_WARN = 1.0
LAG_MS_WARN = 60_000
"""The replication lag above which a warning is reported."""

_SHOW = "holdfast operator replication status, on both sides"


def check_seals(context: Context) -> Iterator[Finding]:
    """Check the seal status of this node and then of each peer."""
    if not context.running:
        yield passed("seal.self", "no node runs here")
    else:
        yield judge_seal("self", context.own_status)
        if (problem := context.advertised_status.problem) and not context.own_status.problem:
            detail = f"at {context.config.api.advertise}, {problem}"
            yield warned("seal.identity", detail, "check api.advertise, DNS and firewalls")
        if (own := context.advertised_status.node_id) and own != context.config.node_id:
            detail = f"the node at {context.config.api.advertise} is {own}, not {context.config.node_id}"
            yield failed("seal.identity", detail, "correct api.advertise")
    for node_id, response in context.answers.items():
        yield judge_seal(node_id, response)


def check_declared_seals(context: Context) -> Iterator[Finding]:
    """Warn of each node whose file declares a seal provider with other parameters than the stored ones."""
    own = {"self": context.own_status} if context.running else {}
    for node_id, response in {**own, **context.answers}.items():
        if response.differing_providers:
            detail = f"the node's file differs from the stored providers: {', '.join(response.differing_providers)}"
            remedy = (
                "keep the old key enabled. `holdfast operator seal-provider list` shows the values, and how to move to"
                " the new key"
            )
            yield warned(f"seal.{node_id}.declared", detail, remedy)


def judge_seal(node_id: str, response: NodeStatus) -> Finding:
    """Evaluate a node's seal status. A sealed node votes but serves no requests."""
    check = f"seal.{node_id}"
    if response.problem:
        return warned(check, f"unknown: {response.problem}", "see the findings on peers and ports")
    if response.foreign_peers:
        detail = f"rejects {', '.join(response.foreign_peers)}: they hold the data of separately founded clusters"
        remedy = "keep every data directory, and see docs/operations/damaged-node.md#nodes-with-different-histories"
        return failed(check, detail, remedy)
    if response.is_outdated:
        return failed(check, "its data is older than the cluster's", response.next_step)
    if response.is_recovered_apart:
        return failed(check, "a recovery from a lost quorum has separated it from other nodes", response.next_step)
    if response.is_self_initializing:
        return (failed if node_id == "self" else warned)(check, "self-initialization is unfinished", response.next_step)
    if not response.initialized:
        return warned(check, "the cluster is not initialized", response.next_step or "holdfast status, at that node")
    if response.sealed and not response.leader_id:
        return warned(check, "sealed, with no known leader", "connect it to a majority of the nodes, then unseal it")
    if response.sealed:
        return warned(check, "sealed", "holdfast operator unseal, at that node")
    if not response.leader_id:
        return warned(
            check, "unsealed, with no known leader", "check that a majority of the nodes is running and connected"
        )
    if response.providers:
        detail = "unsealed; unhealthy auto-unseal providers: " + "; ".join(response.providers)
        return warned(check, detail, "repair the providers before the node next needs to be unsealed")
    return passed(check, f"unsealed; {response.leader_id} leads")


def check_service(context: Context) -> Iterator[Finding]:
    """Report each node that does not serve every request, unless the check of its seal or of the import does."""
    own = {"self": context.own_status} if context.running else {}
    for node_id, response in {**own, **context.answers}.items():
        if (explanation := EXPLANATIONS.get(response.reason)) is None:
            continue
        check = f"service.{node_id}"
        detail = f"the node {explanation.problem} ({response.reason})"
        if response.reason == Reason.DR_SECONDARY:
            yield passed(check, detail)
        else:
            yield (warned if response.ready or node_id not in own else failed)(check, detail, explanation.remedy)


def check_settings(context: Context) -> Iterator[Finding]:
    """Warn of each cluster setting in which the running node and another member differ."""
    for name in context.own_status.differing_settings if context.running else ():
        if name == REPLICATED_AUDIT:
            detail = "the primary is audited, but a secondary has no audit device"
            remedy = "enable or declare one there; `holdfast status` with a token names the secondary"
        else:
            detail = f"{name} is not the same on all members"
            remedy = "correct node.yaml and restart that node; `holdfast status` with a token names the members"
        yield warned(f"settings.{name}", detail, remedy)


def check_clocks(context: Context) -> Iterator[Finding]:
    """Compare this host's clock with that of every reachable peer."""
    for node_id, response in context.answers.items():
        if not response.problem:
            yield judge_clock(node_id, response)


def judge_clock(node_id: str, response: NodeStatus) -> Finding:
    """Evaluate clock skew. It does not affect consensus, but it affects certificates, token TTLs and logs."""
    ahead = response.clock_ahead_s
    detail = (
        f"{node_id} is {abs(ahead):.2f} s {'ahead' if ahead > 0 else 'behind'} (within {response.uncertainty_s:.2f} s)"
    )
    if abs(ahead) - response.uncertainty_s > CLOCK_S_WARN:
        return warned(f"clock.{node_id}", detail, "synchronise both hosts' clocks (chrony, systemd-timesyncd)")
    return passed(f"clock.{node_id}", detail)


def check_import(context: Context) -> Iterator[Finding]:
    """Check the import of a Vault snapshot, and a deactivation. Yields nothing if the cluster has had neither."""
    state = context.own_status.import_state if context.running else ""
    if state == "importing":
        remedy = "wait for `holdfast migrate vault-snapshot`, or run it again with the same file"
        yield failed("import", "the import of a Vault snapshot is incomplete, so no requests are served", remedy)
    elif state == "inactive":
        detail = "the imported cluster is not activated, so it issues, rotates and revokes no external credentials"
        yield warned("import", detail, "stop Vault, then run `holdfast migrate activate`")
    elif state == "deactivated":
        detail = "the cluster was deactivated, so it issues, rotates and revokes no external credentials"
        yield warned("import", detail, "to keep using the cluster, stop Vault, then run `holdfast migrate activate`")
    elif state:
        yield passed("import", "the cluster was imported from a Vault snapshot, and is activated")


def check_drill(context: Context) -> Iterator[Finding]:
    """Warn of a cluster that is in a drill. Yields nothing otherwise."""
    if context.running and context.own_status.drill:
        detail = "the cluster is in a drill, so it revokes and rotates no external credentials, and saves no snapshots"
        yield warned("drill", detail, "if it replaces production, run `holdfast operator drill-state end`")


def check_replication(context: Context) -> Iterator[Finding]:
    """Check replication. Yields nothing if replication is disabled or the node does not respond."""
    if context.running:
        for kind, status in context.own_status.replication.items():
            yield from judge_replication(kind, status)


def judge_replication(kind: str, found: Mapping[str, Any]) -> Iterator[Finding]:
    """Evaluate one replication type. kind: dr or performance. found: its part of `sys/replication/status`."""
    if found["mode"] == "secondary":
        yield _of_secondary(f"replication.{kind}", found)
    for secondary in found.get("secondaries", ()):
        check = f"replication.{secondary['node_id']}"
        if secondary["connection_status"] != "connected":
            since = secondary["last_heartbeat"] or "never"
            yield warned(
                check, f"the secondary is not reporting (last report: {since}), so its copy is getting stale", _SHOW
            )
        elif secondary["lag_ms"] is None:
            yield warned(
                check,
                f"the secondary has no complete copy yet ({secondary['state']})",
                "wait for the copy to finish, and check again",
            )
        elif (secondary.get("canary_ms") or 0) > LAG_MS_WARN:
            yield warned(check, f"no write has reached the secondary for {secondary['canary_ms'] / 1000:.0f} s", _SHOW)
        else:
            yield _lag(check, secondary)


def _of_secondary(check: str, found: Mapping[str, Any]) -> Finding:
    if found["trouble"]:
        return warned(check, f"this secondary receives nothing from its primary: {found['trouble']}", _SHOW)
    if not found["whole"]:
        return warned(
            check,
            f"this secondary cannot be promoted yet ({found['activity']})",
            "wait for the copy to finish, and check again",
        )
    return _lag(check, found)


def _lag(check: str, found: Mapping[str, Any]) -> Finding:
    detail = f"{found['lag_entries']} entries behind, {(found['lag_ms'] or 0) / 1000:.1f} s"
    if (found["lag_ms"] or 0) > LAG_MS_WARN:
        return warned(check, detail, "check the network between the clusters, and the load on the secondary")
    return passed(check, detail)

"""Has each node try each target, in an order that cannot lock an account out."""

import secrets
import threading
from collections import defaultdict
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from typing import NamedTuple

from holdfast.client.migration.preflight.targets import AUDIT_DEVICE, PLUGIN, Target, find_imported_plugins
from holdfast.client.migration.snapshot.barrier import Barrier
from holdfast.client.migration.snapshot.importer import read_catalog
from holdfast.client.sync import Client
from holdfast.common.migration.findings import Finding, Severity
from holdfast.proto.errors import FailedPrecondition

PASSED = "passed"
PATH = "sys/import/preflight"

_CONCURRENCY = 4
_WITHOUT_REJECTION = (PASSED, "failed")
_ROUTES = {AUDIT_DEVICE: "audit-device", PLUGIN: "plugin"}


class Attempt(NamedTuple):
    """The result for one target on one node."""

    kind: str
    name: str
    node_id: str
    outcome: str
    """One of "passed", "failed", "rejected", "unknown" and "not_tried"."""
    problem: str


def read_nodes(client: Client) -> list[str]:
    """Return the IDs of the nodes. Raises FailedPrecondition unless the cluster is empty, as an import requires."""
    state = client.logical.read(PATH).data or {}
    if state["content"]:
        raise FailedPrecondition(
            f"the import needs an empty cluster, and this one has {state['content']}: remove them, or initialize a new"
            " cluster"
        )
    return list(state["nodes"])


def select_targets(client: Client, targets: Iterable[Target]) -> list[Target]:
    """Omit the audit devices that the cluster has, which an import keeps. Skip the others if it cannot try them."""
    enabled = client.logical.read("sys/audit").data or ()
    selected = [one for one in targets if one.kind != AUDIT_DEVICE or one.name not in enabled]
    if (client.logical.read(PATH).data or {}).get("tries_audit_devices"):
        return selected
    reason = "the cluster's release cannot try it: run `holdfast audit enable` with this path"
    return [replace(one, skipped=reason) if one.kind == AUDIT_DEVICE else one for one in selected]


def try_targets(client: Client, nodes: Sequence[str], targets: Iterable[Target]) -> list[Attempt]:
    """Return a result for each node and each target that is not skipped. Only different accounts run in parallel."""
    by_account = defaultdict(list)
    for target in targets:
        if not target.skipped:
            by_account[target.account or target.name].append(target)
    ended = threading.Event()
    with ThreadPoolExecutor(_CONCURRENCY) as pool:
        try:
            results = pool.map(lambda group: _try_account(client, nodes, group, ended), by_account.values())
            return sorted(attempt for attempts in results for attempt in attempts)
        finally:
            ended.set()


def check_imported_plugins(client: Client, barrier: Barrier) -> list[Finding]:
    """Return the plugins in use that a node of an inactive cluster cannot start."""
    if not (targets := find_imported_plugins(barrier, read_catalog(client))):
        return []
    try:
        nodes = (client.logical.read(PATH).data or {})["nodes"]
    except FailedPrecondition:  # a drill, or past the activation
        return []
    return to_findings(try_targets(client, nodes, targets))


def to_findings(attempts: Iterable[Attempt]) -> list[Finding]:
    """Return one finding for each target and problem."""
    nodes = defaultdict(list)
    for attempt in attempts:
        if attempt.outcome != PASSED:
            nodes[attempt.kind, attempt.name, attempt.problem].append(attempt.node_id)
    return [
        Finding(Severity.DIFFERENT, kind, name, f"on {', '.join(node_ids)}: {problem}")
        for (kind, name, problem), node_ids in nodes.items()
    ]


def _try_account(
    client: Client, nodes: Sequence[str], targets: Sequence[Target], ended: threading.Event
) -> list[Attempt]:
    attempts = []
    blocked = ""
    for target in targets:
        path = f"{PATH}/{_ROUTES.get(target.kind, 'connection')}"
        for node_id in nodes:
            if blocked or ended.is_set():
                attempts.append(Attempt(target.kind, target.name, node_id, "not_tried", blocked))
                continue
            data = {**target.parameters, "node_id": node_id, "attempt_id": secrets.token_hex(16)}
            result = client.logical.write(path, data).data or {}
            attempts.append(Attempt(target.kind, target.name, node_id, result["outcome"], result["problem"]))
            if target.account and result["outcome"] not in _WITHOUT_REJECTION:
                blocked = f"not tried, to prevent a lockout: correct {target.name} first, or pass it to -skip"
    return attempts

"""`sys/destinations`: the state of the servers that the mounts of a namespace and its descendants call."""

from collections import defaultdict
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any

from holdfast.core.mounts.router import SystemMount
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import find_mount_table
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.outbound.breaker import State
from holdfast.core.outbound.destinations import Outcome, Status
from holdfast.core.outbound.resources import resources
from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView
from holdfast.storage.transaction import Transaction

DESTINATIONS_MAX = 1000
"""The maximum number of destinations in one response."""

WORST_FIRST = (State.OPEN, State.FAILING, State.HEALTHY)
_FAILURES = (Outcome.FAILED, Outcome.TIMED_OUT, Outcome.UNANSWERED)

Reports = Mapping[str, Sequence[Status] | None]
"""The destinations by node ID; None for a node that did not report them."""

ReadReports = Callable[[str], Awaitable[Reports]]
"""Takes the path of a namespace."""


class DestinationsEngine:
    """Reports what each node has seen. Without `read_reports`, it knows only this process."""

    type = "destinations"
    help = "The servers that auth methods, secrets engines and rotators call."
    sole_routes = ("",)

    def __init__(self, node_id: str, read_reports: ReadReports | None = None) -> None:
        self._read_reports = read_reports or self._read_this_process
        self._node_id = node_id

    def mounts(self) -> Sequence[SystemMount]:
        """Return the system mount."""
        return [SystemMount("sys/destinations/", self, Scope.shared)]

    def paths(self) -> Sequence[PathSpec]:
        """Return the path. It requires sudo, because the token may be unable to read the mounts' configuration."""
        read = OperationSpec(self._read, "Show each destination's state on each node, in this namespace and below.")
        return (PathSpec("", {Operation.READ: read}, self.help, sudo=True, tree=True),)

    async def _read_this_process(self, _namespace: str) -> Reports:
        return {self._node_id: resources().destinations.statuses()}

    async def _read(self, ctx: HandlerContext, view: StorageView) -> Response:
        assert isinstance(view, Transaction)
        reports = await self._read_reports(ctx.scope.path)
        rows = []
        for node_id, statuses in reports.items():
            rows += await view.unchecked(_find_rows(view, ctx.scope, node_id, statuses or ()))
        rows.sort(key=lambda row: (WORST_FIRST.index(row["state"]), row["namespace"], row["mount"], row["address"]))
        return Response(
            data={
                "node_id": self._node_id,
                "destinations": rows[:DESTINATIONS_MAX],
                "truncated": any(len(each or ()) > DESTINATIONS_MAX for each in (rows, *reports.values())),
                "missing_nodes": [node_id for node_id, statuses in reports.items() if statuses is None],
            }
        )


async def _find_rows(txn: Transaction, within: Scope, node_id: str, of_node: Sequence[Status]) -> list[dict[str, Any]]:
    """Look each mount up in its namespace, so that one that was disabled or moved away is not shown."""
    namespaces = await stored_namespaces(txn)
    by_scope = defaultdict[Scope, list[Status]](list)
    for status in of_node:
        by_scope[namespaces.locate("", status.mount_path).scope].append(status)
    rows = []
    for scope, statuses in by_scope.items():
        if not within.contains(scope) or namespaces.locked(scope.path):
            continue
        if (table := await find_mount_table(txn, scope)) is not None:
            rows += [
                {
                    "namespace": scope.path.removeprefix(within.path),
                    "mount": table.path_by_uuid[status.mount_uuid],
                    "address": status.address,
                    "node_id": node_id,
                    "state": status.state.value,
                    "in_flight": status.in_flight,
                    "responses": status.outcomes.get(Outcome.RESPONDED, 0),
                    "failures": sum(status.outcomes.get(outcome, 0) for outcome in _FAILURES),
                    "rejected": status.outcomes.get(Outcome.REJECTED, 0),
                    "last_error": status.last_error,
                }
                for status in statuses
                if status.mount_uuid in table.by_uuid
            ]
    return rows

"""`sys/capacity`: the limits of this node and their heaviest consumers."""

from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

from holdfast.core.fairness.limit import LimitState
from holdfast.core.mounts.router import Paths, SystemMount
from holdfast.core.mounts.scope import Scope
from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView

CONSUMERS_MAX = 10
"""How many consumers of each limit are reported."""

_HELP = "This node's limits and their heaviest consumers."


def capacity_mount(node_id: str, read_limits: Callable[[], Awaitable[Sequence[LimitState]]]) -> SystemMount:
    """Return the system mount. read_limits: returns the limits of all processes of the node."""

    async def read(ctx: HandlerContext, _view: StorageView) -> Response:
        by_name = defaultdict[str, list[LimitState]](list)
        for state in sorted(await read_limits(), key=lambda state: state.name):
            by_name[state.name].append(state)
        # The totals reveal the load of other namespaces.
        limits = [_sum_limit(states) for states in by_name.values()] if ctx.scope.is_root else []
        consumers = [consumer for states in by_name.values() for consumer in _find_heaviest(states, ctx.scope)]
        return Response(data={"node_id": node_id, "limits": limits, "consumers": consumers})

    operation = OperationSpec(read, "Read the heaviest consumers in this namespace and its descendants.")
    path = PathSpec("", {Operation.READ: operation}, _HELP, sudo=True)
    return SystemMount("sys/capacity/", Paths("capacity", _HELP, (path,), sole_routes=("",)), Scope.shared)


def _sum_limit(states: Sequence[LimitState]) -> dict[str, Any]:
    return {
        "name": states[0].name,
        "capacity": sum(state.capacity for state in states),
        "in_use": sum(state.in_use for state in states),
        "waiting": sum(state.waiting for state in states),
        "reached": sum(state.reached for state in states),
    }


def _find_heaviest(states: Sequence[LimitState], scope: Scope) -> list[dict[str, Any]]:
    totals = defaultdict[tuple[str, str, str], Counter[str]](Counter)
    for state in states:
        for tenant, in_use, waiting, rejected in state.consumers:
            if tenant.namespace.startswith(scope.path):
                client = tenant.client if tenant.client_namespace.startswith(scope.path) else ""
                key = tenant.namespace.removeprefix(scope.path), tenant.mount, client
                totals[key].update(in_use=in_use, waiting=waiting, rejected=rejected)
    ranked = sorted(totals.items(), key=lambda entry: entry[1]["in_use"] + entry[1]["waiting"], reverse=True)
    return [
        {"limit": states[0].name, "namespace": namespace, "mount": mount, "client": client, **counts}
        for (namespace, mount, client), counts in ranked[:CONSUMERS_MAX]
    ]

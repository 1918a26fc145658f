"""`sys/internal/counters/entities`: the number of entities in the cluster."""

from holdfast.core.identity.context import identity_prefix
from holdfast.core.identity.directory import Directory
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView
from holdfast.storage.transaction import Transaction


async def _count(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    assert isinstance(view, Transaction)
    total = 0
    for scope in (await stored_namespaces(view)).scopes():
        async for _ in Directory(view.view(identity_prefix(scope))).scan("entity", ""):
            total += 1
    return Response(data={"counters": {"entities": {"total": total}}})


ENTITY_COUNTER = PathSpec(
    "",
    {Operation.READ: OperationSpec(_count, "Count the entities.")},
    "The number of entities in all namespaces.",
    tree=True,
)

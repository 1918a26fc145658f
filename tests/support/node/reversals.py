"""Shared by the generated tests that produce an output, change something, and reverse it (`make reversals`)."""

from typing import Any

from support.node.core_node import CoreNode
from support.seeds import select_seeds

from holdfast.proto.errors import FailedPrecondition, InvalidArgument

SEEDS = select_seeds(12)


async def attempt(node: CoreNode, operation: str, path: str, **data: Any) -> dict[str, Any] | None:
    """Return a response's data, or None if the request is rejected. A failing test shows the requests."""
    try:
        result = await node.ask(operation, path, data) or {}
    except (InvalidArgument, FailedPrecondition) as error:
        print(f"{operation} {path} {data!s:.300}: {error.message}")
        return None
    print(f"{operation} {path} {data!s:.300}: {result!s:.200}")
    return result

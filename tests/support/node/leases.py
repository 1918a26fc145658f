"""Sets up a CoreNode with the test lease engine at `lease/`, and inspects its leases."""

from typing import Any

from support.node.core_node import CoreNode
from support.node.engines import engine_node, mount_engine
from support.node.local_consensus import LocalConsensus

from holdfast.core.background.garbage_collection import remove_below
from holdfast.core.plugin import Engine
from holdfast.core.plugin.conformance.leasing import LeaseEngine
from holdfast.core.request import Response
from holdfast.storage.transaction import Transaction


async def mount_lease_engine(node: CoreNode, **config: Any) -> CoreNode:
    """Initialize an `engine_node`, and configure the role `r`."""
    return await mount_engine(node, {"config/r": {"ttl": "60s", "max_ttl": "1h", **config}}, "lease")


async def lease_node(engine: Engine | None = None, consensus: LocalConsensus | None = None, **config: Any) -> CoreNode:
    """Return a node that is ready to issue leases."""
    return await mount_lease_engine(engine_node(engine or LeaseEngine(), consensus), **config)


async def issue_lease(node: CoreNode, token: str = "", role: str = "r", **more: Any) -> Response:
    """Return a new credential and its lease."""
    return await node.respond("read", f"lease/creds/{role}", token=token or node.token, **more)


async def live_credentials(node: CoreNode) -> set[str]:
    return set((await node.ask("list", "lease/live"))["keys"])


async def revoked_credentials(node: CoreNode) -> set[str]:
    return set((await node.ask("list", "lease/gone"))["keys"])


async def count_lease_records(node: CoreNode) -> int:
    """Count the stored records of all leases, except the revocation counter, which outlives them."""
    txn = Transaction(node.consensus, node.barrier)
    counted = await txn.get("local/lease/generation") is not None
    return await remove_below(txn, "local/lease", 10_000) - counted

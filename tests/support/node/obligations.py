"""Reads and fulfills the obligations of a CoreNode that has `jobs`."""

from typing import Any

from support.node.core_node import CoreNode, run_due_work

OBLIGATIONS = "sys/leases/obligations"


async def listed_objects(node: CoreNode, state: str, **more: Any) -> list[str]:
    return [item["object"] for item in (await node.ask("read", OBLIGATIONS, **more))["items"] if item["state"] == state]


async def work_for(node: CoreNode, minutes: int) -> None:
    """Run all background jobs, with garbage collection first."""
    for _ in range(minutes):
        await run_due_work(node.jobs.housekeeper)
        await node.jobs.run_periodic(70)
        await node.jobs.expire_leases()

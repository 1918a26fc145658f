"""Reads a CoreNode's `sys/attention`, and stores the states that it reports."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from support.core_node import CoreNode

from holdfast.core.mounts.scope import ROOT
from holdfast.core.mounts.table import mount_table
from holdfast.core.plugin import StorageView
from holdfast.storage.transaction import Transaction


async def attention_items(node: CoreNode, prefix: str = "", **more: Any) -> list[dict[str, str]]:
    """Return the items of all pages."""
    items: list[dict[str, str]] = []
    after = ""
    for _ in range(100):
        page = await node.ask("read", "sys/attention", {"prefix": prefix, "after": after}, **more)
        items += page["items"]
        if not (after := page["next"]):
            return items
    raise AssertionError("the pages never end")


async def attention_paths(node: CoreNode, **more: Any) -> list[str]:
    return sorted(item["path"] for item in await attention_items(node, **more))


@asynccontextmanager
async def edit_mount(node: CoreNode, path: str) -> AsyncIterator[StorageView]:
    """Yield a mount's storage, and commit what the block writes."""
    txn = Transaction(node.consensus, node.barrier)
    yield txn.view((await mount_table(txn, ROOT)).mounts[path].records(ROOT))
    await node.consensus.propose(txn.batch(), timeout_s=1)

"""Reads a CoreNode's `sys/attention`, and stores the states that it reports."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from support.node.core_node import CoreNode

from holdfast.core.attention.index_builder import IDLE_S, IndexBuilder
from holdfast.core.background.mount_index import MountIndex
from holdfast.core.mounts.scope import ROOT
from holdfast.core.mounts.table import mount_table
from holdfast.core.plugin import StorageView
from holdfast.core.plugin.helpers.candidate_index import COMPLETE
from holdfast.core.plugin.walking import walk
from holdfast.engines.kv import KvEngine
from holdfast.engines.kv.deadlines import DEADLINES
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


def index_builder(node: CoreNode) -> IndexBuilder:
    return IndexBuilder(
        node.consensus,
        engines={"kv": KvEngine()},
        barrier=node.open_barrier,
        mounts=MountIndex(node.consensus, node.open_barrier),
        secondary=lambda: False,
        report=node.runtime.on_inconsistent,
    )


async def build_indexes(builder: IndexBuilder) -> None:
    for _ in range(100):
        if await builder.turn() == IDLE_S:
            return
    raise AssertionError("the build never ends")


async def indexed_names(node: CoreNode) -> list[str] | None:
    """Return the entries in the index of `secret/`, or None unless it is complete."""
    txn = Transaction(node.consensus, node.barrier)
    view = txn.view((await mount_table(txn, ROOT)).mounts["secret/"].records(ROOT))
    return sorted(await walk(view, DEADLINES.folder)) if await view.get(DEADLINES.state_path) == COMPLETE else None

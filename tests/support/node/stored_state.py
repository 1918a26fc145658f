"""Puts a CoreNode into a state that an older release left behind, and reads what `sys/diagnostics` reports."""

from support.node.core_node import CoreNode

from holdfast.core.mounts.scope import ROOT
from holdfast.core.mounts.table import mount_table
from holdfast.core.tokens.store import tokens_prefix
from holdfast.storage.transaction import Transaction


async def store(node: CoreNode, path: str, record: bytes) -> None:
    """Store a record at an absolute storage path, without validation."""
    txn = Transaction(node.consensus, node.barrier)
    txn.put(path, record)
    await node.consensus.propose(txn.batch(), timeout_s=1)


async def store_in_mount(node: CoreNode, mount: str, path: str, record: bytes) -> None:
    """Store a record in a mount of the root namespace, without validation. mount: ends in "/"."""
    table = await mount_table(Transaction(node.consensus, node.barrier), ROOT)
    await store(node, f"{table.mounts[mount].records(ROOT)}/{path}", record)


async def count_tokens(node: CoreNode) -> int:
    """Count the stored tokens of the root namespace, including those that have ended."""
    return len(await Transaction(node.consensus, node.barrier).view(tokens_prefix(ROOT)).list("id"))


async def findings(node: CoreNode) -> list[tuple[str, str]]:
    """Return the path and the result of each finding."""
    return [(found["path"], found["result"]) for found in (await node.ask("read", "sys/diagnostics"))["findings"]]

"""Concurrent reads of large secrets run sequentially, so that they do not block other work."""

from collections.abc import Sequence
from typing import Any

from support.node.core_node import CoreNode

from holdfast.cluster.raft.consensus import LARGE_RECORD_BYTES
from holdfast.core.request import Response


async def test_only_small_secrets_are_read_synchronously(monkeypatch: Any) -> None:
    node = await CoreNode().bootstrap()
    for name, size in (("small", 2000), ("large", LARGE_RECORD_BYTES)):
        await node.ask("update", f"secret/data/{name}", {"data": {"a": "x" * size}})
    values, at_once = node.consensus.values, list[int]()

    async def noted(keys: Sequence[bytes]) -> list[bytes | None]:
        found = await values(keys)
        at_once.extend(len(one) for one in found if one is not None)
        return found

    monkeypatch.setattr(node.consensus, "values", noted)
    asked = [node.request("read", f"secret/data/{name}", as_stored=True) for name in ("small", "large")]
    for _ in range(2):  # the batch learns which one is large
        await node.core.read_all(asked)
    at_once.clear()
    for _ in range(3):
        answers = await node.core.read_all(asked)
        assert all(isinstance(answer, Response) for answer in answers)
    assert at_once, "what is kept of the small one is used"
    assert max(at_once) < LARGE_RECORD_BYTES

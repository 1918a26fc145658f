"""A paginated walk of a view visits every record once, for any tree and page size."""

import asyncio

from hypothesis import given
from hypothesis import strategies as st
from support.node.core_node import CoreNode

from holdfast.core.plugin.walking import walk
from holdfast.storage.transaction import Transaction

paths = st.lists(st.sampled_from(["a", "b", "c", "aa"]), min_size=1, max_size=4).map("/".join)


@given(stored=st.sets(paths, max_size=12), limit=st.integers(1, 5), below=st.just("") | paths)
def test_walk_visits_every_record_once_in_full_pages(stored: set[str], limit: int, below: str) -> None:
    async def main() -> None:
        node = CoreNode()
        txn = Transaction(node.consensus, node.barrier)
        for path in stored:
            txn.put(f"shared/mount/x/{path}", b"1")
        if stored:
            await node.consensus.propose(txn.batch(), timeout_s=1)
        view = Transaction(node.consensus, node.barrier).view("shared/mount/x")
        met: list[str] = []
        while page := await walk(view, below, after=met[-1] if met else "", limit=limit):
            assert len(page) <= limit
            met += page
        expected = {path.removeprefix(f"{below}/") for path in stored if not below or path.startswith(f"{below}/")}
        assert len(met) == len(expected)
        assert set(met) == expected
        assert list(await walk(view, below)) == met

    asyncio.run(main())

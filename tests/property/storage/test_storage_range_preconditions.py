"""A write that lists commits exactly if its listings would still return the same, however the log is applied."""

import asyncio
import os
from collections.abc import Sequence
from typing import Any

from hypothesis import given
from hypothesis import strategies as st
from support.node.memory_store import MemoryStore
from support.node.storage_reader import StoreReader

from holdfast.cluster.raft.admission import admit
from holdfast.cluster.raft.consensus import Applied, Outcome
from holdfast.cluster.raft.entries import Entry, Kind, Position, follow, join_batches
from holdfast.cluster.raft.state_machine import StateMachine
from holdfast.storage.barrier import Barrier
from holdfast.storage.keyring import Keyring
from holdfast.storage.transaction import Transaction

BARRIER = Barrier(Keyring.generate(os.urandom), os.urandom)

NAMES = st.sampled_from("abcde")
PATHS = st.lists(NAMES, min_size=1, max_size=3).map("/".join)
FOLDERS = st.sampled_from(["shared/x", "shared/x", "shared/x/a"])
CHANGES = st.dictionaries(PATHS, st.booleans(), max_size=8)
QUERIES = st.one_of(
    st.tuples(st.just("list"), FOLDERS, st.just("") | NAMES, st.integers(1, 8)),
    st.tuples(st.just("is_full"), FOLDERS, st.integers(1, 6)),
)


async def run_query(txn: Transaction, query: tuple[Any, ...]) -> Any:
    if query[0] == "is_full":
        return await txn.is_full(*query[1:])
    return await txn.list(query[1], after=query[2], limit=query[3])


class Log:
    """Builds a log, and applies each entry on its own."""

    def __init__(self) -> None:
        self.machine = StateMachine(MemoryStore())
        self.entries: list[Entry] = []
        self.outcomes: list[Outcome] = []

    def begin(self) -> Transaction:
        txn = Transaction(StoreReader(self.machine.store), BARRIER)
        txn.check_listings()
        return txn

    def commit(self, txn: Transaction) -> Outcome:
        previous = self.entries[-1] if self.entries else Position()
        payload = join_batches([admit(txn.batch())])
        self.entries.append(follow(previous, term=1, cluster_time_ms=0, kind=Kind.BATCHES, payload=payload))
        self.outcomes += self.machine.apply(self.entries[-1:]).outcomes[0]
        return self.outcomes[-1]

    def change(self, changes: dict[str, bool]) -> None:
        txn = self.begin()
        for path, exists in changes.items():
            if exists:
                txn.put(f"shared/x/{path}", b"")
            else:
                txn.delete(f"shared/x/{path}")
        self.commit(txn)


@given(st.sets(PATHS, max_size=25), QUERIES, st.lists(CHANGES, max_size=3), st.data())
def test_a_listing_conflicts_exactly_if_its_result_has_changed(
    stored: set[str], query: tuple[Any, ...], concurrent: Sequence[dict[str, bool]], data: st.DataObject
) -> None:
    log = Log()
    log.change(dict.fromkeys(stored, True))
    txn = log.begin()
    before = asyncio.run(run_query(txn, query))
    log.change(dict.fromkeys(data.draw(st.sets(st.sampled_from(sorted(stored)))) if stored else (), False))
    for changes in concurrent:
        log.change(changes)
    unchanged = asyncio.run(run_query(log.begin(), query)) == before
    committed = isinstance(log.commit(txn), Applied)
    if before is True:  # a full folder must keep its first names, which is stricter
        assert unchanged or not committed
    else:
        assert committed == unchanged

    for split in range(len(log.entries)):  # a replica that restarts, and then applies the rest in one write
        store = MemoryStore()
        outcomes = StateMachine(store).apply(log.entries[:split]).outcomes
        restarted = StateMachine(store)
        outcomes += restarted.apply(log.entries[split:]).outcomes
        assert [outcome for (outcome,) in outcomes] == log.outcomes
        assert restarted.state_digest == log.machine.state_digest


@given(st.sets(PATHS, max_size=25), CHANGES)
def test_a_count_conflicts_exactly_if_the_folder_has_other_names(stored: set[str], changes: dict[str, bool]) -> None:
    log = Log()
    log.change(dict.fromkeys(stored, True))
    txn, before = log.begin(), asyncio.run(log.begin().list("shared/x"))
    assert asyncio.run(txn.count("shared/x")) == len({name.removesuffix("/") for name in before})
    log.change(changes)
    assert isinstance(log.commit(txn), Applied) == (asyncio.run(log.begin().list("shared/x")) == before)


@given(st.sets(NAMES), NAMES, st.dictionaries(NAMES, st.booleans()))
def test_a_probe_conflicts_only_with_a_write_of_its_record(
    stored: set[str], name: str, changes: dict[str, bool]
) -> None:
    log = Log()
    log.change(dict.fromkeys(stored, True))
    txn = log.begin()
    assert asyncio.run(txn.probe(f"shared/x/{name}")) == (name in stored)
    log.change(changes)
    written = name in changes and (changes[name] or name in stored)
    assert isinstance(log.commit(txn), Applied) != written

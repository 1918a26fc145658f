"""Key prefix rules select the records that a secondary receives."""

from itertools import product

from hypothesis import given
from hypothesis import strategies as st
from support.node.memory_store import MemoryStore

from holdfast.cluster.raft.state_machine import DATA, StateMachine
from holdfast.cluster.replication.extent import Extent
from holdfast.cluster.replication.records import Filter, Mode

KEYS = sorted(b"s" + bytes(letters) for length in (1, 2, 3) for letters in product(b"a\xff", repeat=length))
prefixes = st.sets(st.sampled_from(KEYS), max_size=4)


@given(prefixes, prefixes)
def test_longest_matching_filter_prefix_wins(without: set[bytes], within: set[bytes]) -> None:
    extent = Extent(Mode.PERFORMANCE, Filter(without=tuple(without - within), within=tuple(within)))
    store = MemoryStore()
    machine = StateMachine(store)
    store.write([(DATA + key, bytes(8)) for key in KEYS])

    def expected(key: bytes) -> bool:
        fitting = [rule for rule in without | within if key.startswith(rule)]
        return not fitting or max(fitting, key=len) in within

    wanted = [key for key in KEYS if expected(key)]
    assert [key for key in KEYS if extent.has(key)] == wanted
    assert [key for key, _ in extent.records(machine, b"")] == wanted
    after, until = KEYS[3], KEYS[-3]
    assert [key for key, _ in extent.records(machine, after, until)] == [k for k in wanted if after < k <= until]

"""Which links partitions cut."""

from hypothesis import given
from hypothesis import strategies as st

from holdfast.chaos.hosts.contract import Link
from holdfast.chaos.nemesis import partitions

EVERYONE = ["n1", "n2", "n3", "n4", "n5"]


def hears(node: str, cut: frozenset[Link]) -> set[str]:
    return {other for other in EVERYONE if other != node and Link(other, node) not in cut}


def test_ring_partition_gives_each_node_a_different_majority() -> None:
    cut = partitions.ring(EVERYONE)
    assert hears("n1", cut) == {"n2", "n5"}
    assert hears("n3", cut) == {"n2", "n4"}
    assert len({frozenset({node, *hears(node, cut)}) for node in EVERYONE}) == 5


def test_bridge_node_reaches_both_sides_of_partition() -> None:
    cut = partitions.bridge("n3", ["n1", "n2"], ["n4", "n5"])
    assert hears("n3", cut) == {"n1", "n2", "n4", "n5"}
    assert hears("n1", cut) == {"n2", "n3"}


def test_one_way_partitions() -> None:
    deaf, mute = partitions.deaf(["n1"], EVERYONE), partitions.mute(["n1"], EVERYONE)
    assert hears("n1", deaf) == set()
    assert "n1" in hears("n2", deaf)
    assert hears("n1", mute) == set(EVERYONE) - {"n1"}
    assert "n1" not in hears("n2", mute)


@given(st.sets(st.sampled_from(EVERYONE)))
def test_isolated_node_is_cut_off_in_both_directions(alone: set[str]) -> None:
    cut = partitions.isolated(sorted(alone), EVERYONE)
    for node in EVERYONE:
        expected = set() if node in alone else set(EVERYONE) - alone - {node}
        assert hears(node, cut) == expected
    assert all(Link(link.target, link.source) in cut for link in cut)


@given(st.permutations(EVERYONE), st.integers(0, 5))
def test_partition_separates_two_internally_connected_sides(order: list[str], size: int) -> None:
    left, right = order[:size], order[size:]
    cut = partitions.between(left, right)
    for side in (left, right):
        for node in side:
            assert hears(node, cut) == set(side) - {node}

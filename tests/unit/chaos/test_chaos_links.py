"""Several faults on the network at once."""

from hypothesis import given
from hypothesis import strategies as st

from holdfast.chaos.hosts.contract import Link, LinkImpairment, LinkState
from holdfast.chaos.hosts.links import Links

A, B, C = Link("a", "b"), Link("b", "a"), Link("a", "c")


def test_healing_one_fault_never_heals_another() -> None:
    applied: list[LinkState] = []
    links = Links(applied.append)
    first = links.cut([A, B])
    second = links.cut([A, C])
    first()
    first()
    assert applied[-1] == LinkState(frozenset({A, C}))
    assert len(applied) == 3
    second()
    assert applied[-1] == LinkState()


def test_latest_link_shaping_applies_until_released() -> None:
    links = Links(lambda _state: None)
    links.shape({A: LinkImpairment(delay_ms=5)})
    later = links.shape({A: LinkImpairment(loss=0.1), B: LinkImpairment(loss=0.2)})
    assert links.state().quality == {A: LinkImpairment(loss=0.1), B: LinkImpairment(loss=0.2)}
    later()
    assert links.state().quality == {A: LinkImpairment(delay_ms=5)}
    links.heal()
    assert links.state() == LinkState()


@given(st.lists(st.tuples(st.sampled_from([A, B, C]), st.booleans())))
def test_a_link_is_cut_exactly_while_a_fault_holds_it(steps: list[tuple[Link, bool]]) -> None:
    links = Links(lambda _state: None)
    held = []
    for link, cut in steps:
        if cut:
            held.append((link, links.cut([link])))
        elif held:
            held.pop(0)[1]()
        assert links.state().cut == {link for link, _ in held}

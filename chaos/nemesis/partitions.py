"""Pure functions that compute which one-way links a partition cuts."""

import itertools
from collections.abc import Iterable, Sequence

from holdfast.chaos.hosts.contract import Link

Links = frozenset[Link]


def both_ways(pairs: Iterable[tuple[str, str]]) -> Links:
    """Return the links in both directions for each pair."""
    return frozenset(link for a, b in pairs for link in (Link(a, b), Link(b, a)))


def between(*groups: Sequence[str]) -> Links:
    """Return all links between different groups."""
    return both_ways(
        pair for group, other in itertools.combinations(groups, 2) for pair in itertools.product(group, other)
    )


def isolated(nodes: Sequence[str], everyone: Sequence[str]) -> Links:
    """Return all links to and from each of `nodes`."""
    return both_ways((node, other) for node in nodes for other in everyone if other != node)


def bridge(middle: str, left: Sequence[str], right: Sequence[str]) -> Links:
    """Return the links between `left` and `right`. `middle` still reaches both sides."""
    assert middle not in left
    assert middle not in right
    return between(left, right)


def ring(nodes: Sequence[str]) -> Links:
    """Return all links except those between neighbours, so that each node sees a different majority."""
    count = len(nodes)
    return both_ways(
        (nodes[i], nodes[j]) for i, j in itertools.combinations(range(count), 2) if min(j - i, count - (j - i)) > 1
    )


def deaf(nodes: Sequence[str], everyone: Sequence[str]) -> Links:
    """Return the links from all other nodes to `nodes`."""
    return frozenset(Link(other, node) for node in nodes for other in everyone if other not in nodes)


def mute(nodes: Sequence[str], everyone: Sequence[str]) -> Links:
    """Return the links from `nodes` to all other nodes."""
    return frozenset(Link(node, other) for node in nodes for other in everyone if other not in nodes)

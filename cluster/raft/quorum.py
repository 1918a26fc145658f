"""Majority calculations, shared by the commit index, quorum contact and read rounds."""

from collections.abc import Sequence


def is_majority(count: int, voters: int) -> bool:
    """Return whether `count` is a majority of `voters`. An empty set of voters has no majority."""
    return 2 * count > voters


def reached_by_majority[Number: (int, float)](values: Sequence[Number]) -> Number:
    """Return the largest value that a majority has reached, given one value per voter and at least one voter."""
    assert values, "a majority needs voters"
    return sorted(values, reverse=True)[len(values) // 2]

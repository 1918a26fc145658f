"""The leader lease (Raft thesis 6.4.1), during which no other leader can be elected. See DESIGN.md, "The lease"."""

CLOCK_ERROR = 0.1
"""The maximum relative drift of any node's clock. Crystals stay within 0.0002; chrony slews a clock by up to 0.084."""


def lease_s(votes_held_s: float) -> float:
    """Return how long, on its own clock, a leader may rely on a voter that withholds its vote for `votes_held_s`."""
    return votes_held_s * (1.0 - CLOCK_ERROR) / (1.0 + CLOCK_ERROR)

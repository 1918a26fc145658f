"""A node that lags behind its cluster's commits, such as a deposed leader or a slow follower."""

from support.node.local_consensus import LocalConsensus


def lag_behind(node: LocalConsensus, leader: LocalConsensus) -> None:
    """Delay the leader's further writes on `node` until a request waits for a read barrier."""
    if node in leader._followers:
        leader._followers.remove(node)
    known, barrier = len(leader.proposed), node.read_barrier

    async def read_barrier(*, timeout_s: float) -> int:
        nonlocal known
        missed, known = leader.proposed[known:], len(leader.proposed)
        for batch in missed:
            node.apply(batch)
        return await barrier(timeout_s=timeout_s)

    node.read_barrier = read_barrier  # type: ignore[method-assign]

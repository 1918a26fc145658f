"""Fault targets: keywords such as "leader", resolved to node ids at injection time."""

from collections.abc import Sequence

from holdfast.chaos.nemesis.contract import FaultError
from holdfast.chaos.world import World

LEADER_WAIT_S = 20.0
"""How long a fault that targets the leader waits for an election, in seconds."""

Target = str | Sequence[str]
"""A keyword from WORDS, comma-separated node ids, or a sequence of node ids."""

WORDS = ("leader", "follower", "followers", "one", "minority", "majority", "all")


def resolve(world: World, target: Target) -> list[str]:
    """Return the node ids that a target refers to. Raises FaultError if there is no such node.

    The keywords are leader, follower (a random follower), followers (all followers), one (a random node), minority,
    majority (the smallest majority, including the leader) and all.
    """
    ids = sorted(world.cluster.nodes)
    rng = world.rng("target", str(next(world.draws)))
    if not isinstance(target, str):
        named = list(target)
    elif target not in WORDS:
        named = [part.strip() for part in target.split(",")]
    elif target == "all":
        return ids
    elif target == "one":
        return [rng.choice(ids)]
    else:
        leader = _leader(world)
        others = [node_id for node_id in ids if node_id != leader]
        rng.shuffle(others)
        choices = {
            "leader": [leader],
            "follower": others[:1],
            "followers": sorted(others),
            "majority": [leader, *others[: len(ids) // 2]],
            "minority": others[: (len(ids) - 1) // 2],
        }
        named = choices[target]
    if unknown := sorted(set(named) - set(ids)):
        raise FaultError(f"unknown node {', '.join(unknown)}; the nodes are {', '.join(ids)}")
    if not named:
        raise FaultError(f"the fault target {target!r} matches no node in a {len(ids)}-node cluster")
    return named


def _leader(world: World) -> str:
    leaders: list[str] = []

    def check_leader() -> bool:
        if (leader := world.cluster.leader()) is not None:
            leaders.append(leader)
        return bool(leaders)

    if not world.until(check_leader, LEADER_WAIT_S):
        raise FaultError(f"cannot target the leader: there was none for {LEADER_WAIT_S:.0f} s")
    return leaders[-1]

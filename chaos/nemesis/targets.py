"""Who a fault is for: words of a scenario, resolved at the moment of injection."""

from __future__ import annotations

from collections.abc import Sequence

from holdfast.chaos.nemesis.contract import FaultError
from holdfast.chaos.world import World

LEADER_WAIT_S = 20.0
"""How long a fault on the leader waits for one, in seconds."""

Target = str | Sequence[str]
"""A word, node ids with commas between them, or a sequence of node ids."""

WORDS = ("leader", "follower", "followers", "one", "minority", "majority", "all")


def resolve(world: World, target: Target) -> list[str]:
    """The node ids that a word stands for, or the ids that were named.

    leader, follower (any one), followers (all of them), one (any node), minority and majority (the smallest majority;
    the leader in it), all. Raises FaultError where there is no such node.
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
        raise FaultError(f"there is no node {', '.join(unknown)}; there are {', '.join(ids)}")
    if not named:
        raise FaultError(f"a cluster of {len(ids)} has no {target}")
    return named


def _leader(world: World) -> str:
    found: list[str] = []

    def look() -> bool:
        if (leader := world.cluster.leader()) is not None:
            found.append(leader)
        return bool(found)

    if not world.until(look, LEADER_WAIT_S):
        raise FaultError(f"cannot target the leader: there was none for {LEADER_WAIT_S:.0f} s")
    return found[-1]

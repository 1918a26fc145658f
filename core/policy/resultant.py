"""Summarizes a token's access by path pattern, for `sys/internal/ui/resultant-acl`.

A pattern's capabilities are those that `sys/capabilities` reports for typical paths of the pattern: paths whose
wildcards are filled with a name that no rule spells out. A denial of only some other paths is listed beside it.
"""

from collections.abc import Awaitable, Callable, Sequence

from holdfast.core.plugin.names import paced
from holdfast.core.policy.acl import Acl
from holdfast.core.policy.evaluation import Evaluator
from holdfast.core.policy.rules import Capability

_ANY_NAME = "\U0010fffd"
"""A private-use character."""

_DEPTHS = (1, 2, 16)
"""The numbers of segments that stand for a final `*`. A denial of `a/+` leaves the deeper paths of `a/*` granted."""

_DENIED = frozenset((Capability.DENY,))

type Locate = Callable[[str], Awaitable[tuple[Evaluator, str]]]
"""Returns the token's evaluator for the namespace that contains a path, and the path within that namespace."""


async def list_resultant(acls: Sequence[Acl], locate: Locate) -> dict[str, frozenset[Capability]]:
    """Return a token's capabilities by pattern. acls: its own rules, and then those of its ceilings."""
    own, *ceilings = acls
    result = {pattern: rule.capabilities for pattern, rule in own.merged_rules().items()}
    if not (ceilings or own.has_denials):
        return result
    async for pattern, granted in paced(list(result.items())):
        if Capability.DENY not in granted:
            listed, usable = await _evaluate(pattern, locate)
            result[pattern] = (granted - (listed - usable) if usable else None) or _DENIED
    limiting = dict.fromkeys(pattern for ceiling in ceilings for pattern in ceiling.merged_rules())
    async for pattern in paced([pattern for pattern in limiting if pattern not in result]):
        listed, usable = await _evaluate(pattern, locate)
        if listed:  # the pattern lies within one of the token's own grants, which it may narrow
            result[pattern] = frozenset(usable) or _DENIED
    return result


async def _evaluate(pattern: str, locate: Locate) -> tuple[set[Capability], set[Capability]]:
    """Return what the token's own rules grant on a pattern's typical paths, and what it can use on at least one."""
    listed, usable = set[Capability](), set[Capability]()
    for path in list_typical_paths(pattern):
        evaluator, inner = await locate(path)
        granted, withheld = await evaluator.list_capabilities(inner)
        listed |= granted
        usable |= granted - withheld
    return listed, usable


def list_typical_paths(pattern: str) -> list[str]:
    """Return paths that a pattern matches, with a name that no rule spells out in place of each wildcard."""
    path = "/".join(_ANY_NAME if segment == "+" else segment for segment in pattern.split("/"))
    if not path.endswith("*"):
        return [path]
    return [path[:-1] + "/".join([_ANY_NAME] * depth) for depth in _DEPTHS]

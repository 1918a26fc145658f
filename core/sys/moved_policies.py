"""Keeps a mount's move from lifting an ACL restriction. Policies name paths, as in Vault, and never change."""

from collections.abc import Container, Iterable, Sequence
from functools import partial
from typing import NamedTuple

from holdfast.common.policy_denials import is_short_denial
from holdfast.common.policy_outline import widest_pattern
from holdfast.common.policy_patterns import covers, intersect, overlaps, priority
from holdfast.core.mounts.table import Mount
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import HandlerContext, Operation
from holdfast.core.plugin.names import paced
from holdfast.core.plugin.walking import walk
from holdfast.core.policy.kv_paths import is_versioned_kv
from holdfast.core.policy.rules import Capability, Rule, read
from holdfast.core.policy.store import policy_text
from holdfast.core.policy_names import policy_prefix
from holdfast.proto.errors import FailedPrecondition, InvalidArgument
from holdfast.storage.transaction import Transaction

_NAMED_MAX = 20
_POLICIES_MAX = 100_000

_MANAGING_PATHS = ("", "sys/", "sys/mounts/", "sys/leases/revoke-prefix/", "sys/leases/revoke-force/")
"""What precedes a mount's path in the routes that use or manage it."""


class _Move(NamedTuple):
    """A move as the policies of one namespace see it. base: the path from there to the mount's namespace."""

    base: str
    source: str
    target: str
    is_versioned_kv: bool


class _Place(NamedTuple):
    """What a rule matches in a mount. before: one of _MANAGING_PATHS. pattern: relative to the mount."""

    before: str
    pattern: str


class _Summary(NamedTuple):
    """How a move affects one policy."""

    left: frozenset[_Place]
    """Its restrictions on the old path that the new one lacks."""
    granted: frozenset[_Place]
    """Its grants on the new path."""


async def check_restrictions(
    ctx: HandlerContext, txn: Transaction, mount: Mount, source: str, target: str
) -> list[str]:
    """Check the policies that restrict a mount's old path and not its new one.

    Raise FailedPrecondition if any policy grants what they restrict, because a token can have both. Otherwise return a
    warning. Both name only policies that the caller may list.
    """
    may_list = await ctx.allows(Operation.LIST, "/sys/policies/acl/")
    shows = await ctx.find_list_filter("/sys/policies/acl/")
    leaving: list[str] = []  # with "" for a name that the caller may not see
    widened: list[str] = []
    for scope in (await stored_namespaces(txn)).from_root(ctx.scope):
        move = _Move(ctx.scope.path.removeprefix(scope.path), source, target, is_versioned_kv(mount))
        folder = policy_prefix(scope)
        left = {}
        granted: set[_Place] = set()
        async for name in paced(await txn.unchecked(walk(txn, folder, limit=_POLICIES_MAX))):
            text = policy_text(name, await txn.unchecked(txn.get(f"{folder}/{name}"))) or ""
            summary = await ctx.compute(_summarize, text, move)
            granted |= summary.granted
            if summary.left:
                left[name] = summary.left
        for name, places in left.items():
            shown = name if may_list and not move.base and (shows is None or await shows(name)) else ""
            leaving.append(shown)
            if await ctx.compute(partial(_intersect, places, granted)):
                widened.append(shown)
    if widened:
        raise FailedPrecondition(
            f"the move would lift denials or conditions for {source}, because a policy grants those paths in {target}:"
            f" first repeat them for {target} in the ACL policies that have them ({_describe(widened)})"
        )
    warning = (
        f"denials or conditions for {source} do not apply to {target}: update the ACL policies that have them"
        f" ({_describe(leaving)})"
    )
    return [warning] if leaving else []


def _describe(names: Sequence[str]) -> str:
    shown = sorted(filter(None, names))[:_NAMED_MAX]
    return f"{len(names)} in this namespace and its parents" + (f", including {', '.join(shown)}" if shown else "")


def _summarize(text: str, move: _Move) -> _Summary:
    try:
        rules = read(text)
    except InvalidArgument:
        rules = ()
    old, new = (
        [(place, rule) for rule in rules for place in _find_places(rule, move, path)]
        for path in (move.source, move.target)
    )
    grants = [(place, rule) for place, rule in new if rule.capabilities - {Capability.DENY}]
    old_patterns = {rule.pattern for _, rule in old}
    left = (place for place, rule in old if _is_left(place, rule, new, old_patterns))
    return _Summary(frozenset(left), frozenset(place for place, _ in grants))


def _is_left(place: _Place, rule: Rule, new: Sequence[tuple[_Place, Rule]], old_patterns: Container[str]) -> bool:
    """Return whether a rule restricts a place in the old path, and no rule of its policy does so in the new one."""
    covering = [
        (other, one) for other, one in new if other.before == place.before and covers(other.pattern, place.pattern)
    ]
    # A broader rule for both paths is no substitute, because a grant can be an exception to it.
    substitutes = [one for other, one in covering if other == place or one.pattern not in old_patterns]
    if Capability.DENY in rule.capabilities:
        return not any(Capability.DENY in one.capabilities for one in substitutes)
    if rule.is_restriction:
        return not any(one.is_restriction for one in substitutes)
    # A grant restricts too, if it takes the place of a broader one that has more capabilities.
    is_repeated = any(other == place and one.capabilities <= rule.capabilities for other, one in covering)
    broader = (
        one for _, one in covering if one.pattern in old_patterns and priority(one.pattern) < priority(rule.pattern)
    )
    return not is_repeated and any(one.capabilities - rule.capabilities for one in broader)


def _find_places(rule: Rule, move: _Move, path: str) -> Iterable[_Place]:
    """Yield what a rule can match, for any caller, if the mount is at a path."""
    pattern = widest_pattern(rule.pattern)
    for before in _MANAGING_PATHS:
        mount = move.base + before + path
        if not overlaps(pattern, mount):
            continue
        depth = mount.count("/")
        relative = "/".join(pattern.split("/")[depth:]) or ("*" if pattern.endswith("*") else "")
        has_no_route = move.is_versioned_kv and not before and is_short_denial(pattern, depth)
        yield _Place(before, f"+/{relative}" if has_no_route and Capability.DENY in rule.capabilities else relative)


def _intersect(left: Iterable[_Place], granted: Iterable[_Place]) -> bool:
    return any(
        one.before == other.before and intersect(one.pattern, other.pattern) for one in left for other in granted
    )

"""Warns about the ACL restrictions that a move leaves behind. Policies name paths, as in Vault, and never change."""

from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import HandlerContext, Operation
from holdfast.core.plugin.names import paced
from holdfast.core.plugin.walking import walk
from holdfast.core.policy.patterns import overlaps
from holdfast.core.policy.rules import Capability, Rule, read
from holdfast.core.policy.store import policy_text
from holdfast.core.policy_names import policy_prefix
from holdfast.proto.errors import InvalidArgument
from holdfast.storage.transaction import Transaction

_NAMED_MAX = 20
_POLICIES_MAX = 100_000

_MANAGING_PATHS = ("", "sys/", "sys/mounts/", "sys/leases/revoke-prefix/", "sys/leases/revoke-force/")
"""What precedes a mount's path in the routes that use or manage it."""


async def warn_about_denials(ctx: HandlerContext, txn: Transaction, source: str, target: str) -> list[str]:
    """Return a warning if policies restrict the old path and not the new one.

    It names only policies that the caller may list.
    """
    may_list = await ctx.allows(Operation.LIST, "/sys/policies/acl/")
    shows = await ctx.find_list_filter("/sys/policies/acl/")
    names = []
    total = 0
    for scope in (await stored_namespaces(txn)).from_root(ctx.scope):
        base = ctx.scope.path.removeprefix(scope.path)
        folder = policy_prefix(scope)
        async for name in paced(await txn.unchecked(walk(txn, folder, limit=_POLICIES_MAX))):
            text = policy_text(name, await txn.unchecked(txn.get(f"{folder}/{name}"))) or ""
            if await ctx.compute(_leaves_denial, text, base, source, target):
                total += 1
                if may_list and not base and (shows is None or await shows(name)):
                    names.append(name)
    if not total:
        return []
    examples = f", including {', '.join(sorted(names)[:_NAMED_MAX])}" if names else ""
    warning = (
        f"denials or conditions for {source} do not apply to {target}: update the ACL policies that have them"
        f" ({total} in this namespace and its parents{examples})"
    )
    return [warning]


def _leaves_denial(text: str, base: str, source: str, target: str) -> bool:
    try:
        patterns = [rule.pattern for rule in read(text) if _restricts(rule)]
    except InvalidArgument:
        return False
    return any(
        _inside(patterns, base + route + source) - _inside(patterns, base + route + target) for route in _MANAGING_PATHS
    )


def _inside(patterns: list[str], mount: str) -> set[str]:
    """Return what the patterns match in a mount, as patterns that are relative to it."""
    return {
        "/".join(pattern.split("/")[mount.count("/") :]) or ("*" if pattern.endswith("*") else "")
        for pattern in patterns
        if overlaps(pattern, mount)
    }


def _restricts(rule: Rule) -> bool:
    has_constraints = rule.allowed is not None or rule.denied or rule.required or rule.min_wrapping_s
    return bool(Capability.DENY in rule.capabilities or rule.conditions or rule.list_filter or has_constraints)

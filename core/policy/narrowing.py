"""Finds out whether adding policies to a token could take access away from it."""

from collections.abc import Collection, Sequence

from holdfast.common.policy_patterns import intersect, priority
from holdfast.core.mounts.scope import Scope
from holdfast.core.policy.rules import Capability, Rule
from holdfast.core.policy.store import StoredPolicies, policy_text
from holdfast.core.policy_names import DEFAULT_POLICY, policy_prefix
from holdfast.storage.transaction import Transaction

_PAIRS_MAX = 20_000
"""The number of pairs of rules that are compared on the event loop. Larger policies count as restricting."""


async def find_restricting_policy(
    policies: StoredPolicies, txn: Transaction, scope: Scope, *, held: Collection[str], added: Collection[str]
) -> str | None:
    """Return one of the `added` policies that could restrict a token with the `held` ones, or None.

    A policy restricts if it has a denial, a constraint or a condition, or overrides a held rule with a more specific
    one that lacks a capability. The last does not count for the default policy, which overrides every `sys/*`.
    """

    async def load_rules(name: str) -> Sequence[Rule]:
        return await policies.parse(policy_text(name, await txn.view(policy_prefix(scope)).get(name)) or "")

    if not added:
        return None
    wide = [rule for name in held for rule in await load_rules(name) if _is_wide_grant(rule)]
    pairs = 0
    for name in sorted(added):
        rules = await load_rules(name)
        if any(rule.is_restriction for rule in rules):
            return name
        if name == DEFAULT_POLICY:
            continue
        pairs += len(rules) * len(wide)
        if pairs > _PAIRS_MAX or any(_overrides_with_less(rule, grant) for rule in rules for grant in wide):
            return name
    return None


def _is_wide_grant(rule: Rule) -> bool:
    return Capability.DENY not in rule.capabilities and _is_wildcard(_shape(rule))


def _overrides_with_less(rule: Rule, grant: Rule) -> bool:
    if grant.capabilities <= rule.capabilities or rule.pattern == grant.pattern:
        return False
    is_more_specific = priority(_shape(rule)) > priority(_shape(grant)) or not _is_wildcard(_shape(rule))
    return is_more_specific and intersect(_widest_pattern(rule), _widest_pattern(grant))


def _shape(rule: Rule) -> str:
    return rule.pattern if rule.template is None else rule.template.shape


def _is_wildcard(pattern: str) -> bool:
    return pattern.endswith("*") or "+" in pattern.split("/")


def _widest_pattern(rule: Rule) -> str:
    """Return a pattern that matches whatever the rule can match, for any caller."""
    return rule.pattern if rule.template is None else rule.pattern.partition("{{")[0] + "*"

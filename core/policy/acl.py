"""Evaluates a set of policies for a request and explains the decision.

Rules from several policies on the same pattern are merged: capabilities and parameters add up, the smaller wrapping
limit wins, and one `deny` overrides everything. Only the most specific matching pattern then applies. The semantics
follow Vault's vault/acl.go; `tests/support/models/naive_policy.py` is a slow reference implementation.
"""

import copy
import enum
import itertools
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import Any, Protocol

import msgspec

from holdfast.core.identity_templates import Subject, UnsafePattern
from holdfast.core.plugin.fields import Field
from holdfast.core.policy.conditions import DETAILS, Conditions, Factor, UnmetCondition
from holdfast.core.policy.list_filter import ListFilter
from holdfast.core.policy.parameters import parameter_denial
from holdfast.core.policy.patterns import Trie, overlaps, priority
from holdfast.core.policy.rules import NO_NAMES, Allowed, Capability, Rule
from holdfast.core.request import Operation
from holdfast.core.tokens import AuthenticatedToken
from holdfast.storage.transaction import Transaction


class Policy(Protocol):
    """Authorizes requests. The default is to deny."""

    async def decide(self, txn: Transaction, token: AuthenticatedToken, access: AccessRequest) -> Decision:
        """Evaluate the token's policies, which are those of its own namespace.

        txn: reads the stored policies, which become preconditions of the request's write.
        """
        ...

    async def has_list_filters(self, txn: Transaction, token: AuthenticatedToken) -> bool:
        """Return whether any rule of the token's policies has a list filter."""
        ...

    def clear_caches(self) -> None:
        """Clear all cached data."""
        ...


_REQUIRED_CAPABILITY = {
    Operation.READ: Capability.READ,
    Operation.CREATE: Capability.CREATE,
    Operation.UPDATE: Capability.UPDATE,
    Operation.PATCH: Capability.PATCH,
    Operation.DELETE: Capability.DELETE,
    Operation.LIST: Capability.LIST,
}

_CONSTRAINED = frozenset((Operation.READ, Operation.CREATE, Operation.UPDATE, Operation.PATCH))
"""Operations to which parameter constraints apply."""


_ABOUT_LISTS = frozenset((Capability.LIST, Capability.DENY))

_LITERAL_END = re.compile(r"[{+*]")
"""Finds where the literal prefix of a templated pattern ends."""

_POLICY_WEIGHT = 8
"""The cost of looking a path up in one policy, in pattern segments."""


class Reason(enum.StrEnum):
    """Why the policies allowed or denied a request."""

    ALLOWED = "allowed"
    NO_RULE = "no_rule"
    DENIED = "deny"
    MISSING = "missing_capability"
    SUDO = "missing_sudo"
    PARAMETER = "parameter"
    WRAPPING = "wrapping_ttl"
    NETWORK = "network"
    TIME = "time"
    SECOND_FACTOR = "second_factor"
    APPROVAL = "approval"


class AccessRequest(msgspec.Struct, frozen=True):
    """The access that a request needs.

    wrap_s: the requested wrapping TTL, or None.
    address, now: the client address and the time, for conditional rules.
    is_approved: the request has passed MFA and obtained its approvals.
    fields: the declarations of the parameters, by which other spellings of a value are recognized.
    indirect: `data` was derived from a request on another route, so its spelling is not the client's.
    """

    path: str
    operation: Operation
    data: Mapping[str, Any] = {}
    sudo: bool = False
    wrap_s: int | None = None
    address: str = ""
    now: datetime | None = None
    is_approved: bool = False
    fields: Mapping[str, Field] = {}
    indirect: bool = False

    def __repr__(self) -> str:
        return f"<AccessRequest {self.operation}>"


@dataclass(frozen=True, slots=True)
class Source:
    """A rule and the name of the policy that contains it."""

    policy: str
    rule: Rule


@dataclass(frozen=True, slots=True)
class MergedRules:
    """The merged rules of all policies for one pattern."""

    pattern: str = field(repr=False)
    capabilities: frozenset[Capability]
    allowed: Allowed | None = field(repr=False)
    denied: Allowed = field(repr=False)
    required: frozenset[str] = field(repr=False)
    min_wrapping_s: int
    max_wrapping_s: int
    sources: tuple[Source, ...] = field(repr=False)
    conditions: tuple[Conditions, ...] = ()
    event_types: frozenset[str] = frozenset()
    """The globs of the events that `subscribe` grants."""
    list_filters: tuple[ListFilter, ...] = ()
    """That of the first rule that has one, as in OpenBao, and that of the ceiling. An entry must pass both."""

    @property
    def conditional(self) -> bool:
        """Whether the decision also depends on parameters, the wrapping TTL or conditions."""
        bounds = self.allowed is not None or self.denied or self.required
        return bool(bounds or self.min_wrapping_s or self.max_wrapping_s or self.conditions)


@dataclass(frozen=True, slots=True)
class Decision:
    """The result of evaluating policies.

    reason: ALLOWED, or the first requirement that was not met.
    missing: the missing capability, for MISSING and SUDO.
    detail: an explanation that contains no names from the request.
    deciding: the rules that applied; None if no pattern matched.
    considered: all matching patterns, most specific first. The first is `deciding`.
    same_for_siblings: the same rules apply to all sibling paths.
    factors: the approvals that the deciding rules require for this access, whether or not it has them.
    """

    reason: Reason
    missing: Capability | None = None
    detail: str = ""
    deciding: MergedRules | None = field(default=None, repr=False)
    considered: tuple[MergedRules, ...] = field(default=(), repr=False)
    same_for_siblings: bool = field(default=False, repr=False)
    factors: tuple[Factor, ...] = field(default=(), repr=False)

    @property
    def allowed(self) -> bool:
        """Whether the request is allowed."""
        return self.reason is Reason.ALLOWED

    @property
    def grants_sudo(self) -> bool:
        """Whether the deciding rules grant "sudo" with no approval beyond those that this access requires."""
        if self.deciding is None or Capability.SUDO not in self.deciding.capabilities:
            return False
        return all(
            factor in self.factors
            for condition in self.deciding.conditions
            for factor in condition.factors
            if Capability.SUDO in factor.operations
        )


Filled = tuple[str | UnsafePattern | None, ...]
"""The templated patterns of some policies, rendered for one subject; None for a pattern that cannot be rendered."""


class Acl:
    """The compiled rules of a set of policies. Immutable.

    Each policy is compiled once. `union` combines compiled policies without compiling them again: their rules for one
    pattern are merged when a path matches it. Templated rules match nothing until `filled` renders them for a subject.

    A rule that is rendered with an unsafe value goes only into `_ceiling`, the rules as Vault would render them. A
    request must then be allowed both with and without those rules.

    weight: the worst-case cost of evaluating one path, in pattern segments. Patterns without a `+` are nearly free.
    unfilled: the templated rules that are not rendered, or whose grant is void because of an unsafe value.
    vault_mode: routes require the same capabilities as in Vault.
    is_loose: lists have Vault's precedence, and a template's value may contain "/".
    """

    __slots__ = (
        "__weakref__",
        "_ceiling",
        "_parts",
        "_template_prefixes",
        "_templated",
        "has_list_filters",
        "is_loose",
        "unfilled",
        "vault_mode",
        "weight",
    )

    def __init__(self, policies: Mapping[str, Sequence[Rule]]) -> None:
        sources = [Source(name, rule) for name, rules in policies.items() for rule in rules]
        plain = [(source.rule.pattern, source) for source in sources if source.rule.template is None]
        self._parts: tuple[_Compiled, ...] = (_Compiled(plain),) if plain else ()
        self._templated = self.unfilled = tuple(source for source in sources if source.rule.template is not None)
        self._template_prefixes = tuple(_LITERAL_END.split(source.rule.pattern, 1)[0] for source in self._templated)
        self._ceiling: Acl | None = None
        self.vault_mode = False
        self.is_loose = False
        self.has_list_filters = any(source.rule.list_filter for source in sources)
        self.weight = sum(part.weight for part in self._parts)

    @classmethod
    def union(cls, acls: Sequence[Acl], *, vault_mode: bool = False, strict: bool = False) -> Acl:
        """Combine compiled policies whose templates are not rendered. strict: see `Setting.strict_rules`."""
        union = cls({})
        union.vault_mode = vault_mode
        union.is_loose = vault_mode and not strict
        union._parts = tuple(part for acl in acls for part in acl._parts)  # noqa: SLF001
        union._templated = union.unfilled = tuple(source for acl in acls for source in acl.unfilled)
        union._template_prefixes = tuple(prefix for acl in acls for prefix in acl._template_prefixes)  # noqa: SLF001
        union.has_list_filters = any(acl.has_list_filters for acl in acls)
        union.weight = sum(acl.weight for acl in acls)
        return union

    def depends_on_subject(self, path: str) -> bool:
        """Return whether a templated rule might match a path or one of its siblings, for any subject."""
        folder = path[: path.rfind("/", 0, -1) + 1]
        return any(folder.startswith(prefix) or prefix.startswith(folder) for prefix in self._template_prefixes)

    def fill(self, subject: Subject | None, *, outside: str = "") -> Filled:
        """Render the templated patterns for a subject. The result is empty if there are none.

        outside: omit the patterns that can only match below this prefix.
        """
        return tuple(
            None
            if outside and prefix.startswith(outside)
            else source.rule.template.render(subject, slashes=self.is_loose)
            for source, prefix in zip(self._templated, self._template_prefixes, strict=True)
            if source.rule.template
        )

    def filled(self, patterns: Filled) -> Acl:
        """Return a copy that includes the rendered patterns from `fill`."""
        if not any(patterns):
            return self
        acl, pairs = copy.copy(self), list(zip(patterns, self._templated, strict=True))
        rendered = _Compiled((pattern, source) for pattern, source in pairs if isinstance(pattern, str))
        acl._parts += (rendered,)  # noqa: SLF001
        acl.weight += rendered.weight
        acl.unfilled = tuple(
            source
            for pattern, source in pairs
            if pattern is None or not (isinstance(pattern, str) or Capability.DENY in source.rule.capabilities)
        )
        if unsafe := [(pattern.pattern, source) for pattern, source in pairs if isinstance(pattern, UnsafePattern)]:
            ceiling, restricting = copy.copy(acl), _Compiled(unsafe)
            ceiling._parts += (restricting,)  # noqa: SLF001
            acl._ceiling = ceiling  # noqa: SLF001
            acl.weight += ceiling.weight + restricting.weight
        return acl

    def of(self, subject: Subject | None) -> Acl:
        """Return the rules rendered for a subject."""
        return self.filled(self.fill(subject)) if self._templated else self

    def decide(self, access: AccessRequest) -> Decision:
        """Return whether the rules allow the access, and why."""
        considered = self._matching(access.path, access.operation)
        if not considered:
            return Decision(Reason.NO_RULE, detail="no rule in the token's policies matches the path")
        granted = considered[0]
        reason, missing, detail = _evaluate(granted, access)
        same = access.operation is not Operation.LIST and self.same_for_siblings(access.path)
        return Decision(reason, missing, detail, granted, considered, same, factors=_required_factors(granted, access))

    def capabilities(self, path: str) -> frozenset[Capability]:
        """Return the capabilities on a path, as in Vault's sys/capabilities: only DENY if it is denied or no rule
        matches.
        """
        considered = self._matching(path, Operation.LIST)  # as in Vault, a rule on `a` also covers `a/`
        return (considered[0].capabilities if considered else frozenset()) or frozenset((Capability.DENY,))

    def reaches(self, prefix: str) -> bool:
        """Return whether a non-deny rule can match a path at or below a prefix that ends in "/"."""
        return any(
            Capability.DENY not in granted.capabilities and overlaps(pattern, prefix)
            for pattern, granted in self.merged_rules().items()
        )

    def first_segments(self) -> frozenset[str] | None:
        """Return the segments with which a granted path can begin, or None if a pattern has a wildcard there."""
        roots = [part.roots for part in self._parts if part.roots is not None]
        return frozenset[str]().union(*roots) if len(roots) == len(self._parts) else None

    def merged_rules(self) -> dict[str, MergedRules]:
        """Return the merged rules of all policies, by pattern."""
        merged = _by_pattern(pair for part in self._parts for pair in part.granted.items())
        limits = {} if self._ceiling is None else self._ceiling.merged_rules()
        return merged | {pattern: rule for pattern, rule in limits.items() if Capability.DENY in rule.capabilities}

    def _matching(self, path: str, operation: Operation) -> tuple[MergedRules, ...]:
        """Return all matching patterns, the deciding one first and limited by the ceiling."""
        considered = self._by_priority(path, operation)
        if self._ceiling is None or not (limits := self._ceiling._by_priority(path, operation)):  # noqa: SLF001
            return considered
        if Capability.DENY in limits[0].capabilities:
            return limits
        if not considered:
            return ()
        return _limit(considered[0], limits[0]), *(rule for rule in limits if rule.pattern != considered[0].pattern)

    def _by_priority(self, path: str, operation: Operation) -> tuple[MergedRules, ...]:
        """Return all matching patterns, the most specific first. For a list, `a/` also matches as `a`."""
        exact = self._exact(path)
        if exact is None and operation is Operation.LIST:
            exact = self._exact(path.removesuffix("/"))
        matches = self._wildcard_matches(path)
        preferred: Mapping[str, MergedRules] = {}
        if operation is Operation.LIST and path.endswith("/"):
            without_slash = self._wildcard_matches(path.removesuffix("/"))
            if self.is_loose:  # any match of `a/b` decides the list of `a/b/`, so `a/*` overrides `a/b/*`
                matches |= without_slash
                preferred = without_slash
                if self.has_list_filters:
                    matches |= _with_specific_filter(preferred, matches)
            else:  # `a/+` matches `a/b`, so it also applies to listing `a/b/` if it has list or deny
                matches |= {one: rules for one, rules in without_slash.items() if rules.capabilities & _ABOUT_LISTS}
        wild = sorted(matches.items(), key=lambda match: (match[0] in preferred, priority(match[0])), reverse=True)
        return tuple(granted for _, granted in ([exact, *wild] if exact is not None else wild))

    def _wildcard_matches(self, path: str) -> dict[str, MergedRules]:
        """Return the matching wildcard patterns."""
        return _by_pattern([match for part in self._parts_for(path) for match in part.trie.matches(path)])

    def same_for_siblings(self, path: str) -> bool:
        """Return whether the same rules apply to all siblings of a path that does not end in "/"."""
        parts = (self._ceiling or self)._parts_for(path)  # noqa: SLF001
        return all(part.trie.same_for_siblings(path) for part in parts)

    def _parts_for(self, path: str) -> Sequence[_Compiled]:
        """Return the policies that might match a path or its siblings, judging by its first segment."""
        first, slash, _ = path.partition("/")
        return [part for part in self._parts if part.roots is None or first in part.roots] if slash else self._parts

    def _exact(self, path: str) -> tuple[str, MergedRules] | None:
        matches = [part.granted[path] for part in self._parts if part.trie.exact(path) is not None]
        return (path, _merge(matches)) if matches else None


class _Compiled:
    """Rules indexed by pattern. roots: the first segments of all patterns; None if one of them has a wildcard."""

    __slots__ = ("granted", "roots", "trie", "weight")

    def __init__(self, rules: Iterable[tuple[str, Source]]) -> None:
        self.granted = _by_pattern((pattern, _single_rule(pattern, source)) for pattern, source in rules)
        segments = [pattern.split("/") for pattern in self.granted]
        roots = frozenset(names[0] for names in segments)
        self.roots = None if any(root == "+" or root.endswith("*") for root in roots) else roots
        self.weight = _POLICY_WEIGHT + sum(len(names) for names in segments if "+" in names)
        self.trie: Trie[MergedRules] = Trie()
        for pattern, granted in self.granted.items():
            self.trie.add(pattern, granted)


def decide_by_rule(decision: Decision, rule: MergedRules, access: AccessRequest) -> Decision:
    """Return the decision that another rule would make in place of a decision's deciding rule."""
    return Decision(*_evaluate(rule, access), rule, decision.considered, factors=_required_factors(rule, access))


def _required_factors(granted: MergedRules, access: AccessRequest) -> tuple[Factor, ...]:
    if not granted.conditions:
        return ()
    needed = _REQUIRED_CAPABILITY[access.operation]
    return tuple(factor for one in granted.conditions for factor in one.factors_for(needed, sudo=access.sudo))


def _evaluate(granted: MergedRules, access: AccessRequest) -> tuple[Reason, Capability | None, str]:
    if Capability.DENY in granted.capabilities:
        return Reason.DENIED, None, "the rule denies all access to this path"
    needed = _REQUIRED_CAPABILITY[access.operation]
    if needed not in granted.capabilities:
        return Reason.MISSING, needed, f'the rule does not grant the capability "{needed}"'
    if access.sudo and Capability.SUDO not in granted.capabilities:
        return (
            Reason.SUDO,
            Capability.SUDO,
            'the path also requires the capability "sudo", which the rule does not grant',
        )
    if not access.is_approved and (
        detail := _check_wrapping(granted, access.wrap_s)
    ):  # an approved request was already wrapped
        return Reason.WRAPPING, None, detail
    if access.operation in _CONSTRAINED and (
        detail := parameter_denial(
            access.data, granted.allowed, granted.denied, granted.required, access.fields, indirect=access.indirect
        )
    ):
        return Reason.PARAMETER, None, detail
    missing = [
        condition.missing(access.address, access.now, needed, is_approved=access.is_approved, sudo=access.sudo)
        for condition in granted.conditions
    ]
    if lacks := next((wanted for wanted in UnmetCondition if wanted in missing), None):
        return Reason(lacks.value), None, DETAILS[lacks]
    return Reason.ALLOWED, None, ""


def _check_wrapping(granted: MergedRules, wrap_s: int | None) -> str:
    low, high = granted.min_wrapping_s, granted.max_wrapping_s
    if not low and not high:
        return ""
    if wrap_s is None:
        return "the rule requires response wrapping: set a wrapping TTL"
    if wrap_s < low:
        return f"the wrapping TTL is below the rule's minimum of {low} s"
    if high and wrap_s > high:
        return f"the wrapping TTL is above the rule's maximum of {high} s"
    return ""


def _with_specific_filter(
    preferred: Mapping[str, MergedRules], matches: Mapping[str, MergedRules]
) -> Mapping[str, MergedRules]:
    """Give the patterns that Vault prefers for a list the filter of the most specific match, if that has one."""
    if not preferred or not (filters := matches[max(matches, key=priority)].list_filters):
        return preferred
    return {pattern: replace(rules, list_filters=filters) for pattern, rules in preferred.items()}


def _by_pattern(matches: Iterable[tuple[str, MergedRules]]) -> dict[str, MergedRules]:
    """Merge the rules that have the same pattern."""
    grouped: dict[str, list[MergedRules]] = {}
    for pattern, rules in matches:
        grouped.setdefault(pattern, []).append(rules)
    return {pattern: _merge(listed) for pattern, listed in grouped.items()}


def _single_rule(pattern: str, source: Source) -> MergedRules:
    rule = source.rule
    if Capability.DENY in rule.capabilities:
        return _denial(pattern, (source,))
    return MergedRules(
        pattern=pattern,
        capabilities=rule.capabilities,
        allowed=rule.allowed,
        denied=rule.denied,
        required=rule.required,
        min_wrapping_s=rule.min_wrapping_s,
        max_wrapping_s=rule.max_wrapping_s,
        sources=(source,),
        list_filters=() if rule.list_filter is None else (rule.list_filter,),
        conditions=() if rule.conditions is None else (rule.conditions,),
        event_types=rule.event_types or NO_NAMES,
    )


def _limit(rule: MergedRules, limit: MergedRules) -> MergedRules:
    """Return a rule that allows only what both rules allow. If both have constraints, it allows nothing."""
    if rule.sources == limit.sources or Capability.DENY in rule.capabilities:
        return rule
    capabilities = frozenset() if rule.conditional and limit.conditional else rule.capabilities & limit.capabilities
    sources = (*rule.sources, *(source for source in limit.sources if source not in rule.sources))
    constrained = rule if rule.conditional else limit
    return replace(
        constrained,
        pattern=rule.pattern,
        capabilities=capabilities,
        sources=sources,
        event_types=rule.event_types & limit.event_types,
        list_filters=(*rule.list_filters, *limit.list_filters),
    )


def _denial(pattern: str, sources: tuple[Source, ...]) -> MergedRules:
    return MergedRules(pattern, frozenset((Capability.DENY,)), None, {}, frozenset(), 0, 0, sources)


def _merge(rules: Sequence[MergedRules]) -> MergedRules:
    """Merge rules for one pattern."""
    if len(rules) == 1:
        return rules[0]
    pattern, sources = rules[0].pattern, tuple(itertools.chain.from_iterable(rule.sources for rule in rules))
    capabilities = frozenset[Capability]().union(*(rule.capabilities for rule in rules))
    if Capability.DENY in capabilities:
        return _denial(pattern, sources)
    bounded = [rule.allowed for rule in rules if rule.allowed is not None]
    return MergedRules(
        pattern=pattern,
        capabilities=capabilities,
        allowed=_join(bounded) if bounded else None,
        denied=_join([rule.denied for rule in rules]),
        required=frozenset[str]().union(*(rule.required for rule in rules)),
        min_wrapping_s=_smaller(rule.min_wrapping_s for rule in rules),
        max_wrapping_s=_smaller(rule.max_wrapping_s for rule in rules),
        sources=sources,
        list_filters=next((rule.list_filters for rule in rules if rule.list_filters), ()),
        conditions=tuple(itertools.chain.from_iterable(rule.conditions for rule in rules)),
        event_types=frozenset[str]().union(*(rule.event_types for rule in rules)),
    )


def _join(parts: Sequence[Allowed]) -> Allowed:
    """Merge parameter constraints. A parameter with an empty value list in any part matches every value."""
    joined: dict[str, tuple[Any, ...]] = {}
    for part in parts:
        for name, values in part.items():
            if name in joined:
                joined[name] = joined[name] + values if joined[name] and values else ()
            else:
                joined[name] = values
    return joined


def _smaller(bounds: Iterable[int]) -> int:
    """Return the smallest nonzero limit, or 0 if there is none."""
    return min((bound for bound in bounds if bound), default=0)

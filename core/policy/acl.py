"""Evaluates a set of policies for a request and explains the decision.

Rules from several policies on the same pattern are merged: capabilities and parameters add up, the smaller wrapping
limit wins, and one `deny` overrides everything. The most specific matching pattern decides, as in Vault's vault/acl.go.
A denial that matches then overrules it, unless it is an exception to that denial (`common/policy_denials.py`).
`tests/support/models/naive_policy.py` is a slow reference implementation.
"""

import copy
import enum
import itertools
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import Any, Protocol

import msgspec

from holdfast.common.policy_denials import is_exception, on_data_route, protects_secret, reads_keys
from holdfast.common.policy_patterns import lowercase_below, priority
from holdfast.core.identity_templates import Subject, UnresolvedPattern, UnsafePattern
from holdfast.core.plugin.fields import Field
from holdfast.core.policy.conditions import DETAILS, Conditions, Factor, UnmetCondition
from holdfast.core.policy.denials import Denial, Denials
from holdfast.core.policy.list_filter import ListFilter
from holdfast.core.policy.parameters import parameter_denial
from holdfast.core.policy.patterns import Trie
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

_DENIES_ALL = "the rule denies all access to this path"
_DENIES_CHANGES = (
    "the rule denies the secret's data, which also hides its keys and protects it from changes: to allow this request,"
    " grant its path at least as specifically as the denial"
)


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
    kv_depth: for a secret or folder in a KV version 2 mount, the number of segments before the route; otherwise 0.
    caseless_depth: if not 0, the path and all patterns are compared in lower case after this many segments.

    `Evaluator` sets the last two from the path's route.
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
    kv_depth: int = 0
    caseless_depth: int = 0

    @property
    def data_path(self) -> str:
        """For a change to a KV secret by another route than `data/`, or a read of its keys, the secret's path there.

        Otherwise "".
        """
        if not self.kv_depth or self.indirect:
            return ""
        if not self.operation.writes and not reads_keys(self.path, self.kv_depth):
            return ""
        path = on_data_route(self.path, self.kv_depth)
        return "" if path == self.path else path

    def __repr__(self) -> str:
        return f"<AccessRequest {self.operation}>"


@dataclass(frozen=True, slots=True)
class Source:
    """A rule and the name of the policy that contains it. allows_slashes: in the values of its template."""

    policy: str
    rule: Rule
    allows_slashes: bool = False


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
    empty_key: str = ""
    """A restriction that one of the rules has without a value."""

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
    denials: the denials that apply. The first is `deciding`.
    overruled: the decision of the most specific rule, if a denial or an empty restriction has replaced it.
    """

    reason: Reason
    missing: Capability | None = None
    detail: str = ""
    deciding: MergedRules | None = field(default=None, repr=False)
    considered: tuple[MergedRules, ...] = field(default=(), repr=False)
    same_for_siblings: bool = field(default=False, repr=False)
    factors: tuple[Factor, ...] = field(default=(), repr=False)
    denials: tuple[MergedRules, ...] = field(default=(), repr=False)
    overruled: Decision | None = field(default=None, repr=False)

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


Filled = tuple[str | UnsafePattern | UnresolvedPattern | None, ...]
"""The templated patterns of some policies, rendered for one subject; None for a pattern that cannot be rendered."""


class Acl:
    """The compiled rules of a set of policies. Immutable.

    Each policy is compiled once. `union` combines compiled policies without compiling them again: their rules for one
    pattern are merged when a path matches it. Templated grants match nothing until `filled` renders them for a subject.
    Until then, templated denials are in `_unresolved`, where they match any value.

    A rule that is rendered with an unsafe value goes only into `_ceiling`, the rules as Vault would render them. A
    request must then be allowed both with and without those rules.

    weight: the worst-case cost of evaluating one path, in pattern segments. Patterns without a `+` are nearly free.
    folding_weight: the further cost of a caseless request, which is the number of patterns with upper case.
    unfilled: the templated rules that are not rendered, or whose grant is void because of an unsafe value.
    vault_mode: routes require the same capabilities as in Vault.
    is_loose: lists have Vault's precedence.
    """

    __slots__ = (
        "__weakref__",
        "_ceiling",
        "_denials",
        "_parts",
        "_template_prefixes",
        "_templated",
        "_unresolved",
        "folding_weight",
        "has_list_filters",
        "is_loose",
        "unfilled",
        "vault_mode",
        "weight",
    )

    def __init__(self, policies: Mapping[str, Sequence[Rule]], *, allows_slashes: bool = False) -> None:
        sources = [Source(name, rule, allows_slashes) for name, rules in policies.items() for rule in rules]
        plain = [(source.rule.pattern, source) for source in sources if source.rule.template is None]
        self._templated = self.unfilled = tuple(source for source in sources if source.rule.template is not None)
        self._template_prefixes = tuple(map(_find_literal_prefix, self._templated))
        self.vault_mode = False
        self.is_loose = False
        self.has_list_filters = any(source.rule.list_filter for source in sources)
        self._assemble(_compile(plain), _compile_unresolved(self.fill(None), self._templated), None)

    def _assemble(self, parts: tuple[_Compiled, ...], unresolved: tuple[_Compiled, ...], ceiling: Acl | None) -> None:
        """Set the compiled rules of a new instance, and what follows from them."""
        self._parts = parts
        self._unresolved = unresolved
        self._ceiling = ceiling
        denying = (*(ceiling or self)._parts, *unresolved)  # noqa: SLF001
        self._denials = tuple(part.denials for part in denying if part.denials is not None)
        self.weight: int = sum(part.weight for part in (*parts, *unresolved)) + (ceiling.weight if ceiling else 0)
        self.folding_weight = sum(len(part.mixed_case) for part in denying)

    def _with_rules(self, parts: tuple[_Compiled, ...], unresolved: tuple[_Compiled, ...], ceiling: Acl | None) -> Acl:
        acl = copy.copy(self)
        acl._assemble(parts, unresolved, ceiling)  # noqa: SLF001
        return acl

    @classmethod
    def union(cls, acls: Sequence[Acl], *, vault_mode: bool = False, strict: bool = False) -> Acl:
        """Combine compiled policies whose templates are not rendered. strict: see `Setting.strict_rules`."""
        union = cls({})
        union.vault_mode = vault_mode
        union.is_loose = vault_mode and not strict
        union._templated = union.unfilled = tuple(source for acl in acls for source in acl.unfilled)
        union._template_prefixes = tuple(prefix for acl in acls for prefix in acl._template_prefixes)  # noqa: SLF001
        union.has_list_filters = any(acl.has_list_filters for acl in acls)
        parts = tuple(part for acl in acls for part in acl._parts)  # noqa: SLF001
        union._assemble(parts, tuple(part for acl in acls for part in acl._unresolved), None)  # noqa: SLF001
        return union

    @property
    def has_denials(self) -> bool:
        """Whether any rule is a denial, even one whose template has no value."""
        return bool(self._denials)

    def depends_on_subject(self, access: AccessRequest) -> bool:
        """Return whether a templated rule might decide an access, or that to a sibling path, for any subject."""
        paths = [access.path, *filter(None, (access.data_path,))]
        prefixes: Sequence[str] = self._template_prefixes
        if access.caseless_depth:
            paths = [path.lower() for path in paths]
            prefixes = [prefix.lower() for prefix in prefixes]
        folders = (path[: path.rfind("/", 0, -1) + 1] for path in paths)
        return any(folder.startswith(prefix) or prefix.startswith(folder) for folder in folders for prefix in prefixes)

    def fill(self, subject: Subject | None, *, outside: str = "") -> Filled:
        """Render the templated patterns for a subject. The result is empty if there are none.

        outside: omit the patterns that can only match below this prefix.
        """
        return tuple(
            None if outside and prefix.startswith(outside) else _render(source, subject)
            for source, prefix in zip(self._templated, self._template_prefixes, strict=True)
        )

    def filled(self, patterns: Filled) -> Acl:
        """Return a copy that includes the rendered patterns from `fill`."""
        if not (any(patterns) or self._unresolved):
            return self
        pairs = list(zip(patterns, self._templated, strict=True))
        parts = self._parts + _compile([(pattern, source) for pattern, source in pairs if isinstance(pattern, str)])
        unsafe = [(pattern.pattern, source) for pattern, source in pairs if isinstance(pattern, UnsafePattern)]
        ceiling = self._with_rules(parts + _compile(unsafe), (), None) if unsafe else None
        acl = self._with_rules(parts, _compile_unresolved(patterns, self._templated), ceiling)
        acl.unfilled = tuple(
            source
            for pattern, source in pairs
            if pattern is None or not (isinstance(pattern, str) or Capability.DENY in source.rule.capabilities)
        )
        return acl

    def of(self, subject: Subject | None) -> Acl:
        """Return the rules rendered for a subject."""
        return self.filled(self.fill(subject)) if self._templated else self

    def decide(self, access: AccessRequest) -> Decision:
        """Return whether the rules allow the access, and why."""
        if depth := access.caseless_depth:
            folded = msgspec.structs.replace(access, path=lowercase_below(access.path, depth), caseless_depth=0)
            return self._fold(depth).decide(folded)
        considered = self._matching(access.path, access.operation)
        decision = self._decide_by_precedence(access, considered)
        if self._denials:
            decision = self._apply_denials(access, decision)
        if considered and considered[0].empty_key and not decision.denials:
            detail = f"the rule's {considered[0].empty_key} is empty: give it a value, or remove it"
            return replace(decision, reason=Reason.DENIED, missing=None, detail=detail, overruled=decision)
        return decision

    def _decide_by_precedence(self, access: AccessRequest, considered: tuple[MergedRules, ...]) -> Decision:
        if not considered:
            return Decision(Reason.NO_RULE, detail="no rule in the token's policies matches the path")
        granted = considered[0]
        reason, missing, detail = _evaluate(granted, access)
        same = (
            access.operation is not Operation.LIST
            and self.same_for_siblings(access.path, access.kv_depth)
            and not (self._denials and access.data_path)
        )
        return Decision(reason, missing, detail, granted, considered, same, factors=_required_factors(granted, access))

    def _apply_denials(self, access: AccessRequest, decision: Decision) -> Decision:
        """Return the decision of the most specific rule, or that of the denials that overrule it."""
        matching = self._find_denials(access.path, access.operation, access.kv_depth)
        denials = _without_exceptions(matching, decision.deciding, access.path)
        detail = _DENIES_ALL
        if not denials and decision.deciding is not None and (data_path := access.data_path):
            denials = self._find_protection(data_path, decision.deciding, access.kv_depth)
            detail = _DENIES_CHANGES
        if not (matching or denials):
            return decision
        applying = _distinct(denial.rules for denial in denials)
        considered = _distinct((*decision.considered, *(denial.rules for denial in matching)))
        if decision.reason is Reason.DENIED and decision.deciding is not None:
            return replace(decision, considered=considered, denials=_distinct((decision.deciding, *applying)))
        decision = replace(decision, considered=considered)
        if not applying:
            return decision
        considered = _distinct((applying[0], *considered))
        return Decision(Reason.DENIED, None, detail, applying[0], considered, denials=applying, overruled=decision)

    def _find_denials(self, path: str, operation: Operation, kv_depth: int) -> list[Denial[MergedRules]]:
        """Return the denials that match a path, the most specific first. For a list, `a/` also matches as `a`."""
        paths = (path, path[:-1]) if operation is Operation.LIST and path.endswith("/") else (path,)
        found = [denial for index in self._denials for one in paths for denial in index.find(one, kv_depth)]
        return sorted(found, key=lambda denial: priority(denial.pattern), reverse=True)

    def _find_protection(self, data_path: str, grant: MergedRules, kv_depth: int) -> list[Denial[MergedRules]]:
        """Return the denials of a secret's data that overrule the grant of another of its routes."""
        if not (matching := self._find_denials(data_path, Operation.READ, kv_depth)):
            return []
        deciding = next(iter(self._matching(data_path, Operation.READ)), None)
        denials = _without_exceptions(matching, deciding, data_path)
        return [denial for denial in denials if protects_secret(denial.pattern, grant.pattern, kv_depth)]

    def _fold(self, depth: int) -> Acl:
        """Return a copy that has each pattern in lower case after `depth` segments.

        It also keeps the written patterns. Those with upper case there cannot match a path that is folded alike.
        """
        if not self.folding_weight:
            return self
        parts, unresolved = (
            (*compiled, *(folded for part in compiled for folded in part.fold(depth)))
            for compiled in (self._parts, self._unresolved)
        )
        return self._with_rules(parts, unresolved, self._ceiling and self._ceiling._fold(depth))  # noqa: SLF001

    def first_segments(self) -> frozenset[str] | None:
        """Return the segments with which a granted path can begin, or None if a pattern has a wildcard there."""
        roots = [part.roots for part in self._parts if part.roots is not None]
        return frozenset[str]().union(*roots) if len(roots) == len(self._parts) else None

    def list_patterns(self) -> Iterator[tuple[str, bool]]:
        """Yield each pattern on which a decision can depend, as it was rendered, and whether it is a denial."""
        for part in (*(self._ceiling or self)._parts, *self._unresolved):  # noqa: SLF001
            for pattern, rules in part.granted.items():
                yield pattern, Capability.DENY in rules.capabilities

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

    def same_for_siblings(self, path: str, kv_depth: int) -> bool:
        """Return whether the same rules apply to reads of all siblings of a path that does not end in "/"."""
        parts = (self._ceiling or self)._parts_for(path)  # noqa: SLF001
        if not all(part.trie.same_for_siblings(path) for part in parts):
            return False
        return all(index.same_for_siblings(path, kv_depth) for index in self._denials)

    def _parts_for(self, path: str) -> Sequence[_Compiled]:
        """Return the policies that might match a path or its siblings, judging by its first segment."""
        first, slash, _ = path.partition("/")
        return [part for part in self._parts if part.roots is None or first in part.roots] if slash else self._parts

    def _exact(self, path: str) -> tuple[str, MergedRules] | None:
        matches = [part.granted[path] for part in self._parts if part.trie.exact(path) is not None]
        return (path, _merge(matches)) if matches else None


class _Compiled:
    """Rules indexed by pattern.

    roots: the first segments of all patterns; None if one of them has a wildcard.
    denials: None if there are none.
    mixed_case: the rules whose patterns have upper case.
    """

    __slots__ = ("_folded", "denials", "granted", "mixed_case", "roots", "trie", "weight")

    def __init__(self, rules: Sequence[tuple[str, Source]]) -> None:
        self.granted = _by_pattern((pattern, _single_rule(pattern, source)) for pattern, source in rules)
        segments = [pattern.split("/") for pattern in self.granted]
        roots = frozenset(names[0] for names in segments)
        self.roots = None if any(root == "+" or root.endswith("*") for root in roots) else roots
        self.weight = _POLICY_WEIGHT + sum(len(names) for names in segments if _has_branch(names))
        self.trie: Trie[MergedRules] = Trie()
        for pattern, granted in self.granted.items():
            self.trie.add(pattern, granted)
        denials = [pair for pair in self.granted.items() if Capability.DENY in pair[1].capabilities]
        self.denials = Denials(denials) if denials else None
        self.mixed_case = tuple(pair for pair in rules if pair[0] != pair[0].lower())
        self._folded: dict[int, tuple[_Compiled, ...]] = {}

    def fold(self, depth: int) -> tuple[_Compiled, ...]:
        """Return the rules whose patterns have upper case after `depth` segments, with lower case there."""
        if depth not in self._folded:
            triples = ((lowercase_below(pattern, depth), pattern, source) for pattern, source in self.mixed_case)
            self._folded[depth] = _compile([(lower, source) for lower, pattern, source in triples if lower != pattern])
        return self._folded[depth]


def _compile(rules: Sequence[tuple[str, Source]]) -> tuple[_Compiled, ...]:
    return (_Compiled(rules),) if rules else ()


def _compile_unresolved(patterns: Filled, sources: Sequence[Source]) -> tuple[_Compiled, ...]:
    pairs = zip(patterns, sources, strict=True)
    return _compile([(pattern.pattern, source) for pattern, source in pairs if isinstance(pattern, UnresolvedPattern)])


def _has_branch(segments: Sequence[str]) -> bool:
    """Return whether a pattern has a segment that is a wildcard for one segment, at least in a denial."""
    return "+" in segments or any(not folder or "*" in folder for folder in segments[:-1])


def _render(source: Source, subject: Subject | None) -> str | UnsafePattern | UnresolvedPattern | None:
    template = source.rule.template
    assert template is not None
    rendered = template.render(subject, slashes=source.allows_slashes)
    if rendered is None and Capability.DENY in source.rule.capabilities:
        return template.render_unresolved(subject)
    return rendered


def _find_literal_prefix(source: Source) -> str:
    """Return the text with which every path that a templated rule affects begins. A denial can affect other routes."""
    return "" if Capability.DENY in source.rule.capabilities else _LITERAL_END.split(source.rule.pattern, 1)[0]


def _without_exceptions(
    denials: list[Denial[MergedRules]], deciding: MergedRules | None, path: str
) -> list[Denial[MergedRules]]:
    """Return the denials of a path to which its deciding rule is no exception."""
    if deciding is None or Capability.DENY in deciding.capabilities:
        return denials
    return [denial for denial in denials if not is_exception(deciding.pattern, denial.pattern, path)]


def _distinct(rules: Iterable[MergedRules]) -> tuple[MergedRules, ...]:
    """Return the first rules for each pattern, in order."""
    first: dict[str, MergedRules] = {}
    for rule in rules:
        first.setdefault(rule.pattern, rule)
    return tuple(first.values())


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
        return Reason.DENIED, None, _DENIES_ALL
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
        empty_key=next(iter(rule.empty_keys), ""),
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
        empty_key=rule.empty_key or limit.empty_key,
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
        empty_key=max(rule.empty_key for rule in rules),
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

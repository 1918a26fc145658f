"""Finds policy rules that can never match, or that probably do not restrict what their author meant.

A write rejects a restriction that cannot take effect. A useless grant causes a warning, because Vault accepts it and it
does no harm, unless the node has `insecure_settings: forbid`.
"""

from collections.abc import Callable, Container, Iterator, Sequence
from itertools import islice

from holdfast.common import insecure
from holdfast.common.blank_lists import is_blank_list
from holdfast.common.empty_settings import EMPTY_SETTING, is_empty_setting
from holdfast.common.kv_paths import SECRET_ROUTES, KvPath
from holdfast.common.policy_denials import trim_pattern
from holdfast.common.policy_patterns import intersect, priority
from holdfast.core.identity_templates import UNKNOWN, Directive
from holdfast.core.policy.conditions import zone_of
from holdfast.core.policy.kv_paths import NOT_KV_PREFIXES
from holdfast.core.policy.rules import Capability, Rule
from holdfast.proto.errors import InvalidArgument
from holdfast.storage.paths import check_name

_PAIRS_MAX = 2000
"""The number of pairs of rules that are compared, on the event loop."""


def find_errors(
    rule: Rule, accessors: Container[str], kv_path: KvPath | None, patterns: Container[str]
) -> Iterator[str]:
    """Yield the reasons for which a write rejects a rule that parses.

    kv_path: the rule's pattern, if it is in a KV version 2 mount. patterns: those of all the policy's rules.
    """
    if rule.conditions is not None and any(zone_of(window.zone) is None for window in rule.conditions.windows):
        yield f"line {rule.line}: allowed_times contains an unknown time zone"
    if not rule.is_restriction:
        if insecure.is_forbidden():
            yield from (f"{insecure.FORBIDDEN}; {problem}" for problem in unmatchable_rules((rule,), accessors))
        return
    yield from unmatchable_rules((rule,), accessors)
    yield from empty_restrictions((rule,))
    # A policy that has both spellings serves a mount before and after its upgrade from version 1.
    if kv_path and kv_path.relative and not any(kv_path.with_route(route) in patterns for route in SECRET_ROUTES):
        yield from short_kv_paths((rule,), accessors, {rule.pattern: kv_path}.get)


def unmatchable_rules(rules: Sequence[Rule], accessors: Container[str]) -> Iterator[str]:
    """Yield a message for each rule that matches no request. accessors: those of the namespace's mounts."""
    for rule in rules:
        shape = rule.pattern if rule.template is None else rule.template.shape
        if rule.template is not None and UNKNOWN in rule.template.parts:
            yield (
                f"line {rule.line}: the rule can never match, because there is no such template: use a directive such"
                " as identity.entity.id or identity.entity.aliases.ACCESSOR.name"
            )
        elif trim_pattern(shape) != shape:
            yield f"line {rule.line}: the path has surrounding white space or an invisible character: remove it"
        elif "*" in shape[:-1]:  # Vault accepts this, and matches a literal asterisk
            yield (
                f'line {rule.line}: "*" is a wildcard only as the last character of the path: use "+" to match one'
                " whole segment"
            )
        elif not _is_possible_path(shape):
            yield (
                f'line {rule.line}: the path can never match, because it has an empty or overlong segment, ".", ".."'
                " or a control character"
            )
        elif rule.template is not None and any(
            isinstance(part, Directive) and part.kind == "aliases" and part.of not in accessors
            for part in rule.template.parts
        ):
            yield (
                f"line {rule.line}: the template can never match, because no auth method of this namespace has its"
                " mount accessor: use an accessor from `holdfast auth list`"
            )


def short_kv_paths(
    rules: Sequence[Rule], accessors: Container[str], find: Callable[[str], KvPath | None]
) -> Iterator[str]:
    """Yield a message for each rule that names KV version 2 secrets without a route, which only a denial may do."""
    for rule in rules:
        found = find(rule.pattern)
        if found is None or found.is_api_pattern or any(unmatchable_rules((rule,), accessors)):
            continue
        if Capability.DENY in rule.capabilities:
            continue
        if found.relative:
            yield (
                f"line {rule.line}: the rule matches no secret, because {found.mount} is a KV version 2 mount: use"
                f' "{found.with_route("data")}" for values, and "{found.with_route("metadata")}" for lists and history'
            )
        elif Capability.LIST in rule.capabilities:
            yield (
                f"line {rule.line}: the rule allows no list, because {found.mount} is a KV version 2 mount: use"
                f' "{found.with_route("metadata")}"'
            )


def weak_restrictions(rules: Sequence[Rule]) -> Iterator[str]:
    """Yield a message for each valid rule that denies less than it appears to."""
    for rule in rules:
        values = (value for denied in rule.denied.values() for value in denied if isinstance(value, str))
        if any(value == "*" or "*" in value[1:-1] for value in values):
            yield (
                f'line {rule.line}: in denied_parameters, a lone "*" or one inside a value is not a wildcard: use [] to'
                " deny every value"
            )


def empty_restrictions(rules: Sequence[Rule]) -> Iterator[str]:
    """Yield a message for each restriction that has an empty value, as a template leaves it for an unset variable."""
    for rule in rules:
        yield from (f"line {rule.line}: {key} {EMPTY_SETTING}" for key in rule.empty_keys)
        if any(map(is_blank_list, rule.pattern.split("/"))):
            yield f"line {rule.line}: a segment of the path {EMPTY_SETTING}"
        if any(map(is_empty_setting, rule.denied)):
            yield f"line {rule.line}: a name in denied_parameters {EMPTY_SETTING}"


def denied_empty_values(rules: Sequence[Rule]) -> Iterator[str]:
    """Yield a message for each rule that denies only an empty value of a parameter, which may be meant."""
    for rule in rules:
        if any(values and all(map(is_empty_setting, values)) for values in rule.denied.values()):
            yield f"line {rule.line}: denied_parameters denies only an empty value: use [] to deny every value"


def overridden_subscriptions(rules: Sequence[Rule]) -> dict[int, str]:
    """Return a message, by line, for each rule that allows reads but withholds the events that another rule grants."""
    granting = {rule.pattern: rule.line for rule in rules if Capability.SUBSCRIBE in rule.capabilities}
    pairs = (
        (rule, pattern)
        for rule in rules
        if Capability.READ in rule.capabilities and Capability.DENY not in rule.capabilities
        if rule.pattern not in granting and not rule.pattern.startswith(NOT_KV_PREFIXES)
        for pattern in granting
    )
    return {
        rule.line: f"line {rule.line}: the rule takes precedence over line {granting[pattern]}, so its paths send no"
        ' events, and a cache of them stays stale: add "list", "subscribe" and subscribe_event_types to it'
        for rule, pattern in islice(pairs, _PAIRS_MAX)
        if intersect(rule.pattern, pattern) and priority(rule.pattern) > priority(pattern)
    }


def _is_possible_path(pattern: str) -> bool:
    *folders, last = pattern.split("/")
    try:
        for segment in (*folders, last or "list"):  # a list path ends in "/"
            check_name(segment)
    except InvalidArgument:
        return False
    return True

"""Finds policy rules that can never match, or that probably do not restrict what their author meant.

Vault accepts such rules, so they cause warnings. `insecure_settings: forbid` rejects a rule that can never match.
"""

from collections.abc import Callable, Container, Iterator, Sequence
from itertools import islice

from holdfast.common.blank_lists import is_blank_list
from holdfast.common.empty_settings import EMPTY_SETTING, is_empty_setting
from holdfast.common.kv_paths import KvPath
from holdfast.core.identity_templates import UNKNOWN, Directive
from holdfast.core.policy.acl import AccessRequest, Acl
from holdfast.core.policy.effects import NOT_GRANTING
from holdfast.core.policy.kv_paths import NOT_KV_PREFIXES
from holdfast.core.policy.patterns import intersect, priority
from holdfast.core.policy.rules import Capability, Rule
from holdfast.core.request import Operation
from holdfast.proto.errors import InvalidArgument
from holdfast.storage.paths import check_name

_PAIRS_MAX = 2000
"""The number of pairs of rules that are compared, on the event loop."""

_FOLDERS_MAX = 50
"""The number of denied folders whose list is evaluated, on the event loop."""


def unmatchable_rules(rules: Sequence[Rule], accessors: Container[str]) -> Iterator[str]:
    """Yield a message for each rule that matches no request. accessors: those of the namespace's mounts."""
    for rule in rules:
        shape = rule.pattern if rule.template is None else rule.template.shape
        if rule.template is not None and UNKNOWN in rule.template.parts:
            yield (
                f"line {rule.line}: the rule can never match, because there is no such template: use a directive such"
                " as identity.entity.id or identity.entity.aliases.ACCESSOR.name"
            )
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
    """Yield a message for each rule that names KV version 2 secrets without a route such as `data/`."""
    for rule in rules:
        found = find(rule.pattern)
        if found is None or found.is_api_pattern or any(unmatchable_rules((rule,), accessors)):
            continue
        if found.relative:
            verb = "denies" if Capability.DENY in rule.capabilities else "matches"
            yield (
                f"line {rule.line}: the rule {verb} no secret, because {found.mount} is a KV version 2 mount: use"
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
        if rule.template is not None and Capability.DENY in rule.capabilities:
            yield f"line {rule.line}: a templated deny rule denies nothing to a token for which it cannot be resolved"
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


def listable_denied_folders(rules: Sequence[Rule]) -> dict[int, str]:
    """Return a message, by line, for each deny rule on a folder whose list Vault's precedence lets another rule grant.

    That precedence applies in Vault mode without `strict_rules`.
    """
    denials = [rule for rule in rules if Capability.DENY in rule.capabilities and rule.pattern.endswith("/*")]
    if not denials:
        return {}
    acl = Acl({"": rules})
    shapes = tuple(source.rule.template.shape if source.rule.template else None for source in acl.unfilled)
    loose, strict = (Acl.union([acl], vault_mode=True, strict=is_strict).filled(shapes) for is_strict in (False, True))
    messages = {}
    for rule in denials[:_FOLDERS_MAX]:
        shape = rule.pattern if rule.template is None else rule.template.shape
        access = AccessRequest(shape.removesuffix("*").replace("+", "x"), Operation.LIST)
        decision = loose.decide(access)
        if decision.deciding and decision.reason not in NOT_GRANTING and strict.decide(access).reason in NOT_GRANTING:
            messages[rule.line] = (
                f"line {rule.line}: the rule does not hide the names in its folder, because in Vault mode line"
                f' {decision.deciding.sources[0].rule.line} decides that list: also deny the path without "/*", or'
                " turn on strict_rules"
            )
    return messages


def _is_possible_path(pattern: str) -> bool:
    *folders, last = pattern.split("/")
    try:
        for segment in (*folders, last or "list"):  # a list path ends in "/"
            check_name(segment)
    except InvalidArgument:
        return False
    return True

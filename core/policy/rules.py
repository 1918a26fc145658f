"""Parses policy documents into rules, with Vault's semantics (see "Policies" in its documentation).

A rule grants capabilities on a path pattern, in which a trailing `*` matches anything and a `+` segment matches one
segment. It may also constrain request parameters and wrapping TTLs.
"""

import enum
import math
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from holdfast.common.empty_settings import is_empty_setting
from holdfast.common.hcl import Body, HclError, Lines, Value, parse, reject
from holdfast.common.policy_outline import LEGACY_POLICIES, LIST_FILTER_KEY, OFF_IF_EMPTY, body_of, path_blocks
from holdfast.core import identity_templates as templates
from holdfast.core.identity_templates import Template
from holdfast.core.plugin import Duration
from holdfast.core.policy import conditions
from holdfast.core.policy.conditions import Conditions
from holdfast.core.policy.list_filter import ListFilter, read_list_filter
from holdfast.core.request import PATH_BYTES_MAX
from holdfast.proto.errors import InvalidArgument

RULES_MAX = 10_000
"""The maximum number of rules in a policy."""

NO_NAMES = frozenset[str]()
"""The empty set that all rules share. Each new one would take 216 bytes of the cache."""


class Capability(enum.StrEnum):
    """A permission that a rule grants. DENY overrides all others."""

    CREATE = "create"
    READ = "read"
    UPDATE = "update"
    PATCH = "patch"
    DELETE = "delete"
    LIST = "list"
    SUDO = "sudo"
    SUBSCRIBE = "subscribe"
    DENY = "deny"


Allowed = Mapping[str, tuple[Any, ...]]
"""The allowed (or denied) values of each parameter, by lowercase name. An empty tuple matches every value."""


@dataclass(frozen=True, slots=True)
class Rule:
    """One `path` block.

    pattern: as written, without a leading slash.
    allowed: None if the rule has no `allowed_parameters`.
    min_wrapping_s, max_wrapping_s: 0 for no limit.
    line: the line in the policy document, from 1.
    template: the parsed pattern, if it contains `{{...}}`.
    conditions: the network, time, MFA and approval conditions, or None.
    ignored: the keys and capabilities in the rule that Vault knows and that have no effect here.
    empty_keys: the restrictions whose values are empty. The rule then allows nothing.
    event_types: the globs of `subscribe_event_types`, or None if the rule lacks that key.
    """

    pattern: str = field(repr=False)
    capabilities: frozenset[Capability]
    allowed: Allowed | None = field(default=None, repr=False)
    denied: Allowed = field(default_factory=dict, repr=False)
    required: frozenset[str] = field(default=frozenset(), repr=False)
    min_wrapping_s: int = 0
    max_wrapping_s: int = 0
    line: int = 0
    template: Template | None = field(default=None, repr=False)
    conditions: Conditions | None = None
    ignored: frozenset[str] = frozenset()
    list_filter: ListFilter | None = None
    event_types: frozenset[str] | None = None
    empty_keys: tuple[str, ...] = ()

    @property
    def is_restriction(self) -> bool:
        """Whether the rule is a denial, or has constraints, wrapping limits, a list filter or conditions."""
        limits = self.allowed, self.denied, self.required, self.min_wrapping_s, self.max_wrapping_s, self.empty_keys
        return Capability.DENY in self.capabilities or any((*limits, self.list_filter, self.conditions))


def read(text: str) -> tuple[Rule, ...]:
    """Parse an HCL or JSON policy into rules, in document order. Raises InvalidArgument with the line and column."""
    try:
        return tuple(_rules(text))
    except HclError as error:
        raise error.located(text) from None


def _rules(text: str) -> list[Rule]:
    rules: list[Rule] = []
    lines = Lines(text)
    for item in parse(text).items:
        if item.key == "name":  # ignored, as in Vault
            continue
        if item.key != "path":
            reject(item.at, 'a policy consists of blocks: path "..." { ... }')
        for pattern, at, body in path_blocks(item):
            rules.append(_rule(pattern, at, body, lines))
            if len(rules) > RULES_MAX:
                reject(at, f"the policy has over {RULES_MAX} rules: split it")
    return rules


def _rule(pattern: str, at: int, body: Body, lines: Lines) -> Rule:
    fields: dict[str, Value] = {}
    for item in body.items:
        if item.labels or item.key not in _RULE_KEYS:
            reject(item.at, f"unknown key in a rule; the valid keys are {', '.join(sorted(_RULE_KEYS))}")
        if item.key in fields:
            reject(item.at, f"{item.key} is set twice in this rule")
        fields[item.key] = item.value
    pattern, template = _pattern(pattern, at)
    capabilities = _capabilities(fields)
    rule = Rule(
        pattern=pattern,
        template=template,
        capabilities=capabilities,
        conditions=conditions.read(fields, capabilities - {Capability.SUBSCRIBE}),
        list_filter=read_list_filter(fields.get(LIST_FILTER_KEY), pattern, is_listable=Capability.LIST in capabilities),
        allowed=_parameters(fields["allowed_parameters"]) if "allowed_parameters" in fields else None,
        denied=_parameters(fields["denied_parameters"]) if "denied_parameters" in fields else {},
        required=frozenset(
            _text(value).lower() for value in _list(fields.get("required_parameters"), "required_parameters")
        )
        or NO_NAMES,
        min_wrapping_s=_duration(fields.get("min_wrapping_ttl"), "min_wrapping_ttl"),
        max_wrapping_s=_duration(fields.get("max_wrapping_ttl"), "max_wrapping_ttl"),
        event_types=_event_types(fields.get("subscribe_event_types")),
        empty_keys=tuple(key for key in OFF_IF_EMPTY if key in fields and is_empty_setting(fields[key].value)),
        line=lines.line_and_column(at)[0],
        ignored=_IGNORED_KEYS.intersection(fields)
        | _IGNORED_CAPABILITIES.intersection(map(_text, _list(fields.get("capabilities"), "capabilities")))
        or NO_NAMES,
    )
    if rule.max_wrapping_s and rule.min_wrapping_s > rule.max_wrapping_s:
        reject(fields["max_wrapping_ttl"].at, "max_wrapping_ttl is less than min_wrapping_ttl")
    return rule


_DURATION = Duration("A bound on the TTL of the wrapping token that a request may ask for.")

_IGNORED_KEYS = frozenset(("comment",))
_IGNORED_CAPABILITIES = frozenset(("recover", "scan"))
"""Capabilities for features that only Vault or OpenBao has. They only grant access, so ignoring them is safe."""

_RULE_KEYS = frozenset(
    (
        "capabilities",
        "policy",
        "allowed_parameters",
        "denied_parameters",
        "required_parameters",
        "min_wrapping_ttl",
        "max_wrapping_ttl",
        "subscribe_event_types",
        LIST_FILTER_KEY,
        *_IGNORED_KEYS,
        *conditions.MEMBERS,
    )
)


def _legacy_capabilities(value: Value) -> frozenset[Capability]:
    capabilities = LEGACY_POLICIES.get(_text(value))
    if capabilities is None:
        reject(value.at, f'invalid value for "policy"; the valid values are {", ".join(LEGACY_POLICIES)}')
    return frozenset(map(Capability, capabilities))


def _pattern(pattern: str, at: int) -> tuple[str, Template | None]:
    pattern = pattern.removeprefix("/")
    if not pattern:
        reject(at, 'a rule needs a path, such as "secret/data/myapp/*"')
    if len(pattern.encode(errors="surrogatepass")) > PATH_BYTES_MAX:
        reject(at, f"the path is over {PATH_BYTES_MAX} bytes long")
    try:
        template = templates.parse(pattern, unknown=templates.UNKNOWN)
    except ValueError as error:
        reject(at, str(error))
    shape = pattern if template is None else template.shape
    if shape.endswith("+*"):
        reject(at, 'the path ends in "+*": end it in "+" or "+/*"')
    return pattern, template


def _capabilities(fields: Mapping[str, Value]) -> frozenset[Capability]:
    capabilities = set(_legacy_capabilities(fields["policy"]) if "policy" in fields else ())
    for item in _list(fields.get("capabilities"), "capabilities"):
        if _text(item) in _IGNORED_CAPABILITIES:
            continue
        try:
            capabilities.add(Capability(_text(item)))
        except ValueError:
            reject(item.at, f"no such capability; the valid capabilities are {', '.join(Capability)}")
    # deny overrides all other capabilities
    return frozenset((Capability.DENY,)) if Capability.DENY in capabilities else frozenset(capabilities)


def _event_types(value: Value | None) -> frozenset[str] | None:
    """Earlier releases stored policies with any value here, so one that is not text grants nothing but is valid."""
    if value is None:
        return None
    items = value.value if isinstance(value.value, list) else [value]
    return frozenset(item.value for item in items if isinstance(item.value, str))


def _parameters(value: Value) -> Allowed:
    parameters: dict[str, tuple[Any, ...]] = {}
    for item in body_of(value).items:
        if item.labels:
            reject(item.at, "expected a parameter and the list of its values")
        name = item.key.lower()
        if name in parameters:
            reject(item.at, "this parameter is listed twice")
        parameters[name] = tuple(_plain(element) for element in _list(item.value, "a parameter's values"))
    return parameters


def _plain(value: Value) -> Any:
    if isinstance(value.value, Body):
        return {item.key: _plain(item.value) for item in value.value.items}
    if isinstance(value.value, list):
        return [_plain(item) for item in value.value]
    if isinstance(value.value, float) and not math.isfinite(value.value):
        reject(value.at, "this number is too large")
    return value.value


def _list(value: Value | None, what: str) -> list[Value]:
    if value is None:
        return []
    if not isinstance(value.value, list):
        reject(value.at, f'{what} must be a list, such as ["a", "b"]')
    return value.value


def _text(value: Value) -> str:
    if not isinstance(value.value, str):
        reject(value.at, "expected a quoted string")
    return value.value


def _duration(value: Value | None, name: str) -> int:
    if value is None:
        return 0
    try:
        return int(_DURATION.read(value.value, name))
    except InvalidArgument:
        reject(value.at, f'{name} must be a duration, such as "90s" or "1h"')

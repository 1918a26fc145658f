"""The `path` blocks of a policy document. The node validates them; a check of another cluster needs only an outline."""

import re
from typing import NamedTuple

from holdfast.common.empty_settings import is_empty_setting
from holdfast.common.hcl import Body, HclError, Item, Lines, Value, parse, reject
from holdfast.common.policy_denials import UNRESOLVED, read_denial

ALLOW_SLASHES = "allow_slashes_in_identity_templates"
"""OpenBao's name for the parameter of a policy."""

LIST_FILTER_KEY = "list_scan_response_keys_filter_path"
"""OpenBao's name for the key in a rule."""

OFF_IF_EMPTY = ("min_wrapping_ttl", "max_wrapping_ttl", LIST_FILTER_KEY)
"""The restrictions that Vault or OpenBao reads as omitted if they are empty."""

LEGACY_POLICIES = {
    "deny": ("deny",),
    "read": ("read", "list"),
    "write": ("create", "read", "update", "delete", "list"),
    "sudo": ("create", "read", "update", "delete", "list", "sudo"),
}
"""The capabilities that the legacy `policy = "..."` key grants (ParseACLPolicy in vault/policy.go)."""

DIRECTIVE = re.compile(r"\{\{[^}]*\}\}")

_GRANTING_KEYS = frozenset(("capabilities", "policy", "subscribe_event_types", "comment"))


class Outline(NamedTuple):
    """A rule, without the details of its constraints."""

    pattern: str
    line: int
    capabilities: frozenset[str]
    has_constraints: bool
    """Parameter constraints, wrapping limits, a list filter or conditions."""
    empty_key: str
    """One of OFF_IF_EMPTY that is empty, or ""."""
    required: frozenset[str]
    """The names in `required_parameters`, in lower case."""
    limited: frozenset[str]
    """The names for which `allowed_parameters` lists values, in lower case."""

    @property
    def is_denial(self) -> bool:
        """Whether the rule has `deny`, which overrides its other capabilities."""
        return "deny" in self.capabilities


def read_outline(text: str) -> list[Outline]:
    """Return the rules of a policy. A document that cannot be parsed has none."""
    lines = Lines(text)
    try:
        blocks = [block for item in parse(text).items if item.key == "path" for block in path_blocks(item)]
    except HclError:
        return []
    return [_outline(pattern, lines.line_and_column(at)[0], body) for pattern, at, body in blocks]


def _outline(pattern: str, line: int, body: Body) -> Outline:
    fields = {item.key: item.value.value for item in body.items}
    capabilities = _read_texts(fields.get("capabilities"))
    allowed = fields.get("allowed_parameters")
    choices = allowed.items if isinstance(allowed, Body) else ()
    return Outline(
        pattern=pattern.removeprefix("/"),
        line=line,
        capabilities=frozenset(capabilities.union(LEGACY_POLICIES.get(str(fields.get("policy")), ()))),
        has_constraints=not fields.keys() <= _GRANTING_KEYS,
        empty_key=next((key for key in OFF_IF_EMPTY if key in fields and is_empty_setting(fields[key])), ""),
        required=frozenset(name.lower() for name in _read_texts(fields.get("required_parameters"))),
        limited=frozenset(item.key.lower() for item in choices if item.value.value),
    )


def _read_texts(listed: object) -> set[str]:
    return {str(one.value) for one in listed} if isinstance(listed, list) else set()


def widest_pattern(pattern: str) -> str:
    """Return a pattern that matches whatever a rule can affect, for any caller."""
    return read_denial(DIRECTIVE.sub(UNRESOLVED, pattern))


def path_blocks(item: Item) -> list[tuple[str, int, Body]]:
    """Return each pattern of a `path` item, with its offset and its body. Raises HclError.

    The forms are `path "x" {...}`, and JSON's `"path": {"x": {...}, ...}` and `"path": [{"x": {...}}, ...]`.
    """
    if item.labels:
        if len(item.labels) > 1:
            reject(item.at, 'a rule must have exactly one path: path "..." { ... }')
        return [(item.labels[0], item.at, body_of(item.value))]
    values = item.value.value if isinstance(item.value.value, list) else [item.value]
    return [(inner.key, inner.at, body_of(inner.value)) for value in values for inner in body_of(value).items]


def body_of(value: Value) -> Body:
    """Return a value that must be a block. Raises HclError."""
    if not isinstance(value.value, Body):
        reject(value.at, 'expected "{"')
    return value.value

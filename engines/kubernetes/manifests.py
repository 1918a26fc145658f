"""Parsing of the RBAC rules that roles store as JSON or YAML. No I/O."""

from dataclasses import dataclass
from typing import Any, ClassVar

from holdfast.common.kubernetes_rules import RULE_FIELDS
from holdfast.common.spelling import find_intended
from holdfast.core.plugin import Text
from holdfast.core.plugin.helpers.label_selectors import expand_json_tabs, parse_document
from holdfast.proto.errors import InvalidArgument


@dataclass(frozen=True, kw_only=True)
class Rules(Text):
    """A parameter with RBAC rules: a JSON or YAML string of the form {"rules": [...]}."""

    bytes_max: int = 16 * 1024
    kind: ClassVar[str] = "rules in JSON or YAML"

    def read(self, value: Any, name: str) -> Any:
        """Validate the string and return it, with spaces for the tabs of JSON."""
        text = expand_json_tabs(super().read(value, name))
        if text and not parse_rules(text):
            raise InvalidArgument(
                f'{name} must be {{"rules": [...]}}, as in a Kubernetes Role',
                field=name,
            )
        if unknown := [str(key) for rule in parse_rules(text) for key in rule if key not in RULE_FIELDS]:
            intended = find_intended(unknown[0], RULE_FIELDS)
            advice = f"did you mean {intended}?" if intended else f"use only {', '.join(RULE_FIELDS)}"
            raise InvalidArgument(
                f"{name} has a field that Kubernetes ignores, so tokens could get more access than intended: {advice}",
                field=name,
            )
        return text


def parse_rules(text: str) -> list[dict[str, Any]]:
    """Return the RBAC rules in the document, or an empty list if they are missing or invalid."""
    document = parse_document(text)
    rules = document.get("rules") if isinstance(document, dict) else None
    valid = isinstance(rules, list) and all(isinstance(rule, dict) and rule.get("verbs") for rule in rules)
    return [_normalize_case(rule) for rule in rules] if valid and rules else []


def _normalize_case(rule: dict[str, Any]) -> dict[str, Any]:
    """Field names are case-insensitive in Vault, but not in the API server. An exact name takes precedence."""
    missing = {name.lower(): name for name in RULE_FIELDS if name not in rule}
    return {missing.get(str(name).lower(), name): value for name, value in rule.items()}

"""Parsing of the RBAC rules that roles store as JSON or YAML. No I/O."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, ClassVar

from holdfast.core.plugin import Text
from holdfast.core.plugin.helpers.label_selectors import parse_document
from holdfast.proto.errors import InvalidArgument


@dataclass(frozen=True, kw_only=True)
class Rules(Text):
    """A parameter with RBAC rules: a JSON or YAML string of the form {"rules": [...]}."""

    bytes_max: int = 16 * 1024
    kind: ClassVar[str] = "rules in JSON or YAML"

    def read(self, value: Any, name: str) -> Any:
        """Validate the string and return it unchanged."""
        text = super().read(value, name)
        if text and not parse_rules(text):
            raise InvalidArgument(
                f'{name} must be {{"rules": [...]}}, as in a Kubernetes Role',
                field=name,
            )
        return text


def parse_rules(text: str) -> list[dict[str, Any]]:
    """Return the RBAC rules in the document, or an empty list if they are missing or invalid."""
    document = parse_document(text)
    rules = document.get("rules") if isinstance(document, dict) else None
    valid = isinstance(rules, list) and all(isinstance(rule, dict) and rule.get("verbs") for rule in rules)
    return rules if valid and rules else []

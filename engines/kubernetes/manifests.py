"""Parts of Kubernetes' objects that roles hold as text, JSON or YAML: rules and label selectors. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, ClassVar

import yaml

from holdfast.core.plugin import Text
from holdfast.proto.errors import InvalidArgument

_OPERATORS = {
    "In": lambda value, values: value in values,
    "NotIn": lambda value, values: value not in values,
    "Exists": lambda value, values: value is not None,  # noqa: ARG005
    "DoesNotExist": lambda value, values: value is None,  # noqa: ARG005
}


def parsed(text: str) -> Any:
    """What a text says; None for what is neither JSON nor YAML. Aliases are refused: a few lines of them say
    gigabytes."""
    try:
        if any(isinstance(event, yaml.AliasEvent) for event in yaml.parse(text, yaml.SafeLoader)):
            return None
        return yaml.safe_load(text)
    except (yaml.YAMLError, ValueError, RecursionError):
        return None


@dataclass(frozen=True, kw_only=True)
class Rules(Text):
    """The rules of a role: {"rules": [...]}, as text."""

    bytes_max: int = 16 * 1024
    kind: ClassVar[str] = "rules in JSON or YAML"

    def read(self, value: Any, name: str) -> Any:
        """See Field: a str."""
        text = super().read(value, name)
        if text and not rules_of(text):
            raise InvalidArgument(
                f'{name} must be {{"rules": [...]}}, as in a Kubernetes Role',
                field=name,
            )
        return text


def rules_of(text: str) -> list[dict[str, Any]]:
    """The rules; none for what has none."""
    found = parsed(text)
    rules = found.get("rules") if isinstance(found, dict) else None
    good = isinstance(rules, list) and all(isinstance(rule, dict) and rule.get("verbs") for rule in rules)
    return rules if good and rules else []


@dataclass(frozen=True, kw_only=True)
class Selector(Text):
    """A label selector: matchLabels and matchExpressions, as text."""

    bytes_max: int = 16 * 1024
    kind: ClassVar[str] = "label selector in JSON or YAML"

    def read(self, value: Any, name: str) -> Any:
        """See Field: a str."""
        text = super().read(value, name)
        try:
            _ = text and selects(text, {})
        except (ValueError, TypeError, KeyError, AttributeError):
            raise InvalidArgument(
                f'{name} must be a label selector such as {{"matchLabels": {{"tier": "web"}}}}', field=name
            ) from None
        return text


def selects(text: str, labels: Mapping[str, str]) -> bool:
    """Whether a selector takes something with these labels. Raises ValueError and the like for what is none."""
    selector = parsed(text)
    if not isinstance(selector, dict) or not selector or selector.keys() - {"matchLabels", "matchExpressions"}:
        raise ValueError("no selector")
    taken = [labels.get(name) == value for name, value in (selector.get("matchLabels") or {}).items()]
    taken += [
        _OPERATORS[one["operator"]](labels.get(one["key"]), tuple(one.get("values") or ()))
        for one in selector.get("matchExpressions") or ()
    ]
    return all(taken)

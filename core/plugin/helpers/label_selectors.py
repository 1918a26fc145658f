"""Kubernetes label selectors in JSON or YAML, for the Kubernetes secrets engine and auth method. No I/O."""

import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, ClassVar

import yaml

from holdfast.common.yaml_loader import BoundedLoader, load_yaml
from holdfast.core.plugin import Text
from holdfast.proto.errors import InvalidArgument

_OPERATORS = {
    "In": lambda value, values: value in values,
    "NotIn": lambda value, values: value not in values,
    "Exists": lambda value, values: value is not None,  # noqa: ARG005
    "DoesNotExist": lambda value, values: value is None,  # noqa: ARG005
}


class _NoAliasLoader(BoundedLoader):
    def fetch_alias(self) -> None:
        raise yaml.YAMLError("aliases are not supported")


def parse_document(text: str) -> Any:
    """Parse JSON or YAML, returning None if it is invalid. YAML aliases are rejected: a few can expand to gigabytes."""
    try:
        return load_yaml(text, _NoAliasLoader)
    except yaml.YAMLError:
        return None


def expand_json_tabs(text: str) -> str:
    """Replace the tabs of valid JSON with spaces, because `parse_document` rejects them. Other text is unchanged."""
    try:
        json.loads(text)
    except ValueError, RecursionError:
        return text
    return text.replace("\t", " ")


@dataclass(frozen=True, kw_only=True)
class Selector(Text):
    """A label selector parameter: a JSON or YAML string with matchLabels and matchExpressions."""

    bytes_max: int = 16 * 1024
    kind: ClassVar[str] = "label selector in JSON or YAML"

    def read(self, value: Any, name: str) -> Any:
        """Validate the string and return it, with spaces for the tabs of JSON."""
        text = expand_json_tabs(super().read(value, name))
        try:
            if text:
                matches_selector(text, {})
                _check_selector(parse_document(text))
        except ValueError, TypeError, KeyError, AttributeError:
            raise InvalidArgument(
                f'{name} must be a label selector such as {{"matchLabels": {{"tier": "web"}}}}, with strings as values',
                field=name,
            ) from None
        return text


def _check_selector(selector: Mapping[str, Any]) -> None:
    """Raise ValueError for a term that Kubernetes rejects, because it would match no namespace or every namespace."""
    values = list((selector.get("matchLabels") or {}).values())
    for expression in selector.get("matchExpressions") or ():
        listed = expression.get("values") or []
        if not isinstance(listed, list) or bool(listed) != (expression["operator"] in ("In", "NotIn")):
            raise ValueError("In and NotIn need a list of values, and the other operators take none")
        values += [expression["key"], *listed]
    if not all(isinstance(value, str) for value in values):
        raise ValueError("label keys and values must be strings")


def matches_selector(text: str, labels: Mapping[str, str]) -> bool:
    """Return whether the labels match the selector. Raises ValueError or a similar error for an invalid selector."""
    selector = parse_document(text)
    if not isinstance(selector, dict) or not selector or selector.keys() - {"matchLabels", "matchExpressions"}:
        raise ValueError("no selector")
    matches = [labels.get(name) == value for name, value in (selector.get("matchLabels") or {}).items()]
    matches += [
        _OPERATORS[expression["operator"]](labels.get(expression["key"]), tuple(expression.get("values") or ()))
        for expression in selector.get("matchExpressions") or ()
    ]
    return all(matches)

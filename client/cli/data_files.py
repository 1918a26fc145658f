"""Reads a whole dotenv or YAML file as the data of a request. Errors never quote a value."""

from __future__ import annotations

import re
from typing import Any

import yaml

from holdfast.client.local_errors import LocalError
from holdfast.client.scanning.formats import parse_settings
from holdfast.common import json_codec

_JSON_LITERAL = re.compile(r"true|false|null|-?(0|[1-9][0-9]*)(\.[0-9]+)?")
_STANDARD_TAG = "tag:yaml.org,2002:"


def parse_dotenv(text: str, source: str) -> dict[str, Any]:
    """Return the variables of a dotenv file. Raises LocalError for a line that programs read differently."""
    settings = parse_settings(text, ".env") or []
    covered: set[int] = set()
    line, position = 1, 0
    for setting in settings:
        line, position = line + text.count("\n", position, setting.start), setting.start
        if setting.ambiguity:
            raise LocalError(f"{source}, line {line}: the value is ambiguous: {setting.ambiguity}.", field="data")
        covered.update(range(line, line + text.count("\n", setting.start, setting.end) + 1))
    for number, content in enumerate(text.split("\n"), 1):
        if number not in covered and content.strip() and not content.lstrip().startswith("#"):
            raise LocalError(f"{source}, line {number}: expected NAME=VALUE.", field="data")
    return {setting.name: setting.value for setting in settings}


def parse_yaml(text: str, source: str) -> dict[str, Any]:
    """Return the mapping in a YAML file. Raises LocalError.

    Only what JSON would also read as a number, a boolean or null is not a string, so `no` and `0123` stay as written.
    """
    visited: set[int] = set()

    def convert(node: yaml.Node) -> Any:
        where = f"{source}, line {node.start_mark.line + 1}"
        kind = node.tag.removeprefix(_STANDARD_TAG)
        if id(node) in visited or kind in (node.tag, "merge", "binary"):
            raise LocalError(f"{where}: aliases, merges and tags are not supported.", field="data")
        visited.add(id(node))
        if isinstance(node, yaml.SequenceNode):
            return [convert(element) for element in node.value]
        if isinstance(node, yaml.ScalarNode):
            is_literal = kind != "str" and _JSON_LITERAL.fullmatch(node.value)
            return json_codec.loads(node.value) if is_literal else node.value
        mapping = {key.value: convert(value) for key, value in node.value if not isinstance(convert(key), list | dict)}
        if len(mapping) != len(node.value):
            raise LocalError(f"{where}: a key is repeated, or is not a string.", field="data")
        return mapping

    try:
        document = yaml.compose(text, yaml.SafeLoader)
        if not isinstance(document, yaml.MappingNode):
            raise LocalError(f"{source} must contain a YAML mapping.", field="data")
        return dict(convert(document))
    except (yaml.YAMLError, RecursionError):
        raise LocalError(f"{source} is not a single valid YAML document.", field="data") from None

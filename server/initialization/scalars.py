"""Keeps YAML from rewriting the identifiers, versions and passwords in declared requests, which have no schema."""

import re

import yaml

_TAG = "tag:yaml.org,2002:"
_INTEGER = re.compile(r"0|-?[1-9][0-9]*|-?[1-9][0-9]{0,2}(_[0-9]{3})+")
"""Thousands separators mark a quantity, such as a TTL of 86_400, which a request would reject as text."""
_FRACTION = re.compile(r"-?(0|[1-9][0-9]*)\.[0-9]+")
_WITH_EXPONENT = re.compile(r"-?[0-9]\.[0-9]+e[-+][0-9]+")


def keep_text(node: yaml.Node, path: tuple[str, ...] = ("initialize", "requests")) -> yaml.Node:
    """Return a copy in which each number or date below `path` is text, unless it keeps its digits when printed."""
    if isinstance(node, yaml.SequenceNode):
        elements = [keep_text(element, path) for element in node.value]
        return yaml.SequenceNode(node.tag, elements, node.start_mark, node.end_mark)
    if isinstance(node, yaml.MappingNode):
        pairs = [(key, _keep_in_value(key, value, path)) for key, value in node.value]
        return yaml.MappingNode(node.tag, pairs, node.start_mark, node.end_mark)
    if path or not _is_rewritten(node.tag.removeprefix(_TAG), node.value):
        return node
    return yaml.ScalarNode(f"{_TAG}str", node.value, node.start_mark, node.end_mark)


def _keep_in_value(key: yaml.Node, value: yaml.Node, path: tuple[str, ...]) -> yaml.Node:
    if not path or key.tag == f"{_TAG}merge":
        return keep_text(value, path)
    return keep_text(value, path[1:]) if key.value == path[0] else value


def _is_rewritten(kind: str, text: str) -> bool:
    if kind == "int":
        return not _INTEGER.fullmatch(text)
    if kind != "float":
        return kind == "timestamp"
    if _FRACTION.fullmatch(text):
        return repr(float(text)) != text
    return not _WITH_EXPONENT.fullmatch(text)  # programs write very large and very small numbers so

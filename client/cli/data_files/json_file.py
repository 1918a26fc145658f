"""Reads a JSON object exactly."""

import json
import re
from typing import Any

from holdfast.client.cli.data_files.errors import DUPLICATE_KEY, error_at
from holdfast.client.local_errors import LocalError
from holdfast.common import json_codec

_TOKEN = re.compile(r'(?P<string>"(?:[^"\\]++|\\.)*+")(?P<colon>\s*:)?|[{}]|NaN|Infinity')


def parse_json(text: str, source: str) -> dict[str, Any]:
    """Return the object in a JSON file. Raises LocalError, also for a duplicate key."""
    try:
        value = json_codec.loads(text)
    except json.JSONDecodeError as problem:
        raise LocalError(
            f"{source} is not valid JSON (line {problem.lineno}, column {problem.colno}). JSON needs straight double"
            " quotes, and allows no comments and no trailing commas.",
            field="data",
        ) from None
    except ValueError, RecursionError:
        raise LocalError(f"{source} is nested too deeply, or has too long a number.", field="data") from None
    if not isinstance(value, dict):
        raise LocalError(f"{source} must contain a JSON object.", field="data")
    open_objects: list[set[str]] = []
    for token in _TOKEN.finditer(text):
        if token[0] == "{":
            open_objects.append(set())
        elif token[0] == "}":
            open_objects.pop()
        elif not token["string"]:
            raise error_at(source, text, token.start(), "NaN and Infinity are not valid JSON. Use a string")
        elif token["colon"]:
            if (key := json.loads(token["string"])) in open_objects[-1]:
                raise error_at(source, text, token.start(), DUPLICATE_KEY)
            open_objects[-1].add(key)
    return value

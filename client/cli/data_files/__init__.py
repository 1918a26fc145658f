"""Reads and writes a secret as a dotenv, JSON or YAML file. Errors never quote a value.

The web UI has the same rules in ui/src/screens/secrets/files/, and a test compares the two on generated files.
"""

import contextlib
import re
from collections.abc import Callable, Mapping
from pathlib import PurePath
from typing import Any

from holdfast.client.cli.data_files.json_file import parse_json
from holdfast.client.local_errors import LocalError
from holdfast.common import json_codec
from holdfast.common.text_files import MARK

FORMATS = ("env", "json", "yaml")

_CODE_FENCE = re.compile(r"(\s*+)```[\w. ]*+(\n(?:.*\n)?)[ \t]*+```\s*+", re.DOTALL)
_FIRST_ASSIGNMENT = re.compile(r"(?:\s|#.*|---)*+(?:export )?[\w.-]+ *(?:(?P<env>=)|:\s)")


def format_of(name: str) -> str:
    """Return the format that a file's name indicates. The default is JSON."""
    base = PurePath(name).name.lower()
    if base.endswith((".yaml", ".yml")):
        return "yaml"
    return "env" if re.search(r"(^|\.)env(rc)?($|[._-])", base) and not base.endswith(".json") else "json"


def parse_file(
    text: str, file_format: str, source: str, note: Callable[[str], None] = lambda _sentence: None
) -> dict[str, Any]:
    """Return the data in a file. A JSON object is accepted as any format. Raises LocalError, which names `source`.

    note: receives a sentence for each kind of value that the user should check.
    """
    text = text.removeprefix(MARK).replace("\r\n" if "\n" in text else "\r", "\n")
    if fenced := _CODE_FENCE.fullmatch(text):
        text = fenced[1] + fenced[2]  # lines keep their numbers
    if not text.strip():
        raise LocalError(f"{source} is empty.", field="data")
    if file_format == "json" and (assignment := _FIRST_ASSIGNMENT.match(text)):
        likely = "env" if assignment["env"] else "yaml"
        raise LocalError(
            f"{source} is not valid JSON, but looks like a .{likely} file. Use a file name that ends in .{likely}, or"
            f" give `kv put` or `kv patch` -input-format={likely}.",
            field="data",
        )
    if file_format == "yaml":
        with contextlib.suppress(LocalError):
            return parse_json(text, source)
        from holdfast.client.cli.data_files.yaml_file import parse_yaml

        return parse_yaml(text, source)
    if file_format == "json" or text.lstrip().startswith("{"):
        return parse_json(text, source)
    from holdfast.client.cli.data_files.dotenv_parser import parse_dotenv

    return parse_dotenv(text, source, note)


def format_file(data: Mapping[str, Any], file_format: str) -> str:
    """Return the text of a file that holds `data`. Raises LocalError if the format cannot hold it."""
    if file_format == "json":
        return json_codec.dumps(data, indent=2) + "\n"
    from holdfast.client.cli.data_files.dotenv import format_dotenv
    from holdfast.client.cli.output.yaml_text import dump

    return dump(dict(data)) if file_format == "yaml" else format_dotenv(data)

"""Reads and writes a secret as a dotenv, JSON or YAML file. Errors never quote a value.

The web UI has the same rules in ui/src/screens/secrets/files/, and a test compares the two on generated files.
"""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from pathlib import PurePath
from typing import Any

from holdfast.client.cli.data_files.json_file import parse_json
from holdfast.client.cli.text import without_mark
from holdfast.client.local_errors import LocalError
from holdfast.common import json_codec

FORMATS = ("env", "json", "yaml")


def format_of(name: str) -> str:
    """Return the format that a file's name indicates. The default is JSON."""
    base = PurePath(name).name.lower()
    if base.endswith((".yaml", ".yml")):
        return "yaml"
    return "env" if ".env." in f"{base}." else "json"


def parse_file(text: str, file_format: str, source: str) -> dict[str, Any]:
    """Return the data in a file. A JSON object is accepted as any format. Raises LocalError, which names `source`."""
    text = without_mark(text).replace("\r\n" if "\n" in text else "\r", "\n")
    if file_format == "yaml":
        with contextlib.suppress(LocalError):
            return parse_json(text, source)
        from holdfast.client.cli.data_files.yaml_file import parse_yaml

        return parse_yaml(text, source)
    if file_format == "json" or text.lstrip().startswith("{"):
        return parse_json(text, source)
    from holdfast.client.cli.data_files.dotenv import parse_dotenv

    return parse_dotenv(text, source)


def format_file(data: Mapping[str, Any], file_format: str) -> str:
    """Return the text of a file that holds `data`. Raises LocalError if the format cannot hold it."""
    if file_format == "json":
        return json_codec.dumps(data, indent=2) + "\n"
    from holdfast.client.cli.data_files.dotenv import format_dotenv
    from holdfast.client.cli.yaml_text import dump

    return dump(dict(data)) if file_format == "yaml" else format_dotenv(data)

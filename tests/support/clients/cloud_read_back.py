"""Helpers for the read-back checks of the AWS and Azure APIs.

A parameter is named by its dotted path in the request, in which the segment `0` is the only item of a list.
"""

import re
from typing import Any

from support.pytest_plugins.prerequisites import ROOT

NO_EFFECT = "no effect"
REJECTED = "rejected"


def documented_exceptions(page: str) -> dict[str, str]:
    """Return the treatment of each parameter that a reference page lists as not being read back."""
    section = (ROOT / f"docs/reference/{page}.md").read_text().partition("## Parameters without effect")[2]
    rows = re.findall(rf"^\| (.*?) \| ({NO_EFFECT}|{REJECTED}) \|", section.partition("\n## ")[0], re.MULTILINE)
    return {name: treatment for names, treatment in rows for name in re.findall("`(.*?)`", names)}


def is_within(path: str, parent: str) -> bool:
    return f"{path}.".startswith(f"{parent}.")


def with_value(document: Any, path: str, value: Any) -> Any:
    """Return a copy of a document with a value at a path."""
    if not path:
        return value
    first, _, rest = path.partition(".")
    if first == "0":
        return [with_value(document[0] if document else None, rest, value)]
    return {**(document or {}), first: with_value((document or {}).get(first), rest, value)}


def value_at(document: Any, path: str) -> Any:
    """Return the value at a path, or None."""
    for segment in path.split("."):
        if not document:
            return None
        document = document[0] if segment == "0" else document.get(segment)
    return document

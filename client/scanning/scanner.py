"""Combines the detectors into findings: the location, kind and value of each secret in a text."""

from __future__ import annotations

import json
import re
from bisect import bisect_right
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import PurePath

from holdfast.client.scanning.assignments import assignments
from holdfast.client.scanning.command_lines import command_lines
from holdfast.client.scanning.randomness import random_strings
from holdfast.client.scanning.tokens import SecretMatch, tokens

ALLOWED = re.compile(r"holdfast:allow|gitleaks:allow|pragma: allowlist secret", re.IGNORECASE)
"""Comments that allow the secrets on a line, including those of other scanners."""

_SHOWN_CHARS, _LONG = 4, 20

# fmt: off
_CODE = frozenset({
    ".adoc", ".c", ".cc", ".clj", ".cpp", ".cs", ".css", ".dart", ".elm", ".erl", ".ex", ".exs", ".go", ".groovy",
    ".h", ".hpp", ".hs", ".htm", ".html", ".ipynb", ".java", ".jl", ".js", ".jsx", ".kt", ".kts", ".less", ".lua",
    ".m", ".md", ".mjs", ".mm", ".php", ".pl", ".pm", ".po", ".proto", ".py", ".pyx", ".pyi", ".r", ".rb", ".rs",
    ".rst", ".scala", ".scss", ".sql", ".svelte", ".svg", ".swift", ".tex", ".ts", ".tsx", ".vb", ".vue",
})
# fmt: on
"""The suffixes of source code and prose, in which an unquoted word is not a value."""

_LOCKS = frozenset(
    {
        "cargo.lock",
        "composer.lock",
        "gemfile.lock",
        "go.sum",
        "package-lock.json",
        "pnpm-lock.yaml",
        "poetry.lock",
        "uv.lock",
        "yarn.lock",
    }
)
"""Lock files, which are full of hashes."""


@dataclass(frozen=True)
class Finding:
    """A secret in a file. `line` and `column` start at 1. `name` is its name in the file, or empty."""

    line: int
    column: int
    kind: str
    name: str
    value: str = field(repr=False)

    @property
    def masked(self) -> str:
        """The value for display: the first characters of a long value, and nothing of a short one."""
        return f"{self.value[:_SHOWN_CHARS]}****" if len(self.value) >= _LONG else "****"


def findings(text: str, file: str) -> list[Finding]:
    """Return the secrets in a file's text, in order. The file name selects the detectors."""
    name = PurePath(file.replace("\\", "/")).name.lower()
    in_code = PurePath(name).suffix in _CODE
    spots = [*tokens(text)]
    if name not in _LOCKS:
        spots += assignments(text, in_code=in_code, netrc=name in (".netrc", "_netrc"))
        spots += command_lines(text)
        spots += random_strings(text)
    lines = [0, *(match.end() for match in re.finditer("\n", text))]
    results = []
    for spot in _merge_overlaps(spots):
        line = bisect_right(lines, spot.start)
        begin = lines[line - 1]
        end = lines[line] if line < len(lines) else len(text)
        if not ALLOWED.search(text, begin, end):
            value = _unescaped(text, spot)
            results.append(Finding(line, spot.start - begin + 1, spot.kind, spot.name, value))
    return results


def by_name(found: Sequence[Finding]) -> Mapping[str, str]:
    """Return the findings as secret data, keyed by name or else by kind."""
    data: dict[str, str] = {}
    for finding in found:
        name = finding.name or finding.kind.replace(" ", "_")
        names = (name, *(f"{name}_{count}" for count in range(2, len(found) + 2)))
        data[next(free for free in names if data.get(free, finding.value) == finding.value)] = finding.value
    return data


def _merge_overlaps(spots: Sequence[SecretMatch]) -> Iterator[SecretMatch]:
    """Merge overlapping matches. The first, most specific kind wins, and takes a name from the others."""
    chosen: list[SecretMatch] = []
    for spot in spots:
        same = next((n for n, other in enumerate(chosen) if spot.start < other.end and other.start < spot.end), None)
        if same is None:
            chosen.append(spot)
        elif not chosen[same].name:
            chosen[same] = chosen[same]._replace(name=spot.name)
    return iter(sorted(chosen))


def _unescaped(text: str, spot: SecretMatch) -> str:
    """Return the value with the escapes of a double-quoted string resolved."""
    value = text[spot.start : spot.end]
    if "\\" in value and (spot.kind == "private key" or text[spot.start - 1 : spot.start] == '"'):
        try:
            return str(json.loads(f'"{value}"', strict=False))
        except ValueError:
            pass
    return value

"""Combines the detectors into findings: the location, kind and value of each secret in a text."""

import re
from bisect import bisect_right
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import PurePath

from holdfast.client.scanning.assignments import assignments
from holdfast.client.scanning.command_lines import command_lines
from holdfast.client.scanning.formats import MalformedFile, Setting, parse_settings
from holdfast.client.scanning.literals import decode_literal, is_commented_out
from holdfast.client.scanning.names import can_be_setting_secret, is_sensitive_name, mentions_secret
from holdfast.client.scanning.randomness import random_strings
from holdfast.client.scanning.tokens import SecretMatch, tokens

ALLOWED = re.compile(r"holdfast:allow|gitleaks:allow|pragma: allowlist secret", re.IGNORECASE)
"""Comments that allow the secrets on a line, including those of other scanners."""

_SHOWN_CHARS, _LONG = 4, 20

_LONE_CR = re.compile(r"\r(?!\n)")
_MISDECODED = re.compile("[\x80-\x9f\ud800-\udfff\ufffd]")
_ENCODING = "its encoding is unknown; save the file as UTF-8"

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
    """A secret in a file. `line` and `column` start at 1. `name` is its name in the file, or empty.

    active: false if the program does not read it, because it is commented out or overridden.
    ambiguity: why `value` may not be what the program reads, or empty.
    """

    line: int
    column: int
    kind: str
    name: str
    value: str = field(repr=False)
    active: bool = True
    ambiguity: str = ""

    @property
    def masked(self) -> str:
        """The value for display: the first characters of a long value, and nothing of a short one."""
        return f"{self.value[:_SHOWN_CHARS]}****" if len(self.value) >= _LONG else "****"


def findings(text: str, file: str) -> list[Finding]:
    """Return the secrets in a file's text, in order. The file name selects the detectors."""
    name, text = _base_name(file), _LONE_CR.sub("\n", text)
    spots = [*tokens(text)] if name in _LOCKS else _match_patterns(text, name)
    try:
        settings = parse_settings(text, name) if name not in _LOCKS and (spots or mentions_secret(text)) else None
    except MalformedFile as error:
        located = [(spot.start, replace(_from_pattern(text, spot), ambiguity=str(error))) for spot in spots]
    else:
        if settings is None:
            located = [(spot.start, _from_pattern(text, spot)) for spot in spots]
        else:
            located = list(_from_settings(text, settings, spots))
    lines = [0, *(match.end() for match in re.finditer("\n", text))]
    results = []
    for start, finding in sorted(located, key=lambda pair: pair[0]):
        line = bisect_right(lines, start)
        begin = lines[line - 1]
        end = lines[line] if line < len(lines) else len(text)
        if not ALLOWED.search(text, begin, end):
            ambiguity = finding.ambiguity or (_ENCODING if _MISDECODED.search(finding.value) else "")
            results.append(replace(finding, line=line, column=start - begin + 1, ambiguity=ambiguity))
    return results


def omitted_names(text: str, file: str, found: Sequence[Finding]) -> list[str]:
    """Return the sensitive names in a configuration file whose values were not recognized as secrets."""
    try:
        settings = parse_settings(_LONE_CR.sub("\n", text), _base_name(file)) or ()
    except MalformedFile:
        return []
    names = {setting.name for setting in settings if setting.value and is_sensitive_name(setting.name)}
    return sorted(names - {finding.name for finding in found if finding.active})


def _base_name(file: str) -> str:
    return PurePath(file.replace("\\", "/")).name.lower()


def _match_patterns(text: str, name: str = "") -> list[SecretMatch]:
    named = assignments(text, in_code=PurePath(name).suffix in _CODE, netrc=name in (".netrc", "_netrc"))
    return list(_merge_overlaps([*tokens(text), *named, *command_lines(text), *random_strings(text)]))


def _from_pattern(text: str, spot: SecretMatch) -> Finding:
    """Return the finding for a match, still without its line and column."""
    value, ambiguity = decode_literal(text, spot)
    return Finding(0, 0, spot.kind, spot.name, value, not is_commented_out(text, spot), ambiguity)


def _from_settings(
    text: str, settings: Sequence[Setting], spots: Sequence[SecretMatch]
) -> Iterator[tuple[int, Finding]]:
    """Yield (offset, finding) for each secret in a parsed configuration file.

    spots: the pattern matches in `text`. A match that lies outside every setting's value is treated as commented out.
    """
    ends = [spot.end for spot in spots]
    unclaimed = set(spots)
    for setting in settings:
        inside, index = [], bisect_right(ends, setting.start)
        while index < len(spots) and spots[index].start < setting.end:
            inside.append(spots[index])
            index += 1
        unclaimed.difference_update(inside)
        if key := next((spot for spot in inside if spot.kind == "private key" and spot.end > setting.end), None):
            yield key.start, replace(_from_pattern(text, key), ambiguity="its lines are not enclosed in quotes")
            continue
        for offset, finding in _from_setting(setting, inside):
            active = finding.active and not setting.overridden
            ambiguity = setting.ambiguity or finding.ambiguity
            yield min(setting.start + offset, setting.end), replace(finding, active=active, ambiguity=ambiguity)
    for spot in unclaimed:
        yield spot.start, replace(_from_pattern(text, spot), active=False)


def _from_setting(setting: Setting, inside: Sequence[SecretMatch]) -> Iterator[tuple[int, Finding]]:
    """Yield a setting's whole value if it is a secret, or else the secrets within it, such as a URL's password."""
    value, sensitive = setting.value, is_sensitive_name(setting.name)
    if sensitive and can_be_setting_secret(setting.name, value):
        kind = next((spot.kind for spot in tokens(value) if spot.start == 0), "secret by its name")
        yield 0, Finding(0, 0, kind, setting.name, value)
    elif inside and (nested := _match_patterns(value)):
        for spot in nested:
            yield spot.start, _from_pattern(value, spot._replace(name=spot.name or setting.name * sensitive))
    elif value and any(spot.kind == "random string" for spot in inside):
        yield 0, Finding(0, 0, "random string", "", value)


def by_name(found: Sequence[Finding]) -> Mapping[str, str]:
    """Return the active findings as secret data, keyed by name or else by kind."""
    data: dict[str, str] = {}
    for finding in (finding for finding in found if finding.active):
        name = finding.name or finding.kind.replace(" ", "_")
        names = (name, *(f"{name}_{count}" for count in range(2, len(found) + 2)))
        data[next(free for free in names if data.get(free, finding.value) == finding.value)] = finding.value
    return data


def _merge_overlaps(spots: Sequence[SecretMatch]) -> Iterator[SecretMatch]:
    """Return the matches in order of position, keeping only the first listed of any that overlap.

    `spots` lists the most specific kinds first. If the retained match has no variable name, it gets the name of a
    discarded match that overlaps it.
    """
    chosen: list[SecretMatch] = []
    for spot in spots:
        same = next((n for n, other in enumerate(chosen) if spot.start < other.end and other.start < spot.end), None)
        if same is None:
            chosen.append(spot)
        elif not chosen[same].name:
            chosen[same] = chosen[same]._replace(name=spot.name)
    return iter(sorted(chosen))

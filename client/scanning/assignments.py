"""Finds values whose names indicate a secret, as in `DB_PASSWORD=…` and `<password>…</password>`.

Files are matched by pattern and not parsed, because templates and malformed files contain secrets too. In configuration
files an unquoted word is a value; in source code it is a variable.
"""

import re
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from holdfast.client.scanning.names import can_be_secret, is_sensitive_name
from holdfast.client.scanning.tokens import SecretMatch

_NAME = r"(?P<name>[A-Za-z_][\w.-]{0,100})"
_SIGN = r"(?:=>|:=|:-|=|:)"
_GAP = r"[ \t]{0,40}"

_QUOTED = (
    r"\"(?P<double>(?:[^\"\\\n]|\\.){1,20000})\""
    r"|'(?P<single>(?:[^'\\\n]|\\.){1,20000})'"
    r"|`(?P<tick>[^`\n]{1,20000})`"
)
_STRING = re.compile(_QUOTED)
_WORD = re.compile(rf"{_QUOTED}|(?P<bare>[^\s\"'`{{\[]\S{{0,20000}})")
_PART = re.compile(r"(?P<whole>[^;\"'<\n]{1,20000})")


class _Pattern(NamedTuple):
    """An assignment syntax. `before` matches the name, up to the value. `word_ok` is as in `can_be_secret`."""

    before: re.Pattern[str]
    value: re.Pattern[str]
    word_ok: bool = True


_ELEMENT = _Pattern(re.compile(rf"<{_NAME}>(?=[^<\s])"), _PART)
"""Matches a secret in an XML element: <password>value</password>."""

_LISTED = _Pattern(
    re.compile(
        rf"(?i:\b(?:name|key))[\"']?{_GAP}[:=]{_GAP}[\"']?{_NAME}[\"']?{_GAP},?\s{{1,40}}[\"']?(?i:value)[\"']?{_GAP}[:=]{_GAP}"
    ),
    _WORD,
)
"""Matches a secret whose name and value are in separate fields.

Examples: `name: PASSWORD` followed by `value: …` in container specs, and <add key="Password" value="…"/>.
"""

_ARGUMENTS = _Pattern(re.compile(rf"(?<=\w)\([ \t]?[\"']{_NAME}[\"'], {{0,4}}(?=[\"'])"), _STRING, word_ok=False)
"""Matches a secret in call arguments: define("PASSWORD", "value"), getenv("PASSWORD", "value")."""

_VARIABLE = _Pattern(
    re.compile(rf"\bvariable\s+\"{_NAME}\"\s{{0,9}}\{{[^{{}}]{{0,500}}?\bdefault\s{{0,40}}=\s{{0,9}}(?=\")"), _STRING
)
"""Matches a secret in a Terraform variable: variable "password" { default = "value" }."""

_CODE: Sequence[_Pattern] = (
    _Pattern(
        re.compile(
            rf"(?<![\w.-]){_NAME}[\"']?\]?{_GAP}(?::[ \t]?[\w.]{{1,40}}[ \t]?)?{_SIGN}\s{{0,40}}[bruf@]?(?=[\"'`])"
        ),
        _STRING,
    ),
    _Pattern(re.compile(r"[;\"'](?P<name>(?i:password|pwd)) ?= ?(?=[^\s;\"'])"), _PART),
    _ARGUMENTS,
    _ELEMENT,
)
"""Matches a secret in source code: name = "value", {"name": "value"}, "Server=db;Password=value"."""

_SETTINGS: Sequence[_Pattern] = (
    _Pattern(re.compile(rf"(?<![\w.]){_NAME}[\"']?{_GAP}{_SIGN}{_GAP}(?=[^\s=])"), _WORD),
    _Pattern(re.compile(rf"^{_GAP}(?:ENV|ARG)[ \t]{{1,40}}{_NAME}[ \t]{{1,40}}(?=[^\s=])", re.MULTILINE), _WORD),
    _Pattern(re.compile(rf"(?<![\w-])--{_NAME}[ \t]{{1,40}}(?=[^\s-])"), _WORD),
    _LISTED,
    _VARIABLE,
    _ELEMENT,
)
"""Matches a secret in a settings file, including `password: value`, `ENV PASSWORD value` and `--password value`."""

_NETRC: Sequence[_Pattern] = (_Pattern(re.compile(r"\b(?P<name>password)\s{1,40}"), _WORD),)

_LINE_BEGINS = re.compile(r"(?:^|\n)[ \t-]*(?:(?:export|set|ENV|ARG)[ \t]+)?$")
_INLINE_END = re.compile(r"[;&][A-Za-z][\w ]{0,40}=.*|[\"'`,;}\])]+$")


def assignments(text: str, *, in_code: bool = False, netrc: bool = False) -> Iterator[SecretMatch]:
    """Yield the values that are assigned to sensitive names.

    in_code: consider only quoted values.
    netrc: the text is a .netrc file, in which whitespace separates names and values.
    """
    for before, value, word_ok in _NETRC if netrc else _CODE if in_code else _SETTINGS:
        for match in before.finditer(text):
            if is_sensitive_name(match["name"]) and (found := value.match(text, match.end())):
                group = found.lastgroup
                assert group is not None
                start, word = found.start(group), found[group]
                if group == "bare":
                    word = _bare(text, match.start("name"), start, word)
                if can_be_secret(match["name"], word, in_code=in_code, word_ok=word_ok):
                    yield SecretMatch(start, start + len(word), "secret by its name", match["name"])


def _bare(text: str, name: int, start: int, word: str) -> str:
    """Trim an unquoted value. `name` is the offset of its name.

    An assignment alone on its line ends at whitespace, or at the line's end for a passphrase. An inline assignment ends
    where the next one begins.
    """
    line = text.rfind("\n", max(0, name - 80), name)
    if not _LINE_BEGINS.search(text[max(line, 0) : name]):
        return _INLINE_END.sub("", word)
    if "phrase" in text[name:start].lower():
        end = text.find("\n", start)
        return text[start : end if end > 0 else len(text)].rstrip()
    return word

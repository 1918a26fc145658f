"""Reads a dotenv file as python-dotenv and Docker Compose do where they agree. The environment is never read."""

import re
from collections.abc import Callable

from holdfast.client.cli.data_files.errors import error_at
from holdfast.client.local_errors import LocalError

EXPANSION_BYTES_MAX = 1024 * 1024
"""How much text the references of one file may insert. Each line could otherwise double the size of a value."""

_NEXT_ENTRY = re.compile(r"^[ \t\f\xa0]*+[^#\n]", re.MULTILINE)
_ASSIGNMENT = re.compile(
    r"[ \t\f\xa0]*+(?:export[ \t]++)?(?P<name>[\w.\[\]-]++)[ \t\xa0]*+(?:=|:[ \t])[ \t]*+"
    r"(?:'(?P<joined>[^']*+(?<!\\)(?:'(?:\\['\\]|\"'\")'[^']*+)+)'"  # as only a shell writes it: 'it'\''s'
    r"|(?P<quote>[\"'])(?P<quoted>(?:\\.|(?!(?P=quote))[^\\])*)(?P=quote)(?:#[^\n]*+)?)?"
    r"(?P<rest>[^\n]*?)(?=(?<=[ \t])#|\n|\Z)",
    re.DOTALL,
)
_BARE_NAME = re.compile(r"[ \t]*+(?:export[ \t]++)?(?P<name>[A-Za-z_][\w.-]*+)[ \t]*+(?=#|\n|\Z)")
_ESCAPES = {
    '"': {"a": "\a", "b": "\b", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v", '"': '"', "\\": "\\"},
    "'": {"'": "'"},
}
_DISPUTED_ESCAPES = {'"': "$'0", "'": "\\"}
_DOLLAR = re.compile(r"\$\{(?P<name>[A-Za-z_]\w*+)(?::-(?P<default>[^${}\n]*+))?\}|\$[A-Za-z_${]", re.ASCII)

_EXPANDED = "references were expanded from this file, not from the environment, in"
_REPEATED = "the last of several assignments is used for"
_COMMAND = "no command was run, and the text is kept as written, in"
_HASH = 'a "#" without a space before it is part of the value, not a comment, in'
_CONTROL = "a backslash in double quotes became a control character, such as a tab, in"
_IF_LITERAL = 'If the "$" is literal, put the value in single quotes'


class _InvalidValue(Exception):
    """Why a value cannot be imported. The message quotes no part of it."""


def parse_dotenv(text: str, source: str, note: Callable[[str], None]) -> dict[str, str]:
    """Return the variables of a file with LF line endings. Raises LocalError, which names the line.

    note: receives a sentence for each kind of value that the user should check. It names keys, never values.
    """
    if control := re.search(r"[\0\r]", text):
        raise error_at(source, text, control.start(), "remove the NUL or the stray carriage return")
    variables = _Variables()
    position = 0
    while entry := _NEXT_ENTRY.search(text, position):
        assignment = _ASSIGNMENT.match(text, entry.start())
        if assignment is None:
            raise error_at(source, text, entry.start(), "expected NAME=VALUE")
        try:
            variables.assign(assignment)
        except _InvalidValue as problem:
            raise error_at(source, text, entry.start(), str(problem)) from None
        position = assignment.end()
    if not variables.values:
        raise LocalError(f"{source} has no NAME=VALUE line.", field="data")
    for remark, names in variables.remarks.items():
        if names:
            note(f"{source}: {remark} {', '.join(dict.fromkeys(names))}.")
    return variables.values


def list_names(text: str, source: str) -> list[str]:
    """Return the variables that an example file names, with or without "=". Its values are only placeholders.

    Raises LocalError, which names the line.
    """
    names = []
    position = 0
    while entry := _NEXT_ENTRY.search(text, position):
        found = _BARE_NAME.match(text, entry.start()) or _ASSIGNMENT.match(text, entry.start())
        if found is None:
            raise error_at(source, text, entry.start(), "expected NAME=VALUE")
        if "\n" in found[0] and found["rest"].strip():  # the quote ended in a later value, and hid the lines between
            raise error_at(source, text, entry.start(), "the value's quote is not closed")
        names.append(found["name"])
        position = found.end()
    if not names:
        raise LocalError(f"{source} has no NAME=VALUE line.", field="data")
    return list(dict.fromkeys(names))


class _Variables:
    """The variables that a file has assigned so far, and the names to which each remark applies."""

    def __init__(self) -> None:
        self.values: dict[str, str] = {}
        self.remarks: dict[str, list[str]] = {_EXPANDED: [], _REPEATED: [], _COMMAND: [], _HASH: [], _CONTROL: []}
        self._inserted_bytes = 0

    def assign(self, assignment: re.Match[str]) -> None:
        name = assignment["name"]
        quote = "'" if assignment["joined"] else assignment["quote"]
        value = _decode(assignment)
        if name in self.values:
            self.remarks[_REPEATED].append(name)
        if not quote and "#" in value:
            self.remarks[_HASH].append(name)
        if quote == '"' and re.search(r"\\[abfrtv]", assignment["quoted"].replace("\\\\", "")):
            self.remarks[_CONTROL].append(name)
        if quote != "'" and ("`" in value or "$(" in value):
            self.remarks[_COMMAND].append(name)
        if quote != "'" and _DOLLAR.search(value):
            self.remarks[_EXPANDED].append(name)
            value = _DOLLAR.sub(self._resolve, value)
        self.values[name] = value

    def _resolve(self, reference: re.Match[str]) -> str:
        if not reference["name"]:
            raise _InvalidValue(
                'the value is ambiguous: programs differ in how they read its "$". Write a reference as ${NAME} or'
                f" ${{NAME:-default}}. {_IF_LITERAL}"
            )
        default: str | None = reference["default"]
        value = self.values.get(reference["name"], default)
        if value is None:
            raise _InvalidValue(
                "the value refers to a variable that no earlier line sets, and the environment is not read. Set it"
                f" above this line, or write the value out. {_IF_LITERAL}"
            )
        if default and not value:
            raise _InvalidValue(
                "the value is ambiguous: only some programs use the default of an empty variable. Write the value out"
            )
        self._inserted_bytes += len(value.encode())
        if self._inserted_bytes > EXPANSION_BYTES_MAX:
            raise _InvalidValue("the references expand to more than 1 MiB, the maximum size of a secret")
        return value


def _decode(assignment: re.Match[str]) -> str:
    """Return the value without its quotes and escapes."""
    rest = assignment["rest"].rstrip(" \t")
    if ambiguity := _find_ambiguity(rest, is_quoted=bool(assignment["joined"] or assignment["quote"])):
        raise _InvalidValue(f"the value is ambiguous: {ambiguity}")
    if assignment["joined"]:
        return re.sub(r"'(?:\\(['\\])|\"'\")'", lambda joint: joint[1] or "'", assignment["joined"])
    if quote := assignment["quote"]:
        return re.sub(r"\\(.)", lambda escape: _unescape(escape[1], quote), assignment["quoted"])
    return rest


def _find_ambiguity(rest: str, *, is_quoted: bool) -> str:
    """Return what is unclear about the text outside the quotes and before the comment, or ""."""
    if re.search(r"\s(#|\Z)", rest):
        return "an invisible character follows it; remove that"
    if is_quoted:
        return "programs differ in how they read its quotes" if rest else ""
    if rest[:1].isspace():
        return "an invisible character precedes it; remove that"
    return "its quote is not closed" if rest.startswith(("'", '"')) else ""


def _unescape(character: str, quote: str) -> str:
    if character in _DISPUTED_ESCAPES[quote]:
        raise _InvalidValue("the value is ambiguous: programs differ in how they read its backslash")
    return _ESCAPES[quote].get(character, f"\\{character}")

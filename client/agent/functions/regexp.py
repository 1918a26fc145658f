"""Go's regular expressions, translated into Python's syntax so that the client needs no RE2 library."""

import itertools
import re
import sys
import unicodedata
from collections.abc import Callable, Iterator
from functools import cache, lru_cache

from holdfast.common.gotemplate.lexer import TemplateError

_CLASSES = {
    "alnum": "0-9A-Za-z",
    "alpha": "A-Za-z",
    "ascii": r"\x00-\x7f",
    "blank": r"\t ",
    "cntrl": r"\x00-\x1f\x7f",
    "digit": "0-9",
    "graph": "!-~",
    "lower": "a-z",
    "print": " -~",
    "punct": r"!-/:-@\[-`{-~",
    "space": r"\t-\r ",
    "upper": "A-Z",
    "word": "0-9A-Za-z_",
    "xdigit": "0-9A-Fa-f",
}
_PERL_CLASSES = {"d": "0-9", "s": r"\t\n\f\r ", "w": "0-9A-Za-z_"}
_ASSERTIONS = {r"\z": r"\Z", r"\b": r"(?a:\b)", r"\B": r"(?a:\B)"}

_ESCAPE = r"\\[pP](?:\{\^?\w+\}|\w)|\\x(?:\{[0-9a-fA-F]+\}|[0-9a-fA-F]{2})|\\[0-7]{1,3}|\\."
_POSIX = r"\[:\^?[a-z]+:\]"
_CLASS_PART = re.compile(rf"{_POSIX}|{_ESCAPE}|.", re.DOTALL)
_PART = re.compile(
    rf"\\Q(?P<literal>.*?)(?:\\E|\Z)|\[(?P<negated>\^?+)(?P<set>\]?+(?:{_POSIX}|\\.|[^\]])*+)\]|{_ESCAPE}"
    r"|\(\?(?P<on>[imsU]*)(?:-(?P<off>[imsU]+))?(?P<scope>[:)])|\(\?P?<(?P<name>\w+)>|\(\?"
    r"|(?P<repeat>[*+?]|\{\d+(?:,\d*)?\})(?P<lazy>\??)|.",
    re.DOTALL,
)


@lru_cache(maxsize=256)
def compile_pattern(pattern: str) -> re.Pattern[str]:
    """Compile a pattern in Go's syntax. Raises TemplateError."""
    try:
        return re.compile("".join(_translate(pattern)))
    except re.error, KeyError, IndexError, ValueError:
        raise TemplateError("the regular expression is invalid or not supported") from None


def _translate(pattern: str) -> Iterator[str]:
    """Yield the Python form of each part. Flags are applied to each atom, because Go can change them anywhere."""
    flags: list[set[str]] = [set()]  # of each open group
    for part in _PART.finditer(pattern):
        symbol, active = part[0], flags[-1]
        if part["scope"]:
            changed = (active | set(part["on"])) - set(part["off"] or "")
            if part["scope"] == ")":
                flags[-1] = changed
            else:
                flags.append(changed)
                yield "(?:"
        elif symbol.startswith("("):
            flags.append(active)
            yield f"(?P<{part['name']}>" if part["name"] else symbol
        elif symbol == ")":
            flags.pop()
            yield symbol
        elif part["repeat"]:
            yield part["repeat"] + "?" * (bool(part["lazy"]) != ("U" in active))
        elif symbol in "^$":
            yield f"(?m:{symbol})" if "m" in active else r"\A" if symbol == "^" else r"\Z"
        elif symbol == ".":
            yield "(?s:.)" if "s" in active else symbol
        else:
            yield f"(?i:{_atom(part)})" if "i" in active and (len(symbol) > 1 or symbol.isalpha()) else _atom(part)


def _atom(part: re.Match[str]) -> str:
    if part["literal"] is not None:
        return re.escape(part["literal"])
    if part["set"] is not None:
        members = (_class_members(symbol) or _character(symbol, "[]&~|") for symbol in _CLASS_PART.findall(part["set"]))
        return f"[{part['negated']}{''.join(members)}]"
    if members_text := _class_members(part[0]):
        return f"[{members_text}]"
    return _ASSERTIONS.get(part[0]) or _character(part[0], "{")


def _character(symbol: str, special: str) -> str:
    if symbol.startswith(r"\x{"):
        return f"\\U{int(symbol[3:-1], 16):08x}"
    return "\\" + symbol if symbol in special else symbol


def _class_members(symbol: str) -> str:
    """Return the members of a named class, such as `[:alpha:]`, `\\d` or `\\pL`, or "" for any other symbol."""
    if symbol.startswith("[:"):
        members, negated = _CLASSES[symbol.strip("[:^]")], "^" in symbol
    elif symbol[:2] in (r"\p", r"\P"):
        members, negated = _category(symbol[2:].strip("{^}")), ("^" in symbol) != (symbol[1] == "P")
    elif len(symbol) == 2 and symbol[1].lower() in _PERL_CLASSES:
        members, negated = _PERL_CLASSES[symbol[1].lower()], symbol[1].isupper()
    else:
        return ""
    return _complement(members) if negated else members


@cache
def _category(name: str) -> str:
    members = _ranges(lambda character: unicodedata.category(character).startswith(name))
    if not members:
        raise KeyError(name)
    return members


@cache
def _complement(members: str) -> str:
    runs = re.finditer(f"[^{members}]+", "".join(map(chr, range(sys.maxunicode + 1))))
    return "".join(f"\\U{run.start():08x}-\\U{run.end() - 1:08x}" for run in runs)


def _ranges(contains: Callable[[str], bool]) -> str:
    ranges, start = [], 0
    for inside, run in itertools.groupby(map(contains, map(chr, range(sys.maxunicode + 1)))):
        end = start + sum(1 for _ in run)
        if inside:
            ranges.append(f"\\U{start:08x}-\\U{end - 1:08x}")
        start = end
    return "".join(ranges)


def find_all(pattern: str, value: str) -> Iterator[re.Match[str]]:
    """Yield the matches as Go finds them: an empty match directly after another match does not count."""
    compiled, position, previous_end = compile_pattern(pattern), 0, -1
    while position <= len(value) and (match := compiled.search(value, position)):
        if match[0] or match.start() != previous_end:
            yield match
        position, previous_end = match.end() + (not match[0]), match.end()


def replace_all(pattern: str, replacement: str, value: str, *, literal: bool = False) -> str:
    """Replace every match. Unless `literal` is set, `$1` and `${name}` in the replacement denote groups."""
    parts, end = [], 0
    for match in find_all(pattern, value):
        parts += [value[end : match.start()], replacement if literal else _expand(match, replacement)]
        end = match.end()
    return "".join(parts) + value[end:]


def _expand(match: re.Match[str], replacement: str) -> str:
    def group(reference: re.Match[str]) -> str:
        name = reference[1] or reference[2]
        if name is None:
            return "$"
        try:
            return match[int(name) if name.isdigit() else name] or ""
        except IndexError:
            return ""

    return re.sub(r"\$(?:\{(\w+)\}|(\w+)|\$)", group, replacement)

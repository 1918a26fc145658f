"""Names for users, by templates in the form of Vault's:

{{ printf "v-%s-%s" (.RoleName | truncate 8) (random 20) | truncate 63 }}

A template is text with actions in double braces. An action is a pipeline: what is before a "|" is the last argument of
what follows it. {{ if PIPELINE }}, {{ else }} and {{ end }} choose between texts. Pure.

Functions such as `replace` and `base64` multiply the length of a value, so the total length of all intermediate values
is limited, in proportion to the template.
"""

from __future__ import annotations

import base64
import hashlib
import re
import uuid
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from functools import partial
from typing import Any, NoReturn, TypeVar

from holdfast.proto.errors import InvalidArgument

T = TypeVar("T")

LETTERS = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"

_LENGTH_MAX = 200
_DEPTH_MAX = 50
_BUDGET_PER_CHAR = 64
"""How many characters of intermediate values a template may produce for each character of its own."""

_TOKEN = re.compile(r'\s*(?:(?P<text>"[^"\\]*"|`[^`]*`)|(?P<number>\d{1,9})|(?P<name>\.?[A-Za-z_]\w*)|(?P<sign>[()|]))')
_UNFIT = re.compile(r"[^A-Za-z0-9_.@-]")


@dataclass(frozen=True)
class Facts:
    """What a name is made of. display_name: of who asks. more: what else a template may use, by name."""

    display_name: str
    role_name: str
    now: datetime
    random_bytes: Callable[[int], bytes] = field(repr=False)
    more: Mapping[str, str] = field(default_factory=dict)


def check(template: str, more: Mapping[str, str] | None = None) -> None:
    """Raise InvalidArgument for a template that gives no names, or one name twice: whoever has a name dropped that was
    there before loses a user that is not theirs. more: see Facts."""
    now = datetime.fromtimestamp(0).astimezone()
    names = {made(template, Facts("display", "role", now, partial(_repeated, byte), more or {})) for byte in (1, 2)}
    if len(names) == 1:
        _refuse("has nothing random, so that two users could have one name: add {{random 20}}")


def plain(text: str) -> str:
    """A text for names, with "-" for what would need quoting in SQL, in a DN or in a URL."""
    return _UNFIT.sub("-", text)


def made(template: str, facts: Facts, *, length_max: int = _LENGTH_MAX) -> str:
    """A name, made `plain`. Raises InvalidArgument."""
    name = plain(filled(template, facts))
    if not 0 < len(name) <= length_max:
        _refuse(f"gives a name of {len(name)} characters: it has 1 to {length_max}")
    return name


def filled(template: str, facts: Facts) -> str:
    """A template's text, which may hold anything. Raises InvalidArgument."""
    found, shown = list[str](), [True]  # whether the text at each depth is wanted
    budget = _Budget(template, facts)
    for number, piece in enumerate(_split(template)):
        words = piece.split(maxsplit=1) if number % 2 else []
        if words[:1] == ["if"]:
            shown.append(shown[-1] and bool(_Action(piece.strip()[2:], facts, budget).value()))
        elif words in (["else"], ["end"]) and len(shown) == 1:
            _refuse("has an else or end without its if")
        elif words == ["else"]:
            shown[-1] = shown[-2] and not shown[-1]
        elif words == ["end"]:
            shown.pop()
        elif shown[-1]:
            found.append(str(_Action(piece, facts, budget).value()) if number % 2 else piece)
    if len(shown) > 1:
        _refuse("has an if without its end")
    return "".join(found)


def _split(template: str) -> Iterator[str]:
    """Text and actions in turn, beginning and ending with text."""
    at = 0
    while (begin := template.find("{{", at)) >= 0 and (end := template.find("}}", begin + 2)) >= 0:
        yield template[at:begin]
        yield template[begin + 2 : end]
        at = end + 2
    yield template[at:]


class _Budget:
    """How many characters of intermediate values one evaluation of a template may still produce."""

    def __init__(self, template: str, facts: Facts) -> None:
        inputs = len(facts.display_name) + len(facts.role_name) + sum(map(len, facts.more.values()))
        self._chars = _BUDGET_PER_CHAR * len(template) + 32 * inputs

    def require(self, chars: int) -> None:
        """Raise InvalidArgument unless a value of this length still fits."""
        if chars > self._chars:
            _refuse("produces intermediate values that are too long: use fewer steps that lengthen the text")

    def charge(self, value: T) -> T:
        """Count a value and return it."""
        if isinstance(value, str | bytes):
            self.require(len(value))
            self._chars -= len(value)
        return value


def random_text(length: int, random_bytes: Callable[[int], bytes], letters: str = LETTERS) -> str:
    """Random letters and digits, each as likely as the others."""
    found = ""
    limit = 256 - 256 % len(letters)
    while len(found) < length:
        found += "".join(letters[byte % len(letters)] for byte in random_bytes(2 * length) if byte < limit)
    return found[:length]


def _repeated(byte: int, size: int) -> bytes:
    return bytes([byte]) * size


class _Action:
    """What stands in double braces."""

    def __init__(self, text: str, facts: Facts, budget: _Budget) -> None:
        self._tokens = deque(_tokens(text))
        self._facts = facts
        self._budget = budget
        self._depth = 0

    def value(self) -> str | int:
        value = self._pipeline()
        if self._tokens:
            _refuse("has a ) too many")
        return value

    def _pipeline(self) -> str | int:
        self._depth += 1
        if self._depth > _DEPTH_MAX:
            _refuse(f"has parentheses nested more than {_DEPTH_MAX} levels deep")
        value = self._budget.charge(self._command(None))
        while self._tokens and self._tokens[0] == ("sign", "|"):
            del self._tokens[0]
            value = self._budget.charge(self._command(value))
        self._depth -= 1
        return value

    def _command(self, piped: str | int | None) -> str | int:
        if not self._tokens:
            _refuse("ends too early")
        kind, text = self._tokens[0]
        if kind != "name" or text.startswith("."):
            return self._operand()
        del self._tokens[0]
        arguments = []
        while self._tokens and self._tokens[0] not in (("sign", "|"), ("sign", ")")):
            arguments.append(self._budget.charge(self._operand()))
        return self._call(text, arguments if piped is None else [*arguments, piped])

    def _operand(self) -> str | int:
        kind, text = self._tokens.popleft()
        if kind == "text":
            return text[1:-1]
        if kind == "number":
            return int(text)
        if (kind, text) == ("sign", "("):
            value = self._pipeline()
            if not self._tokens or self._tokens.popleft() != ("sign", ")"):
                _refuse("lacks a )")
            return value
        if text == ".DisplayName":
            return self._facts.display_name
        if text == ".RoleName":
            return self._facts.role_name
        if text.startswith(".") and text[1:] in self._facts.more:
            return self._facts.more[text[1:]]
        if kind != "name" or text.startswith("."):
            _refuse(f"may use {', '.join(f'.{name}' for name in ('DisplayName', 'RoleName', *self._facts.more))} only")
        return self._call(text, [])

    def _call(self, name: str, arguments: list[str | int]) -> str | int:
        if name == "random" and len(arguments) == 1 and isinstance(arguments[0], int) and arguments[0] <= _LENGTH_MAX:
            return random_text(arguments[0], self._facts.random_bytes)
        if name == "uuid" and not arguments:
            return str(uuid.UUID(bytes=self._facts.random_bytes(16), version=4))
        if name == "unix_time" and not arguments:
            return int(self._facts.now.timestamp())
        if name == "unix_time_millis" and not arguments:
            return int(self._facts.now.timestamp() * 1000)
        try:
            if name == "replace":  # the only function whose result can be quadratic in its arguments
                self._budget.require(_replaced_length(*arguments))
            found: str | int = _FUNCTIONS[name](*arguments)
            return found
        except (KeyError, TypeError, ValueError, AttributeError):
            _refuse(f"uses a function wrongly, or one that there is none of: there are {', '.join(_NAMES)}")


def _replaced_length(old: Any, new: Any, text: Any) -> int:
    return len(text) + int(text.count(old)) * (len(new) - len(old))


def _printf(form: str, *values: str | int) -> str:
    if re.sub(r"%[sdvq%]", "", form).count("%"):
        raise ValueError("another verb")
    verbs = re.findall(r"%(?!%)[sdvq]", form.replace("%%", ""))
    given = [_go_quoted(value) if verb == "%q" else value for verb, value in zip(verbs, values, strict=True)]
    return form.replace("%v", "%s").replace("%q", "%s") % tuple(given)


def _go_quoted(text: str | int) -> str:
    return '"' + str(text).replace("\\", "\\\\").replace('"', '\\"') + '"'


def _base64(text: str | int | bytes) -> str:
    return base64.b64encode(text if isinstance(text, bytes) else str(text).encode()).decode()


def _truncate_sha256(length: int, text: str | int) -> str:
    """With the end of the text replaced by 8 digits of its hash."""
    whole = str(text)
    if length <= 8:
        raise ValueError("no room for a hash")
    return whole if len(whole) <= length else whole[: length - 8] + _sha256(whole)[:8]


def _sha256(text: str | int) -> str:
    return hashlib.sha256(str(text).encode()).hexdigest()


_FUNCTIONS: Mapping[str, Callable[..., Any]] = {
    "eq": lambda one, other: str(one) == str(other),
    "printf": _printf,
    "truncate": lambda length, text: str(text)[: int(length)],
    "truncate_sha256": _truncate_sha256,
    "uppercase": lambda text: text.upper(),
    "lowercase": lambda text: text.lower(),
    "replace": lambda old, new, text: text.replace(old, new),
    "sha256": _sha256,
    "base64": _base64,
    "utf16le": lambda text: str(text).encode("utf-16-le"),
}
_NAMES = sorted([*_FUNCTIONS, "random", "uuid", "unix_time", "unix_time_millis"])


def _tokens(text: str) -> Iterator[tuple[str, str]]:
    at, end = 0, len(text.rstrip())
    while at < end:
        found = _TOKEN.match(text, at)
        if found is None or found.lastgroup is None:
            _refuse("cannot be read")
        yield found.lastgroup, found[found.lastgroup]
        at = found.end()


def _refuse(what: str) -> NoReturn:
    raise InvalidArgument(f"username_template {what}", field="username_template")

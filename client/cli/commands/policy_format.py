"""Formats an HCL policy in the canonical style, for `holdfast policy fmt`. Does no I/O.

The style has two-space indentation, one attribute per line, aligned `=` signs in consecutive lines, one blank line
around each block, and at most one elsewhere. A list that was on one line stays on one line. Every comment is preserved,
either at the end of its line or above the element that follows it. Strings, numbers and heredocs are not changed, so
neither is the policy's meaning.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from holdfast.common.hcl.lexer import HclError, Lines, reject, tokenize_with_comments
from holdfast.common.hcl.parser import Body, Value, parse
from holdfast.proto.errors import InvalidArgument

DEPTH_MAX = 64

CAPABILITIES = frozenset(
    {"create", "delete", "deny", "list", "patch", "read", "recover", "scan", "subscribe", "sudo", "update"}
)
"""What the server accepts. A test compares the two."""


class NotHcl(ValueError):
    """The text is not a valid HCL policy. The message gives the position and the reason, but none of the text."""


@dataclass(frozen=True, slots=True)
class _Token:
    """A token. `newlines` is the number of line breaks before it."""

    kind: str
    text: str
    at: int
    newlines: int


@dataclass(slots=True)
class _Element:
    """An element with the comments above it and its trailing comment. `blank`: an empty line precedes it."""

    above: list[str] = field(default_factory=list)
    beside: str = ""
    blank: bool = False


@dataclass(slots=True)
class _Scalar(_Element):
    text: str = ""


@dataclass(slots=True)
class _Rest(_Element):
    """Comments after the last element of a body or list."""


@dataclass(slots=True)
class _List(_Element):
    elements: list[_Element] = field(default_factory=list)
    one_line: bool = True


@dataclass(slots=True)
class _Body(_Element):
    members: list[_Element] = field(default_factory=list)


@dataclass(slots=True)
class _Member(_Element):
    """An attribute or block. `head` is its key and labels, and `mark` is "=" or empty."""

    head: str = ""
    mark: str = ""
    value: _Element = field(default_factory=_Scalar)


def format_policy(text: str) -> str:
    """Return the policy in canonical form. Raises NotHcl."""
    try:
        reader = _Reader(text)
        if reader.next.text == "{":
            raise NotHcl("the policy is JSON, and fmt formats only HCL")
        body = reader.body(closing="", depth=0)
    except HclError as error:
        line, column = Lines(text).line_and_column(error.at)
        raise NotHcl(f"line {line}, column {column}: {error.what}") from None
    lines = _body_lines(body.members, "")
    return "\n".join(lines) + "\n" if lines else ""


class _Reader:
    def __init__(self, text: str) -> None:
        self._text = text
        self._tokens = _tokenize(text)
        self._at = 0
        self._comments: list[str] = []
        self._blank = False

    @property
    def next(self) -> _Token:
        """The next token that is not a comment."""
        at = self._at
        while self._tokens[at].kind == "comment":
            at += 1
        return self._tokens[at]

    def body(self, *, closing: str, depth: int) -> _Body:
        body = _Body()
        while True:
            token = self._take()
            if (token.kind == "nothing" and not closing) or (token.kind == "mark" and token.text == closing):
                self._rest(body.members)
                return body
            if token.kind not in ("name", "string"):
                reject(token.at, f'expected a name or "{closing}"' if closing else "expected a name")
            body.members.append(self._member(token, depth + 1))

    def _member(self, token: _Token, depth: int) -> _Member:
        member = _Member()
        self._claim(member)
        head = [token.text]
        while (mark := self._take()).kind == "string":
            head.append(mark.text)
        member.head = " ".join(head)
        if mark.kind == "mark" and mark.text == "{":
            member.value = self._deep(depth, "}")
        elif mark.kind == "mark" and mark.text in "=:" and len(head) == 1:
            member.mark = "="
            member.value = self._value(depth)
        else:
            reject(mark.at, 'expected "{"' if len(head) > 1 else 'expected "=" or "{"')
        # comments that cannot stay inline move above
        member.above += self._loose()
        self._end(member)
        return member

    def _value(self, depth: int) -> _Element:
        token = self._take()
        if token.kind in ("string", "name", "number", "document"):
            return _Scalar(text=token.text)
        if token.kind == "mark" and token.text == "{":
            return self._deep(depth, "}")
        if token.kind != "mark" or token.text != "[":
            reject(token.at, 'expected a value: a quoted string, a number, true, false, "[" or "{"')
        return self._list(token, depth + 1)

    def _deep(self, depth: int, closing: str) -> _Body:
        if depth > DEPTH_MAX:
            reject(self.next.at, f"blocks or lists are nested more than {DEPTH_MAX} levels deep")
        loose, self._comments = self._comments, []
        body = self.body(closing=closing, depth=depth)
        self._comments = loose
        return body

    def _list(self, opening: _Token, depth: int) -> _List:
        if depth > DEPTH_MAX:
            reject(self.next.at, f"blocks or lists are nested more than {DEPTH_MAX} levels deep")
        found = _List()
        loose, self._comments = self._comments, []
        while not (self.next.kind == "mark" and self.next.text == "]"):
            above = self._peeked()
            element = self._value(depth)
            element.above = [*above, *self._loose()]
            if self.next.text != "]":
                comma = self._take()
                if comma.text != ",":
                    reject(comma.at, 'expected "," or "]"')
                element.above += self._loose()
            self._beside(element)
            found.elements.append(element)
        end = self._take()
        self._rest(found.elements)
        found.one_line = "\n" not in self._text[opening.at : end.at] and all(map(_short, found.elements))
        self._comments = loose
        return found

    def _end(self, member: _Member) -> None:
        """Consume an optional comma and a trailing comment."""
        if self._tokens[self._at].kind == "mark" and self._tokens[self._at].text == ",":
            self._at += 1
        elif self.next.kind == "mark" and self.next.text == ",":
            self._beside(member)
            self._take()
            member.above += self._loose()
            return
        self._beside(member)

    def _beside(self, element: _Element) -> None:
        token = self._tokens[self._at]
        if token.kind == "comment" and not token.newlines and not element.beside:
            element.beside = token.text
            self._at += 1

    def _rest(self, elements: list[_Element]) -> None:
        while self._comments and not self._comments[-1]:
            self._comments.pop()
        if self._comments:
            rest = _Rest()
            self._claim(rest)
            elements.append(rest)

    def _claim(self, element: _Element) -> None:
        element.blank = self._blank
        element.above = self._loose()

    def _loose(self) -> list[str]:
        loose, self._comments = self._comments, []
        return loose

    def _peeked(self) -> list[str]:
        """Return the comments before the next token."""
        self._gather()
        return self._loose()

    def _take(self) -> _Token:
        """Consume the next non-comment token, saving the comments before it."""
        if not self._comments:
            self._blank = self._tokens[self._at].newlines > 1
        token = self._gather()
        if token.kind != "nothing":
            self._at += 1
        return token

    def _gather(self) -> _Token:
        """Save the comments up to the next token. An empty string marks a blank line after a comment."""
        while True:
            token = self._tokens[self._at]
            if self._comments and self._comments[-1] and token.newlines > 1:
                self._comments.append("")
            if token.kind != "comment":
                return token
            self._comments.append(token.text)
            self._at += 1


def _tokenize(text: str) -> list[_Token]:
    tokens: list[_Token] = []
    end = 0
    for kind, source, at in tokenize_with_comments(text):
        normalized = source.rstrip("\r \t").replace("\r\n", "\n") if kind == "comment" else source
        tokens.append(_Token(kind, normalized, at, text.count("\n", end, at)))
        end = at + len(source)
    return tokens


def _short(element: _Element) -> bool:
    """Return whether a list element fits on one line."""
    if element.above or element.beside or isinstance(element, _Rest):
        return False
    if isinstance(element, _Body):
        return not element.members
    return element.one_line if isinstance(element, _List) else True


def _body_lines(members: Sequence[_Element], indent: str) -> list[str]:
    lines: list[str] = []
    run: list[_Member] = []

    def flush() -> None:
        width = max((len(member.head) for member in run), default=0)
        for member in run:
            lines.extend(_member_lines(member, indent, width))
        run.clear()

    before: _Element | None = None
    for element in members:
        apart = before is not None and (element.blank or _tall(before) or _tall(element))
        if apart or element.above or _tall(element) or isinstance(element, _Rest):
            flush()
        if apart:
            lines.append("")
        lines.extend(_comment_lines(element.above, indent))
        if isinstance(element, _Member):
            run.append(element)
        before = element
    flush()
    return lines


def _tall(element: _Element) -> bool:
    """Return whether an item spans several lines, and so is separated by blank lines."""
    if not isinstance(element, _Member):
        return False
    value = element.value
    if isinstance(value, _Body):
        return bool(value.members)
    if isinstance(value, _List):
        return not value.one_line
    return isinstance(value, _Scalar) and "\n" in value.text


def _member_lines(member: _Member, indent: str, width: int) -> list[str]:
    head = f"{member.head.ljust(width)} =" if member.mark else member.head
    lines = _value_lines(member.value, indent)
    lines[0] = f"{indent}{head} {lines[0]}"
    return _beside(lines, member)


def _value_lines(value: _Element, indent: str) -> list[str]:
    """Format a value as lines. The first line is not indented."""
    deeper = indent + "  "
    if isinstance(value, _Body):
        return ["{", *_body_lines(value.members, deeper), indent + "}"] if value.members else ["{}"]
    if isinstance(value, _List):
        if value.one_line:
            return ["[" + ", ".join(_value_lines(element, indent)[0] for element in value.elements) + "]"]
        lines = ["["]
        for element in value.elements:
            lines += _comment_lines(element.above, deeper)
            if isinstance(element, _Rest):
                continue
            below = _value_lines(element, deeper)
            below[0] = deeper + below[0]
            if isinstance(element, _Scalar) and "\n" in element.text:
                below.append(deeper + ",")  # a heredoc's terminator must be alone on its line
            else:
                below[-1] += ","
            lines += _beside(below, element)
        return [*lines, indent + "]"]
    assert isinstance(value, _Scalar)
    return value.text.split("\n")


def _beside(lines: list[str], element: _Element) -> list[str]:
    """Append the trailing comment to the last line."""
    if element.beside:
        lines[-1:] = f"{lines[-1]} {element.beside}".split("\n")
    return lines


def _comment_lines(comments: Sequence[str], indent: str) -> list[str]:
    return [line for comment in comments for line in (indent + comment if comment else "").split("\n")]


def find_unknown_capabilities(text: str) -> list[str]:
    """Return the capabilities of a policy that do not exist. Other mistakes are left to `policy validate`."""
    try:
        listed = _list_capabilities(parse(text))
    except HclError, InvalidArgument:
        return []
    return [name for name in dict.fromkeys(listed) if name not in CAPABILITIES]


def _list_capabilities(body: Body) -> Iterator[str]:
    for rule in (item.value.value for item in body.items if item.key == "path"):
        for item in rule.items if isinstance(rule, Body) else ():
            if item.key == "capabilities" and isinstance(item.value.value, list):
                yield from (str(entry.value) for entry in item.value.value if isinstance(entry, Value))

"""The canonical form of a policy's text in HCL: what `holdfast policy fmt` writes. Pure, and needs no server.

Two spaces a level, one member a line, `=` of lines that stand together in one column, one empty line around a block and
at most one anywhere else. A list stays on one line where it was on one. Every comment is kept: beside the member whose
line it ends, or else above what follows it. Strings, numbers and here-documents stay as they are written, so the text
means what it meant.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

from holdfast.common.hcl.lexer import Lines, Misplaced, refuse, tokenize_with_comments

DEPTH_MAX = 64


class NotHcl(ValueError):
    """The text is no policy in HCL; the message says where and why, and repeats none of it."""


@dataclass(frozen=True, slots=True)
class _Token:
    """newlines: how many stand before it."""

    kind: str
    text: str
    at: int
    newlines: int


@dataclass(slots=True)
class _Element:
    """Something with the comments above it and the one that ends its line. blank: whether an empty line was above."""

    above: list[str] = field(default_factory=list)
    beside: str = ""
    blank: bool = False


@dataclass(slots=True)
class _Scalar(_Element):
    text: str = ""


@dataclass(slots=True)
class _Rest(_Element):
    """Comments at the end of a body or list, with nothing below them."""


@dataclass(slots=True)
class _List(_Element):
    elements: list[_Element] = field(default_factory=list)
    one_line: bool = True


@dataclass(slots=True)
class _Body(_Element):
    members: list[_Element] = field(default_factory=list)


@dataclass(slots=True)
class _Member(_Element):
    """head: key and labels. mark: "=" or nothing before the value."""

    head: str = ""
    mark: str = ""
    value: _Element = field(default_factory=_Scalar)


def format_policy(text: str) -> str:
    """The text in its canonical form. Raises NotHcl."""
    try:
        reader = _Reader(text)
        if reader.next.text == "{":
            raise NotHcl("the policy is JSON, and fmt formats only HCL")
        body = reader.body(closing="", depth=0)
    except Misplaced as error:
        line, column = Lines(text).place(error.at)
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
        """The next token that is no comment."""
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
                refuse(token.at, f'expected a name or "{closing}"' if closing else "expected a name")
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
            refuse(mark.at, 'expected "{"' if len(head) > 1 else 'expected "=" or "{"')
        # what stood inside where no comment can stay goes above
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
            refuse(token.at, 'expected a value: a string between quotes, a number, true, false, "[" or "{"')
        return self._list(token, depth + 1)

    def _deep(self, depth: int, closing: str) -> _Body:
        if depth > DEPTH_MAX:
            refuse(self.next.at, f"this is nested over {DEPTH_MAX} levels deep")
        loose, self._comments = self._comments, []
        body = self.body(closing=closing, depth=depth)
        self._comments = loose
        return body

    def _list(self, opening: _Token, depth: int) -> _List:
        if depth > DEPTH_MAX:
            refuse(self.next.at, f"this is nested over {DEPTH_MAX} levels deep")
        found = _List()
        loose, self._comments = self._comments, []
        while not (self.next.kind == "mark" and self.next.text == "]"):
            above = self._peeked()
            element = self._value(depth)
            element.above = [*above, *self._loose()]
            if self.next.text != "]":
                comma = self._take()
                if comma.text != ",":
                    refuse(comma.at, 'expected "," or "]"')
                element.above += self._loose()
            self._beside(element)
            found.elements.append(element)
        end = self._take()
        self._rest(found.elements)
        found.one_line = "\n" not in self._text[opening.at : end.at] and all(map(_short, found.elements))
        self._comments = loose
        return found

    def _end(self, member: _Member) -> None:
        """The comma that may end a member, and the comment on its line."""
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
        """The comments before the next token."""
        self._gather()
        return self._loose()

    def _take(self) -> _Token:
        """The next token that is no comment; the comments before it are kept."""
        if not self._comments:
            self._blank = self._tokens[self._at].newlines > 1
        token = self._gather()
        if token.kind != "nothing":
            self._at += 1
        return token

    def _gather(self) -> _Token:
        """Keep the comments up to the next token, with an empty text for an empty line below one."""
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
    """Whether an element of a list stands on one line."""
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
    """Whether it takes several lines, and so stands apart from its neighbours."""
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
    """The lines of a value; the first without indentation."""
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
                below.append(deeper + ",")  # the mark of a here-document stands alone on its line
            else:
                below[-1] += ","
            lines += _beside(below, element)
        return [*lines, indent + "]"]
    assert isinstance(value, _Scalar)
    return value.text.split("\n")


def _beside(lines: list[str], element: _Element) -> list[str]:
    """The lines with the comment that ends the last of them."""
    if element.beside:
        lines[-1:] = f"{lines[-1]} {element.beside}".split("\n")
    return lines


def _comment_lines(comments: Sequence[str], indent: str) -> list[str]:
    return [line for comment in comments for line in (indent + comment if comment else "").split("\n")]

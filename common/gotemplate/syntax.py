"""Parses a template into a syntax tree.

Function names are checked here, so an unsupported function is rejected before any secret is read.
"""

import math
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace

from holdfast.common.gotemplate.lexer import Token, reject, string_of, tokens


@dataclass(frozen=True)
class Literal:
    """A constant."""

    value: object


@dataclass(frozen=True)
class Variable:
    """A variable: `$name`, "$" for the template's data, or "." for the current value."""

    name: str
    line: int


@dataclass(frozen=True)
class Fields:
    """A chain of field accesses, such as `.Data.user`. If the last name is a method, `arguments` are passed to it."""

    of: Expression
    names: tuple[str, ...]
    line: int
    arguments: tuple[Expression, ...] = ()


@dataclass(frozen=True)
class Call:
    """A function call."""

    function: str
    arguments: tuple[Expression, ...]
    line: int


@dataclass(frozen=True)
class Pipe:
    """A pipeline: each call receives the preceding value as its last argument."""

    value: Expression
    calls: tuple[Call | Fields, ...]


Expression = Literal | Variable | Fields | Call | Pipe


@dataclass(frozen=True)
class Output:
    """Literal text."""

    text: str


@dataclass(frozen=True)
class Show:
    """An action that prints a value or, with a name, assigns it. new: whether it declares the variable."""

    value: Expression
    name: str = ""
    new: bool = False


@dataclass(frozen=True)
class Branch:
    """An `if` or `with` action, as `kind` says. name: the variable that receives the condition's value, if any."""

    kind: str
    condition: Expression
    name: str
    body: Sequence[Node]
    otherwise: Sequence[Node]


@dataclass(frozen=True)
class Range:
    """A `range` action. names: the variables for the key and the value, or for the value alone."""

    over: Expression
    names: tuple[str, ...]
    body: Sequence[Node]
    otherwise: Sequence[Node]


@dataclass(frozen=True)
class Leave:
    """A `break` or `continue` action."""

    kind: str


@dataclass(frozen=True)
class Include:
    """A `template` or `block` action, which renders a named template with `data` as its "."."""

    name: str
    data: Expression
    line: int


Node = Output | Show | Branch | Range | Leave | Include


@dataclass(frozen=True)
class Tree:
    """A parsed template, and the named templates that it defines."""

    nodes: Sequence[Node]
    definitions: Mapping[str, Sequence[Node]]


_CONSTANTS = {"true": True, "false": False, "nil": None}


def parse(text: str, functions: Collection[str], left: str = "{{", right: str = "}}", *, binary: bool = False) -> Tree:
    """Parse a template. functions: the names that it may call. binary: as in `string_of`. Raises TemplateError."""
    reader = _Reader(tokens(text, left or "{{", right or "}}"), functions, binary=binary)
    body, ended = reader.body(within=0)
    if ended is not None:
        reject(f'unexpected "{ended.value}": no block is open', ended.line)
    return Tree(body, reader.definitions)


class _Reader:
    def __init__(self, found: Sequence[Token], functions: Collection[str], *, binary: bool) -> None:
        self.definitions: dict[str, Sequence[Node]] = {}
        self._binary = binary
        self._tokens = found
        self._functions = functions
        self._at = 0
        self._parentheses = 0

    def body(self, *, within: int, loops: int = 0) -> tuple[Sequence[Node], Token | None]:
        """Parse template nodes up to an `else` or `end`, which is consumed and returned.

        within: the nesting depth of blocks.
        loops: the number of enclosing `range` actions.
        """
        if within > 64:
            reject("blocks are nested more than 64 levels deep", self._next.line)
        nodes: list[Node] = []
        while self._at < len(self._tokens):
            token = self._take()
            if token.kind == "text":
                if token.value:
                    nodes.append(Output(token.value))
                continue
            self._at -= 1
            self._space()
            token = self._next
            word = token.value if token.kind == "name" else ""
            if word in ("else", "end"):
                self._at += 1
                return nodes, token
            if word in ("define", "template", "block"):
                self._at += 1
                nodes += self._named_template(token, within)
            elif word in ("if", "with"):
                self._at += 1
                nodes.append(self._branch(word, within, loops))
            elif word == "range":
                self._at += 1
                nodes.append(self._range(within, loops))
            elif word in ("break", "continue"):
                if not loops:
                    reject(f'"{word}" is allowed only inside a range', token.line)
                self._at += 1
                self._expect_end()
                nodes.append(Leave(word))
            else:
                nodes.append(self._show())
        return nodes, None

    def _named_template(self, keyword: Token, within: int) -> list[Include]:
        """Parse a `define`, a `template` or a `block`, which is both. Return the nodes to render in its place."""
        self._space()
        token = self._take()
        if token.kind not in ("string", "raw"):
            reject(f'"{keyword.value}" must be followed by a quoted name', keyword.line)
        name = string_of(token)
        self._space()
        data = Literal(None) if keyword.value == "define" or self._stops() else self._pipeline()
        self._expect_end()
        if keyword.value != "template":
            self.definitions[name], ended = self.body(within=within + 1)
            if ended is None or ended.value != "end":
                reject(f'"{keyword.value}" has no "end"', keyword.line)
            self._expect_end()
        return [] if keyword.value == "define" else [Include(name, data, keyword.line)]

    def _branch(self, kind: str, within: int, loops: int) -> Branch:
        names, value = self._declared()
        self._expect_end()
        body, otherwise = self._bodies(kind, within, loops)
        return Branch(kind, value, names[0] if names else "", body, otherwise)

    def _range(self, within: int, loops: int) -> Range:
        names, value = self._declared(most=2)
        self._expect_end()
        body, otherwise = self._bodies("range", within, loops)
        return Range(value, names, body, otherwise)

    def _bodies(self, kind: str, within: int, loops: int) -> tuple[Sequence[Node], Sequence[Node]]:
        line = self._tokens[self._at - 1].line
        body, ended = self.body(within=within + 1, loops=loops + (kind == "range"))
        otherwise: Sequence[Node] = ()
        if ended is not None and ended.value == "else":
            self._space()
            follows = self._next
            if follows.kind == "name" and follows.value in ("if", "with") and kind != "range":
                self._at += 1
                return body, (self._branch(follows.value, within + 1, loops),)
            self._expect_end()
            otherwise, ended = self.body(within=within + 1, loops=loops)
        if ended is None or ended.value != "end":
            reject(f'"{kind}" has no "end"', line)
        self._expect_end()
        return body, otherwise

    def _show(self) -> Show:
        begun = self._at
        if self._next.kind == "variable":
            name = self._take().value
            self._space()
            mark = self._take()
            if mark.value in (":=", "="):
                shown = Show(self._pipeline(), name, new=mark.value == ":=")
                self._expect_end()
                return shown
            self._at = begun
        shown = Show(self._pipeline())
        self._expect_end()
        return shown

    def _declared(self, most: int = 1) -> tuple[tuple[str, ...], Expression]:
        """Parse a pipeline that may start by declaring up to `most` variables, as in `$a, $b := pipeline`."""
        self._space()
        begun, names = self._at, list[str]()
        while self._next.kind == "variable" and len(names) < most:
            names.append(self._take().value)
            self._space()
            mark = self._take()
            if mark.value == ":=":
                return tuple(names), self._pipeline()
            if mark.value != ",":
                break
            self._space()
        self._at = begun
        return (), self._pipeline()

    def _pipeline(self) -> Expression:
        value, calls = self._command(), list[Call | Fields]()
        while self._next.value == "|" and self._next.kind == "mark":
            line = self._take().line
            into = self._command()
            if not isinstance(into, Call | Fields):
                reject('"|" must be followed by a function', line)
            calls.append(into)
        return Pipe(value, tuple(calls)) if calls else value

    def _command(self) -> Expression:
        """Parse a function call or a single operand."""
        self._space()
        token = self._next
        value = self._operand()
        arguments: list[Expression] = []
        while self._spaced() and not self._stops():
            if (token.value == "(" and not isinstance(value, Fields)) or not isinstance(value, Call | Fields):
                reject("a value is followed by another: only functions take arguments", token.line)
            arguments.append(self._operand())
        return replace(value, arguments=tuple(arguments)) if arguments and isinstance(value, Call | Fields) else value

    def _function(self, token: Token) -> str:
        if token.value not in self._functions:
            reject(f'the function "{token.value}" is not supported', token.line)
        return token.value

    def _operand(self) -> Expression:
        token = self._take()
        value: Expression
        match token.kind:
            case "string" | "raw":
                value = Literal(string_of(token, binary=self._binary))
            case "character":
                if len(character := string_of(token)) != 1:
                    reject("single quotes hold one character: use double quotes for a string", token.line)
                value = Literal(ord(character))
            case "number":
                value = Literal(_number(token))
            case "name" if token.value in _CONSTANTS:
                value = Literal(_CONSTANTS[token.value])
            case "name":
                value = Call(self._function(token), (), token.line)
            case "variable":
                value = Variable(token.value, token.line)
            case "field":
                self._at -= 1
                value = Variable(".", token.line)
            case "mark" if token.value == ".":
                value = Variable(".", token.line)
            case "mark" if token.value == "(":
                self._parentheses += 1
                if self._parentheses > 64:
                    reject("parentheses are nested more than 64 levels deep", token.line)
                value = self._pipeline()
                self._parentheses -= 1
                self._space()
                if self._take().value != ")":
                    reject('a "(" has no matching ")"', token.line)
            case _:
                reject("a value is missing", token.line)
        names: list[str] = []
        while self._next.kind == "field":
            names.append(self._take().value[1:])
        return Fields(value, tuple(names), token.line) if names else value

    @property
    def _next(self) -> Token:
        return self._tokens[self._at]

    def _take(self) -> Token:
        token = self._tokens[self._at]
        self._at += 1
        return token

    def _space(self) -> None:
        while self._next.kind == "space":
            self._at += 1

    def _spaced(self) -> bool:
        """Skip spaces, and return whether the next operand is separated: by those spaces, or by a parenthesis."""
        before = self._at
        self._space()
        return self._at > before or self._next.value == "("

    def _stops(self) -> bool:
        return self._next.kind == "end" or (self._next.kind == "mark" and self._next.value in ("|", ")"))

    def _expect_end(self) -> None:
        self._space()
        token = self._take()
        if token.kind != "end":
            reject("unexpected text at the end of the action", token.line)


def _number(token: Token) -> int | float:
    text = token.value
    if len(text) > 1000:
        reject("the number is too long", token.line)
    try:
        if set(text) & set("xXoObB"):
            return int(text, 0)
        if not set(text) & set(".eE"):
            return int(text, 8 if text.lstrip("+-").startswith("0") else 10)
        number = float(text)
    except ValueError:
        reject("the number is invalid", token.line)
    if math.isinf(number):
        reject("the number is too large", token.line)
    return number

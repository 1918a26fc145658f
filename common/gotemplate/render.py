"""Renders a parsed template."""

import itertools
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from holdfast.common.gotemplate.functions import BUILTINS, Function
from holdfast.common.gotemplate.lexer import TemplateError
from holdfast.common.gotemplate.limits import Budget, Expanding
from holdfast.common.gotemplate.syntax import (
    Branch,
    Call,
    Expression,
    Fields,
    Include,
    Leave,
    Literal,
    Node,
    Output,
    Pipe,
    Range,
    Show,
    Variable,
    parse,
)
from holdfast.common.gotemplate.values import Method, NilPointer, Struct, has_member, member, text, true
from holdfast.proto.errors import HoldfastError

BYTES_MAX = 16 * 1024 * 1024
"""The limit of a template's output, in characters."""


class _Left(Exception):
    """Raised by a template's `break` and `continue` actions to leave the body of a `range`."""

    def __init__(self, kind: str) -> None:
        self.kind = kind


class Template:
    """A parsed template. The constructor raises TemplateError.

    functions: added to Go's predefined functions, or replacing them.
    strict: whether a missing map key is an error.
    left, right: the delimiters of actions, if not "{{" and "}}".
    binary: whether strings can hold any bytes (see `values.py`).
    propagate: errors of functions that `render` raises unchanged instead of as a TemplateError."""

    def __init__(
        self,
        source: str,
        functions: Mapping[str, Function],
        *,
        strict: bool = False,
        left: str = "",
        right: str = "",
        binary: bool = False,
        propagate: tuple[type[HoldfastError], ...] = (),
    ) -> None:
        self.functions = {**BUILTINS, **functions}
        self.tree = parse(source, self.functions.keys(), left, right, binary=binary)
        self.strict = strict
        self.propagate = propagate

    def render(self, data: object = None, budget: Budget | None = None) -> str:
        """Return the output, with `data` as the initial value of "." and "$". Raises TemplateError.

        Without a budget only the output is limited, so pass one for every template that comes from a request."""
        try:
            return _Renderer(self, budget).render(self.tree.nodes, data)
        except RecursionError:
            raise TemplateError("templates or values are nested too deeply") from None

    def render_named(self, name: str, data: object = None) -> str:
        """Return the output of a template that this template defines. Raises TemplateError."""
        return _Renderer(self, None).render([Include(name, Literal(data), 0)], None)


class _Renderer:
    def __init__(self, template: Template, budget: Budget | None) -> None:
        self._template = template
        self._budget = budget
        self._parts: list[str] = []
        self._size = 0

    def render(self, nodes: Sequence[Node], data: object) -> str:
        self._run(nodes, {"$": data, ".": data})
        return "".join(self._parts)

    def _charged(self, value: Any) -> Any:
        if self._budget is not None:
            self._budget.charge(value)
        return value

    def _run(self, nodes: Sequence[Node], outer: dict[str, Any]) -> None:
        """Execute a block. Its variables are local, but assignments to outer variables persist."""
        scope = _Scope(outer)
        self._charged(None)  # an empty loop body also takes a step
        for node in nodes:
            match node:
                case Output(written):
                    self._write(self._charged(written))
                case Show(value, name, new):
                    found = self._value(value, scope)
                    if not name:
                        self._write(text(found))
                    elif new:
                        scope.declare(name, found)
                    else:
                        scope.change(name, found)
                case Branch():
                    self._branch(node, scope)
                case Range():
                    self._range(node, scope)
                case Include(name, argument, line):
                    if name not in self._template.tree.definitions:
                        raise TemplateError(f"the template {name!r} is not defined", line)
                    data = self._value(argument, scope)
                    self._run(self._template.tree.definitions[name], {"$": data, ".": data})
                case Leave(kind):
                    raise _Left(kind)

    def _write(self, written: str) -> None:
        self._size += len(written)
        if self._size > BYTES_MAX:
            raise TemplateError(f"the output exceeds {BYTES_MAX // 1024 // 1024} Mi characters")
        self._parts.append(written)

    def _branch(self, node: Branch, scope: _Scope) -> None:
        value = self._value(node.condition, scope)
        inner = {node.name: value} if node.name else {}
        if true(value):
            self._run(node.body, scope.within(inner | ({".": value} if node.kind == "with" else {})))
        else:
            self._run(node.otherwise, scope.within(inner))

    def _range(self, node: Range, scope: _Scope) -> None:
        items = iter(_items(self._value(node.over, scope)))
        first = next(items, None)
        if first is None:
            self._run(node.otherwise, scope)
            return
        for key, value in itertools.chain((first,), items):
            names = dict(zip(node.names, (key, value) if len(node.names) == 2 else (value,), strict=False))
            try:
                self._run(node.body, scope.within({**names, ".": value}))
            except _Left as left:
                if left.kind == "break":
                    return

    def _value(self, expression: Expression, scope: _Scope) -> Any:
        match expression:
            case Literal(value):
                return self._charged(value)
            case Variable(name, line):
                return self._charged(scope.find(name, line))
            case Fields():
                return self._fields(expression, scope)
            case Call():
                return self._call(expression, scope)
            case Pipe(first, calls):
                value = self._value(first, scope)
                for call in calls:
                    value = (
                        self._call(call, scope, value) if isinstance(call, Call) else self._fields(call, scope, value)
                    )
                return value

    def _fields(self, chain: Fields, scope: _Scope, *piped: Any) -> Any:
        of, line = chain.of, chain.line
        value = scope.find(of.name, line) if isinstance(of, Variable) else self._value(of, scope)
        for position, name in enumerate(chain.names, 1):
            if self._template.strict and isinstance(value, Mapping) and not has_member(value, name):
                raise TemplateError(f"the field {name!r} does not exist", line)
            is_nil = isinstance(value, Struct) and name in value and value[name] is None
            value = NilPointer() if is_nil else self._in_line(line, member, value, name, what=name)
            last = position == len(chain.names)
            arguments = [*(self._value(argument, scope) for argument in chain.arguments), *piped] if last else []
            if isinstance(value, Method):
                value = self._in_line(line, value.function, *arguments, what=name)
            elif arguments:
                raise TemplateError(f"the field {name!r} takes no arguments: only functions do", line)
            self._charged(value)
        return value

    def _call(self, call: Call, scope: _Scope, *piped: Any) -> Any:
        arguments = itertools.chain((self._value(argument, scope) for argument in call.arguments), piped)
        if call.function in ("and", "or") and (call.arguments or piped):  # these short-circuit
            value = None
            for value in arguments:
                if true(value) is (call.function == "or"):
                    break
            return self._charged(value)
        function = self._template.functions[call.function]
        return self._charged(self._in_line(call.line, function, *arguments, what=call.function))

    def _in_line(self, line: int, function: Function, *values: Any, what: str = "") -> Any:
        values = tuple(None if isinstance(value, NilPointer) else value for value in values)
        try:
            if self._budget is not None and isinstance(function, Expanding):
                self._budget.require(function.growth(*values))
            return function(*values)
        except TemplateError as error:
            raise error if error.line else TemplateError(str(error), line) from None
        except HoldfastError as error:
            if isinstance(error, self._template.propagate):
                raise
            raise TemplateError(f"{what}: {error.message}", line) from None
        except TypeError, ValueError, AttributeError, KeyError, IndexError, ArithmeticError:
            # Not chained: the cause may quote a secret.
            raise TemplateError(f"invalid arguments for {what}", line) from None


class _Scope(dict[str, Any]):
    """The template variables of one block. `outer` holds those of the enclosing block."""

    def __init__(self, outer: dict[str, Any]) -> None:
        super().__init__()
        self._outer = outer

    def within(self, names: dict[str, Any]) -> _Scope:
        """Return a nested scope with the given variables."""
        inner = _Scope(self)
        inner.update(names)
        return inner

    def declare(self, name: str, value: Any) -> None:
        """Declare a variable in this block."""
        self[name] = value

    def change(self, name: str, value: Any) -> None:
        """Assign to a variable in the block that declared it."""
        scope = self._holder(name)
        if scope is None:
            raise TemplateError(f"undefined variable {name}")
        scope[name] = value

    def find(self, name: str, line: int) -> Any:
        """Return a variable's value."""
        scope = self._holder(name)
        if scope is None:
            raise TemplateError(f"undefined variable {name}", line)
        return scope[name]

    def _holder(self, name: str) -> dict[str, Any] | None:
        scope: dict[str, Any] = self
        while name not in scope:
            if not isinstance(scope, _Scope):
                return None
            scope = scope._outer  # noqa: SLF001  (its own kind)
        return scope


def _items(value: Any) -> Iterable[tuple[Any, Any]]:
    """Return the keys and values to iterate over. Maps are sorted by key, as in Go."""
    if value is None or isinstance(value, NilPointer):
        return ()
    if isinstance(value, Mapping):
        return ((key, value[key]) for key in sorted(value, key=str))
    if isinstance(value, int) and not isinstance(value, bool):
        return ((number, number) for number in range(value))
    if isinstance(value, Sequence) and not isinstance(value, str):
        return enumerate(value)
    raise TemplateError("range needs a list, a map or an integer")

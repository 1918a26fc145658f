"""Parses the `filter` of a subscription: a subset of the boolean expressions that Vault accepts.

filter     = term ("or" term)*
term       = factor ("and" factor)*
factor     = "not" factor | "(" filter ")" | FIELD operator VALUE
operator   = "==" | "!=" | "contains" | "not contains"
"""

import json
import operator
import re
from collections import deque
from collections.abc import Callable, Mapping
from operator import attrgetter

from holdfast.core.watch.events import Event
from holdfast.proto.errors import InvalidArgument

FILTER_BYTES_MAX = 2048

DEPTH_MAX = 16
"""How deeply parentheses and `not` may nest."""

Predicate = Callable[[Event], bool]

_FIELDS: Mapping[str, Callable[[Event], str]] = {
    "data_path": attrgetter("data_path"),
    "event_type": attrgetter("type"),
    "namespace": attrgetter("namespace"),
    "operation": attrgetter("operation"),
    "source_plugin_mount": attrgetter("mount_path"),
}

_OPERATORS: Mapping[str, Callable[[str, str], bool]] = {
    "==": operator.eq,
    "!=": operator.ne,
    "contains": operator.contains,
    "not contains": lambda text, part: part not in text,
}

_WORD = re.compile(r"[\w./-]+")
_TOKEN = re.compile(rf'"(?:[^"\\]|\\.)*"?|`[^`]*`?|{_WORD.pattern}|[=!]=|\S', re.DOTALL)


def parse_filter(text: str) -> Predicate:
    """Return the test that a filter stands for. A blank one accepts every event. Raises InvalidArgument."""
    tokens = deque(_TOKEN.findall(text))
    if not tokens:
        return lambda _: True
    predicate = _parse_alternatives(tokens, 0)
    if tokens:
        raise _unsupported('expected "and", "or" or the end after a comparison')
    return predicate


def _parse_alternatives(tokens: deque[str], depth: int) -> Predicate:
    terms = [_parse_term(tokens, depth)]
    while _accept(tokens, "or"):
        terms.append(_parse_term(tokens, depth))
    return lambda event: any(term(event) for term in terms)


def _parse_term(tokens: deque[str], depth: int) -> Predicate:
    factors = [_parse_factor(tokens, depth)]
    while _accept(tokens, "and"):
        factors.append(_parse_factor(tokens, depth))
    return lambda event: all(factor(event) for factor in factors)


def _parse_factor(tokens: deque[str], depth: int) -> Predicate:
    if depth > DEPTH_MAX:
        raise _unsupported(f"it is nested more than {DEPTH_MAX} levels deep")
    if _accept(tokens, "not"):
        negated = _parse_factor(tokens, depth + 1)
        return lambda event: not negated(event)
    if not _accept(tokens, "("):
        return _parse_comparison(tokens)
    enclosed = _parse_alternatives(tokens, depth + 1)
    if not _accept(tokens, ")"):
        raise _unsupported('expected ")"')
    return enclosed


def _parse_comparison(tokens: deque[str]) -> Predicate:
    field = _FIELDS.get(_take(tokens))
    if field is None:
        raise _unsupported(f"a comparison must begin with one of the fields {', '.join(_FIELDS)}")
    negation = "not " if _accept(tokens, "not") else ""
    compare = _OPERATORS.get(negation + _take(tokens))
    if compare is None:
        raise _unsupported(f"the operators are {', '.join(_OPERATORS)}")
    value = _parse_value(_take(tokens))
    return lambda event: compare(field(event), value)


def _parse_value(token: str) -> str:
    if _WORD.fullmatch(token):
        return token
    if len(token) > 1 and token[0] == token[-1] == "`":
        return token[1:-1]
    if not token.startswith('"'):
        raise _unsupported("expected a word or a quoted string after the operator")
    try:
        return str(json.loads(token))
    except ValueError:
        raise _unsupported("a string lacks its closing quote, or has an invalid escape") from None


def _accept(tokens: deque[str], expected: str) -> bool:
    is_next = bool(tokens) and tokens[0] == expected
    if is_next:
        tokens.popleft()
    return is_next


def _take(tokens: deque[str]) -> str:
    return tokens.popleft() if tokens else ""


def _unsupported(reason: str) -> InvalidArgument:
    return InvalidArgument(
        f'the filter is not supported: {reason}. For example: data_path == "secret/data/app" and operation != destroy',
        field="filter",
    )

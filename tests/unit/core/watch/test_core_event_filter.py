"""Filters and globs, against Python's own evaluation."""

import fnmatch
import json
from datetime import UTC, datetime

import pytest
from hypothesis import given
from hypothesis import strategies as st

from holdfast.common.globs import matches_glob
from holdfast.core.watch.event_filter import DEPTH_MAX, parse_filter
from holdfast.core.watch.events import Event
from holdfast.proto.errors import InvalidArgument

FIELDS = {
    "event_type": "kv-v2/data-write",
    "operation": "data-write",
    "namespace": "team/",
    "source_plugin_mount": "secret/",
    "data_path": 'secret/data/"and" é',
}
EVENT = Event(
    id="",
    time=datetime(2030, 1, 1, tzinfo=UTC),
    type=FIELDS["event_type"],
    namespace="team/",
    engine="kv",
    mount_path="secret/",
    mount_accessor="",
    mount_version="2",
    path="",
    data_path=FIELDS["data_path"],
    details={},
)
IN_PYTHON = {"==": "{0} == {1}", "!=": "{0} != {1}", "contains": "{1} in {0}", "not contains": "{1} not in {0}"}


@st.composite
def comparisons(draw: st.DrawFn) -> tuple[str, str]:
    """Return a filter, and the same expression in Python."""
    field = draw(st.sampled_from(list(FIELDS)))
    operator = draw(st.sampled_from(list(IN_PYTHON)))
    value = draw(st.sampled_from([*FIELDS.values(), "data", "and", ""]))
    spellings = [json.dumps(value), f"`{value}`", *([value] if value and " " not in value else [])]
    return f"{field} {operator} {draw(st.sampled_from(spellings))}", IN_PYTHON[operator].format(field, repr(value))


def combine(parts: st.SearchStrategy) -> st.SearchStrategy:
    forms = st.sampled_from(["{} and {}", "{} or {}", "not {}", "({})", "not({})"])
    return st.builds(lambda form, *pairs: tuple(map(form.format, *pairs, strict=True)), forms, parts, parts)


@given(st.recursive(comparisons(), combine, max_leaves=6))
def test_filter_has_the_value_of_the_same_python_expression(pair: tuple[str, str]) -> None:
    text, python = pair
    assert parse_filter(text)(EVENT) is eval(python, {}, FIELDS)


@pytest.mark.parametrize(
    "text",
    [
        "operation",
        "operation ==",
        "operation = a",
        'operation == "a',
        "operation == `a",
        'operation == "\\q"',
        "operation == a b",
        "operation == a and",
        "operation == a*",
        "operation not == a",
        "operation is empty",
        "(operation == a",
        "operation == a)",
        "not " * (DEPTH_MAX + 1) + "operation == a",
        "(" * 1000,
    ],
    ids=lambda text: text[:30],
)
def test_other_filter_is_rejected(text: str) -> None:
    with pytest.raises(InvalidArgument, match="the filter is not supported"):
        parse_filter(text)


@given(st.text("ab/", max_size=6), st.text("ab/*", max_size=6))
def test_glob_agrees_with_fnmatch(text: str, pattern: str) -> None:
    assert matches_glob(text, pattern) is fnmatch.fnmatchcase(text, pattern)

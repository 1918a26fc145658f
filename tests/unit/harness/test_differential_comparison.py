"""The differential harness reports what it should, and no more."""

from typing import Any

import pytest
from support.differential.comparison import EMPTY_FOR_NULL, Difference, Response, compare_responses
from support.differential.known import KnownDifference, find_problems


@pytest.mark.parametrize(
    ("holdfast", "vault", "control", "fields"),
    [
        ({"a": 1, "added": 2}, {"a": 1}, {"a": 1}, []),
        ({"a": 1, "added": None}, {"a": 1}, {"a": 1}, ["added"]),
        ({}, {"a": 1}, {"a": 1}, ["a"]),
        ({"a": {"b": 2}}, {"a": {"b": 1}}, {"a": {"b": 1}}, ["a.b"]),
        ({"a": 1}, {"a": True}, {"a": True}, ["a"]),
        ({"id": "x"}, {"id": "y"}, {"id": "z"}, []),
        ({"id": ""}, {"id": "y"}, {"id": "z"}, ["id"]),
        ({"a": []}, {"a": None}, {"a": None}, [f"a{EMPTY_FOR_NULL}"]),
        ({"a": None}, {"a": []}, {"a": []}, ["a"]),
        ({"a": ["y", "x"]}, {"a": ["x", "y"]}, {"a": ["x", "y"]}, []),
        ({"a": ["x", "z"]}, {"a": ["x", "y"]}, {"a": ["x", "y"]}, ["a"]),
        ({"a": ["x", "y"]}, {"a": ["x"]}, {"a": ["x"]}, ["a"]),
        ({"a": {"1": {"n": "x"}}}, {"a": {"2": {"n": "y"}}}, {"a": {"3": {"n": "y"}}}, ["a.*.n"]),
        ({"ttl": 3598}, {"ttl": 3600}, {"ttl": 3600}, []),
        ({"ttl": 1800}, {"ttl": 3599}, {"ttl": 3600}, ["ttl"]),
        (*({"data": {"encryptions": count}} for count in (1000, 70, 70)), []),
        (*({"clock_skew_ms": skew} for skew in (1, 0, 0)), []),
        (*({"clock_skew_ms": skew} for skew in (None, 0, 0)), ["clock_skew_ms"]),
        ({}, {"clock_skew_ms": 0}, {"clock_skew_ms": 0}, ["clock_skew_ms"]),
    ],
)
def test_bodies_are_compared_field_by_field(holdfast: Any, vault: Any, control: Any, fields: list[str]) -> None:
    differences = compare_responses(Response(200, holdfast), Response(200, vault), Response(200, control))
    assert [difference.field for difference in differences] == fields


def test_errors_are_compared_by_status_and_phrase() -> None:
    vault = Response(400, {"errors": ["bad name"]})
    assert compare_responses(Response(400, {"errors": ["bad name: advice"]}), vault, vault, "bad name") == []
    assert compare_responses(Response(400, {"errors": ["other"]}), vault, vault, "bad name")[0].field == "error"
    assert compare_responses(Response(404, vault.body), vault, vault)[0].field == "status"


def test_unlisted_differences_and_unused_globs_are_problems() -> None:
    entry = KnownDifference(("GET a/*",), ("data.x", "data.y"), "difference", "reason")
    x, y = (("GET a/1", Difference(field, "")) for field in entry.fields)
    assert find_problems([x, y], [entry], []) == []
    assert find_problems([x], [], [entry]) == []
    (stale,) = find_problems([x], [entry], [])
    assert stale.startswith("no longer differs, so remove it from the list: data.y")
    assert find_problems([x, y, ("GET b/1", x[1])], [entry], []) == ["GET b/1: data.x: "]

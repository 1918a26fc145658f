"""JSON round-trips exactly or is rejected."""

import asyncio
import json
import math
import threading

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.pytest_plugins.examples import examples

from holdfast.common import json_codec, json_worker
from holdfast.common.json_codec import DATA_BYTES_MAX, dumps, encode, loads, parse_object
from holdfast.proto.errors import InvalidArgument

scalars = (
    st.none()
    | st.booleans()
    | st.integers()
    | st.floats(allow_nan=False, allow_infinity=False)
    | st.text(st.characters(exclude_categories=("Cs",)))
)
names = st.text(st.characters(exclude_categories=("Cs",)), max_size=5)
values = st.recursive(scalars, lambda v: st.lists(v, max_size=4) | st.dictionaries(names, v, max_size=4), max_leaves=20)
objects = st.dictionaries(names, values, max_size=5)


@settings(deadline=None, max_examples=examples(200))
@given(objects)
def test_object_round_trips(value: dict[str, object]) -> None:
    encoded = dumps(value).encode()
    for parsed in (parse_object(encoded), loads(encoded)):
        assert json.dumps(parsed) == json.dumps(value)
        assert dumps(parsed).encode() == encoded
        assert encode(parsed, field="data") == encoded


@pytest.mark.parametrize("number", [2**53 + 1, 2**64, -(2**64) - 1, 10**4000])
def test_integers_of_any_size_stay_integers(number: int) -> None:
    assert parse_object(b'{"n":%d}' % number) == {"n": number}


@pytest.mark.parametrize("text", ["1.0", "0.1", "1e300", "-0.0", "1.7976931348623157e308", "5e-324"])
def test_fractions_stay_doubles(text: str) -> None:
    value = parse_object(b'{"n":%s}' % text.encode())["n"]
    assert isinstance(value, float)
    assert math.copysign(1, value) == math.copysign(1, float(text))
    assert value == float(text)


@pytest.mark.parametrize(
    ("data", "expected"),
    [
        (b"", "must be a JSON object"),
        (b"[]", "must be a JSON object, such as"),
        (b'"secret-marker"', "must be a JSON object, such as"),
        (b"{secret-marker}", "must be a JSON object in UTF-8: .* at character 1"),
        (b'{"secret-marker":1,"secret-marker":2}', "a key is given twice"),
        (b'{"a":{"b":1,"b":1}}', "a key is given twice"),
        (b'{"a":NaN}', "NaN is not JSON"),
        (b'{"a":-Infinity}', "-Infinity is not JSON"),
        (b'{"a":1e400}', "beyond the range of a double"),
        (b'{"a":"\xff"}', "must be a JSON object in UTF-8: bad byte 6"),
        (b'{"a":"\\ud800"}', "half of a UTF-16 surrogate pair"),
        (b'{"a":"\\uDC00x"}', "half of a UTF-16 surrogate pair"),
        (b'{"a":%s1%s}' % (b"[" * 100, b"]" * 100), "nested more than 100 levels"),
        (b'{"a":' + b"[" * 200_000, "nested more than 100 levels"),
        (b'{"a":%s}' % (b"9" * 4301), "an integer of more than 4,300 digits"),
        (b'{"a":"%s"}' % (b"x" * DATA_BYTES_MAX), "at most 1048576 are allowed"),
    ],
)
def test_lossy_json_is_rejected_without_echo(data: bytes, expected: str) -> None:
    with pytest.raises(InvalidArgument, match=expected) as caught:
        parse_object(data)
    assert caught.value.field == "data"
    assert "secret-marker" not in caught.value.message
    assert caught.value.__cause__ is None
    assert caught.value.__suppress_context__ or caught.value.__context__ is None


def test_a_surrogate_pair_is_one_character() -> None:
    assert parse_object(b'{"a":"\\ud83d\\ude00"}') == {"a": "\U0001f600"}


def test_depth_counts_brackets_outside_strings_only() -> None:
    assert parse_object(b'{"a":"%s\\""}' % (b"[" * 500)) == {"a": "[" * 500 + '"'}
    assert parse_object(b'{"a":[%s]}' % b",".join([b"[]"] * 500))["a"] == [[]] * 500


def test_empty_input_may_mean_empty_object() -> None:
    assert parse_object(b"", empty_ok=True) == {}


@settings(deadline=None, max_examples=examples(100))
@given(objects)
def test_the_json_thread_gives_the_same_results_in_pieces(value: dict[str, object]) -> None:
    encoded = dumps({"value": value, "list": [*range(70), value, [value]]}).encode()

    def results() -> tuple[str, ...]:
        return dumps(parse_object(encoded)), dumps(loads(encoded)), json_codec.canonical(loads(encoded))

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(json_codec, "VERY_MANY_VALUES", 1)
        assert asyncio.run(json_worker.run(results)) == results()


@pytest.mark.parametrize("member", ["1\u0663", "1.\u0663", "NaN", "1e400", '{"a":1,"a":1}', "01", "[1,]", "9" * 4301])
async def test_the_json_thread_rejects_the_same_input(member: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(json_codec, "VERY_MANY_VALUES", 1)
    with pytest.raises(InvalidArgument):
        await json_worker.run(parse_object, f'{{"a":[0,{member}]}}'.encode())


async def test_the_largest_texts_are_parsed_after_other_work_and_not_for_a_cancelled_caller() -> None:
    order, blocked, text = list[str](), threading.Event(), b"," * (json_codec.VERY_MANY_VALUES + 1)
    jobs = [
        json_worker.run(blocked.wait),
        json_worker.parse(text, order.append, "parse"),
        json_worker.run(order.append, "encode"),
        json_worker.parse(text, order.append, "cancelled"),
    ]
    *tasks, cancelled = map(asyncio.create_task, jobs)
    await asyncio.sleep(0)
    cancelled.cancel()
    await asyncio.wait([cancelled])
    blocked.set()
    await asyncio.gather(*tasks)
    await json_worker.parse(text, order.append, "last")
    assert order == ["encode", "parse", "last"]

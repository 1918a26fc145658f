"""Compares the results of runs that contain random values, such as keys, tokens and IDs.

A result is flattened into facts: one for each value, with the names that lead to it. A name or value counts as random
if it does not occur in every repetition of the same serial run. Everything else must be equal.
"""

import contextlib
from collections import Counter
from collections.abc import Hashable, Iterator, Sequence
from typing import Any

import msgspec

Fact = tuple[Hashable, ...]


def flatten(value: Any, names: Fact = ()) -> Iterator[Fact]:
    """Yield the facts of a value. The order of a list is ignored, because many are sorted by a random ID."""
    if isinstance(value, msgspec.Struct):
        value = msgspec.structs.asdict(value)
    if isinstance(value, dict):
        for name, member in value.items():
            yield from flatten(member, (*names, name))
    elif isinstance(value, list | tuple):
        for member in value:
            yield from flatten(member, names)
    else:
        yield (*names, repr(value))


def decode(record: bytes) -> Any:
    """Return the structure of a stored record, or its bytes if it has none."""
    for codec in (msgspec.json, msgspec.msgpack):
        with contextlib.suppress(ValueError, TypeError, msgspec.DecodeError):
            if isinstance(value := codec.decode(record), dict | list):
                return value
    return record


def differences(observed: Sequence[Fact], repetitions: Sequence[Sequence[Fact]]) -> list[str]:
    """Return how a result differs from the most similar repetition of a serial run; nothing if it equals one."""
    stable = set.intersection(*({part for fact in facts for part in fact} for facts in repetitions))

    def mask(facts: Sequence[Fact]) -> Counter[str]:
        return Counter(" ".join(str(part) if part in stable else "?" for part in fact) for fact in facts)

    actual = mask(observed)
    reports = [
        [*(f"missing: {fact}" for fact in expected - actual), *(f"extra: {fact}" for fact in actual - expected)]
        for expected in map(mask, repetitions)
    ]
    return min(reports, key=len)

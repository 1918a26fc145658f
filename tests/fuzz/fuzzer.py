"""A seeded mutation fuzzer, and two measures of cost that do not depend on the speed of the machine.

Calls per byte are counted exactly; they catch a parser that is linear with a large constant. CPU time is compared
between a small and a large input; that catches quadratic work inside one call, such as a backtracking expression.
"""

import contextlib
import gc
import statistics
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from random import Random
from typing import NamedTuple

SMALL_BYTES = 1024

GROWTH_MARGIN = 5
"""How much more time for each byte the large input may take. Quadratic work takes 32 to 128 times as much."""

_ATTEMPTS = 3
_SPECIAL = (b"\0", b"\xff", b"\x80", b'"', b"\\", b"\n", b" ", b"%", b"-", b"0", b"9" * 5000, "\U0001f600".encode())


class Shape(NamedTuple):
    """An input of any size: `head`, `unit` repeated, `middle`, `closing` repeated as often, `tail`."""

    head: bytes
    unit: bytes
    middle: bytes = b""
    closing: bytes = b""
    tail: bytes = b""

    def build(self, size: int) -> bytes:
        """Return an input of about this size. All sizes have the same parity, since quotes and escapes pair up."""
        small, count = (max(1, one // len(self.unit + self.closing)) for one in (SMALL_BYTES, size))
        count += (count - small) % 2
        return self.head + self.unit * count + self.middle + self.closing * count + self.tail


@dataclass(frozen=True)
class Target:
    """parse: may raise `rejections` and nothing else. samples: valid inputs. shapes: the known expensive inputs."""

    name: str
    parse: Callable[[bytes], object]
    rejections: tuple[type[Exception], ...]
    samples: Sequence[bytes]
    calls_per_byte_max: float
    shapes: Sequence[Shape] = ()

    def run(self, data: bytes) -> None:
        with contextlib.suppress(*self.rejections):
            self.parse(data)


def mutate(target: Target, random: Random) -> bytes:
    """A sample with a few spans deleted, repeated or replaced."""
    data = random.choice(target.samples)
    for _ in range(random.randint(1, 3)):
        begin, end = _span(data, random)
        other = random.choice(target.samples)
        choices = (b"", data[begin:end] * 2, other[slice(*_span(other, random))], random.randbytes(1))
        data = data[:begin] + random.choice((*choices, random.choice(_SPECIAL))) + data[end:]
    return data


def draw_shape(target: Target, random: Random) -> Shape:
    """A sample in which one span is repeated, or two (which nests brackets); sometimes cut off after the first."""
    data = random.choice(target.samples)
    begin, end = _span(data, random)
    head, unit, rest = data[:begin], data[begin:end], data[end:]
    match random.randrange(3):
        case 0:
            return Shape(head, unit, rest)
        case 1:
            return Shape(head, unit, random.choice(_SPECIAL[:8]))
    begin, end = _span(rest, random)
    return Shape(head, unit, rest[:begin], rest[begin:end], rest[end:])


def _span(data: bytes, random: Random) -> tuple[int, int]:
    begin = random.randrange(len(data) or 1)
    return begin, begin + random.choice((1, 1, 2, 3, 5, 8, 13, 34))


def check_cost(target: Target, shape: Shape, large_bytes: int) -> None:
    """Raise AssertionError if the target makes too many calls for this shape, or its time is not linear."""
    small, large = shape.build(SMALL_BYTES), shape.build(large_bytes)
    target.run(small)  # fills caches, such as that of compiled expressions
    calls = _count_calls(target, small) / len(small)
    assert calls <= target.calls_per_byte_max, f"{target.name}: {calls:.1f} calls per byte for {shape}"
    for _ in range(_ATTEMPTS):  # noise passes in one attempt; quadratic work fails in all
        scaled_s = _typical_cpu_s(target.run, small) * len(large) / len(small)
        # A small input may take a shortcut, so one call for each byte is always allowed.
        allowed_s = GROWTH_MARGIN * scaled_s + _typical_cpu_s(_visit, small) * len(large) / len(small)
        taken_s = _cpu_s(target.run, large)
        if taken_s <= allowed_s:
            return
    raise AssertionError(f"{target.name}: not linear, {taken_s / scaled_s:.0f} times the time per byte for {shape}")


def _visit(data: bytes) -> None:
    for byte in data:
        _ignore(byte)


def _ignore(_: int) -> None:
    pass


def _count_calls(target: Target, data: bytes) -> int:
    """Calls of Python functions. Calls of built-in functions are much cheaper, and vary between Python versions."""
    calls = 0

    def count(_frame: object, event: str, _argument: object) -> None:
        nonlocal calls
        calls += event == "call"

    previous = sys.getprofile()
    with _without_gc():
        sys.setprofile(count)
        try:
            target.run(data)
        finally:
            sys.setprofile(previous)
    return calls


def _typical_cpu_s(function: Callable[[bytes], None], data: bytes) -> float:
    """The median of three runs. Scaled to the large input, one interrupted run would allow quadratic work."""
    return statistics.median(_cpu_s(function, data) for _ in range(3))


def _cpu_s(function: Callable[[bytes], None], data: bytes) -> float:
    with _without_gc():
        began = time.thread_time()
        function(data)
        return time.thread_time() - began


@contextlib.contextmanager
def _without_gc() -> Iterator[None]:
    enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if enabled:
            gc.enable()

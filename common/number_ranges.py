"""Formats sets of numbers, such as a key's versions."""

from collections.abc import Iterable


def format_ranges(numbers: Iterable[int]) -> str:
    """Return the numbers in order, with consecutive ones as a range: `2-4, 7`."""
    distinct = set(numbers)
    firsts = sorted(number for number in distinct if number - 1 not in distinct)
    lasts = sorted(number for number in distinct if number + 1 not in distinct)
    return ", ".join(
        f"{first}-{last}" if first < last else str(first) for first, last in zip(firsts, lasts, strict=True)
    )

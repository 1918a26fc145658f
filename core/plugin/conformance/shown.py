"""Extracts the strings that a log could reveal from an error or a value."""

from collections.abc import Iterator, Mapping
from typing import Any


def loggable_text(error: BaseException) -> str:
    """Return everything that a log could show of an error: its message, repr and causes, but no source lines."""
    text = f"{error} {error!r} {getattr(error, 'details', '')}"
    chain: list[BaseException] = []
    cause: BaseException | None = error
    while cause is not None and cause not in chain:
        chain.append(cause)
        cause = cause.__cause__ or (None if cause.__suppress_context__ else cause.__context__)
    return " ".join([text, *map(str, chain[1:])])


def strings(value: Any) -> Iterator[str]:
    if isinstance(value, str):
        yield value
    elif isinstance(value, Mapping):
        for item in value.values():
            yield from strings(item)
    elif isinstance(value, list | tuple):
        for item in value:
            yield from strings(item)

"""Decides whether a template can reverse what it, or an earlier template, has encoded. No I/O.

FF1 has no integrity check: it decrypts any text of its alphabet. A wrong result can therefore only be prevented.
"""

import functools
from collections.abc import Iterator, Sequence

from holdfast.engines.transform.examples import generate_examples
from holdfast.engines.transform.ff1 import Ff1
from holdfast.engines.transform.patterns import TOKEN, matches
from holdfast.engines.transform.records import Encoding
from holdfast.engines.transform.templates import (
    compile_pattern,
    cycle_walk,
    expand_format,
    extract_groups,
    referenced_groups,
)
from holdfast.proto.errors import InvalidArgument

LENGTH_MAX = 256
"""The maximum number of characters to encrypt. The cost is quadratic in the length."""

_SAMPLED_MAX = 4
"""How many earlier encodings supply examples, to limit the cost of a write."""


class EncodingComparison:
    """Compares what one key decodes with its current encoding and with earlier ones."""

    def __init__(self, secret: bytes, current: Encoding, earlier: Sequence[Encoding]) -> None:
        self._current = current
        self._earlier = earlier
        self._cipher = functools.cache(functools.partial(Ff1, secret))

    def is_ambiguous(self, value: str, tweak: bytes) -> bool:
        """Return whether the current encoding and an earlier one both decode a value, to different results."""

        @functools.cache
        def decrypt(alphabet: str, text: str) -> str:
            return self._cipher(alphabet).decrypt(text, tweak)

        def decode(encoding: Encoding) -> str | None:
            try:
                spans, text = extract_groups(encoding.pattern, value)
                if len(text) > LENGTH_MAX:
                    return None
                step = functools.partial(decrypt, encoding.alphabet)
                return cycle_walk(encoding.pattern, value, spans, text, step)[0]
            except InvalidArgument:
                return None

        result = decode(self._current)
        return result is not None and any(decode(encoding) not in (None, result) for encoding in self._earlier)


def has_ambiguous_example(current: Encoding, earlier: tuple[Encoding, ...]) -> bool:
    """Return whether a sample of values proves that an encoding conflicts with an earlier one."""
    comparison = EncodingComparison(bytes(32), current, earlier)
    examples = (value for encoding in (current, *earlier[-_SAMPLED_MAX:]) for value in generate_examples(encoding))
    return any(comparison.is_ambiguous(value, b"") for value in examples)


def has_rearranged_example(encoding: Encoding, encode_format: str) -> bool:
    """Return whether a sample of values proves that a format turns a value into another that the pattern matches."""
    regex = compile_pattern(encoding.pattern)
    for value in generate_examples(encoding):
        groups = regex.fullmatch(value).groups("")
        formatted = regex.fullmatch(expand_format(encoding.pattern, encode_format, groups))
        if formatted is not None and "".join(formatted.groups("")) != "".join(groups):
            return True
    return False


def keeps_groups(pattern: str, encode_format: str) -> bool:
    """Return whether a format has each capture group once, in the pattern's order."""
    return referenced_groups(pattern, encode_format) == list(range(1, compile_pattern(pattern).groups + 1))


def find_format_problem(pattern: str, encode_format: str, alphabet: str) -> str:
    """Return why values in this format may not decode to their originals, or ""."""
    if not encode_format:
        return ""
    if not keeps_groups(pattern, encode_format):
        return "encode_format does not have each capture group once, in the pattern's order"
    if has_uncaptured_data(pattern, alphabet):
        return "encode_format discards the data that the pattern matches outside its capture groups"
    return ""


@functools.lru_cache(maxsize=64)
def has_uncaptured_data(pattern: str, alphabet: str) -> bool:
    """Return whether a class outside the capture groups matches several characters of the alphabet."""
    classes = {text for text, is_captured in _characters(pattern) if not is_captured}
    return any(matches(f"(?s:.*){text}(?s:.*){text}(?s:.*)", alphabet) is not False for text in classes)


def _characters(pattern: str) -> Iterator[tuple[str, bool]]:
    """Yield each literal and class, and whether it is in a capture group."""
    enclosing = []
    for token in TOKEN.finditer(pattern):
        match token.lastgroup:
            case "capture" | "open" | "flagged_open":
                enclosing.append(token.lastgroup)
            case "close":
                del enclosing[-1:]
            case "character":
                yield token[0], "capture" in enclosing

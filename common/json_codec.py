"""A JSON codec that preserves values exactly, for clients and nodes.

Integers keep their full size, and numbers with a fraction keep their spelling: 3.10 stays 3.10.
"""

import itertools
import json
import json.encoder
import json.scanner
import math
import operator
import re
import threading
from collections.abc import Callable, Iterable, Mapping
from functools import cached_property
from typing import Any, Self

from holdfast.proto.errors import InvalidArgument

DATA_BYTES_MAX = 1024 * 1024
"""The size limit of a secret's or request's data, as JSON."""

BATCH_BYTES_MAX = 2 * DATA_BYTES_MAX
"""The size limit of the data of a request with one of `LARGE_PARAMETERS`."""

LARGE_PARAMETERS = ("batch_input", "backup", "ciphertext", "signature", "hmac")
"""A batch, and the outputs that a client sends back: that request is larger than the one that produced them."""

DEPTH_MAX = 100
"""The nesting limit of objects and arrays, because parsers recurse."""

MANY_VALUES = 4096
"""The most JSON values that a node handles on its event loop (a few milliseconds); more go to a worker thread."""

VERY_MANY_VALUES = 65_536
"""The most JSON values to handle in one call into C, which takes about 15 ms and a few megabytes."""

_SCALARS_PER_C_CALL = 64
"""How many JSON scalars one call into C handles. Few, because the longest integer takes 0.3 ms."""

_INTEGER_LIMIT = 10**4300
_LONG_INTEGER = 10**255
"""The size from which an integer counts as expensive, because converting it to digits takes quadratic time."""

_LONE_SURROGATE = re.compile("[\ud800-\udfff]")
_SURROGATE_ESCAPE = re.compile(rb"\\u[dD]")
_STEPS = {ord("["): 1, ord("{"): 1, ord("]"): -1, ord("}"): -1}
_NO_BRACKETS = bytes(byte for byte in range(256) if byte not in b'[]{}"')
_DIGITS_TO_ZERO = bytes.maketrans(b"123456789", b"000000000")
_CONTAINERS = frozenset({dict, list, tuple})


class _ThreadState(threading.local):
    shares_gil = False


_THREAD = _ThreadState()


def share_gil() -> None:
    """Make this thread's JSON work avoid long calls into C from now on, so that the event loop can get the GIL."""
    _THREAD.shares_gil = True


def encode(value: object, *, field: str, bytes_max: int = DATA_BYTES_MAX, depth_max: int = DEPTH_MAX) -> bytes:
    """Encode a value as compact UTF-8 JSON, preserving key order. Raises InvalidArgument for `field`."""
    encoded = _encode_fast(value, depth_max)
    if encoded is None:
        check(value, field=field, depth_max=depth_max)
        text = _COMPACT.write(value, "")
        encoded = None if not text.isascii() and _LONE_SURROGATE.search(text) else text.encode()
    if encoded is None:  # raised outside the except block, whose exception would attach the whole text as context
        raise InvalidArgument("a string is not valid Unicode (a lone surrogate): correct it", field=field)
    if len(encoded) > bytes_max:
        raise InvalidArgument(
            f"the data has {len(encoded)} bytes of JSON: at most {bytes_max} are allowed; split it", field=field
        )
    return encoded


def request_bytes_max(body: bytes) -> int:
    """Return the size limit for parsing a request. The core checks the limit again, by the parsed parameters."""
    is_large = len(body) > DATA_BYTES_MAX and any(f'"{name}"'.encode() in body for name in LARGE_PARAMETERS)
    return BATCH_BYTES_MAX if is_large else DATA_BYTES_MAX


def parse_object(
    data: bytes, *, field: str = "data", empty_ok: bool = False, bytes_max: int = DATA_BYTES_MAX
) -> dict[str, Any]:
    """Parse a JSON object of at most 100 levels from UTF-8 bytes.

    empty_ok: whether empty input means an empty object. Raises InvalidArgument for `field`, without quoting the data.
    """
    if not data and empty_ok:
        return {}
    if len(data) > bytes_max:
        raise InvalidArgument(f"{field} has {len(data)} bytes; at most {bytes_max} are allowed", field=field)
    if data.count(b"[") + data.count(b"{") > DEPTH_MAX and _depth(data) > DEPTH_MAX:
        raise InvalidArgument(f"{field} is nested more than {DEPTH_MAX} levels deep", field=field)
    try:
        value = _decoder_for(data, _STRICT).decode(data.decode("utf-8"))
        if _SURROGATE_ESCAPE.search(data):
            dumps(value).encode()
    except _Rejected as error:
        raise InvalidArgument(f"{field}: {error}", field=field) from None
    except json.JSONDecodeError as error:
        # `error` holds the whole document, so it must not be chained or quoted.
        raise InvalidArgument(
            f"{field} must be a JSON object in UTF-8: {error.msg} at character {error.pos}", field=field
        ) from None
    except UnicodeDecodeError as error:
        raise InvalidArgument(f"{field} must be a JSON object in UTF-8: bad byte {error.start}", field=field) from None
    except UnicodeEncodeError:
        raise InvalidArgument(f"{field} contains half of a UTF-16 surrogate pair", field=field) from None
    except ValueError:  # Python's guard against quadratic parsing of very long integers
        raise InvalidArgument(f"{field} contains an integer of more than 4,300 digits", field=field) from None
    if not isinstance(value, dict):
        raise InvalidArgument(f'{field} must be a JSON object, such as {{"username": "admin"}}', field=field)
    return value


class SpelledFloat(float):
    """A float that remembers its spelling. text: the number as it appeared in the JSON."""

    __slots__ = ("text",)

    text: str

    def __new__(cls, text: str) -> Self:
        """Create the float from a JSON number."""
        made = float.__new__(cls, text)
        made.text = text
        return made

    def __str__(self) -> str:
        return self.text


def number(text: str) -> float:
    """Parse a number with a fraction or an exponent: as a plain float only if every encoder spells that the same."""
    value = float(text)
    return value if "e" not in text and repr(value) == text else SpelledFloat(text)


_DECODER = json.JSONDecoder(parse_float=number)
"""The shared JSON decoder. It is created once: `json.loads` with options creates a decoder for each call."""


def _decoder_for(data: bytes, decoder: json.JSONDecoder) -> json.JSONDecoder:
    """Return `decoder`, or an equivalent pure Python decoder for a very large text if `share_gil` was called.

    The C decoder would hold the GIL for the whole text, and so block the event loop.
    """
    if not _THREAD.shares_gil or estimate_values(data) <= VERY_MANY_VALUES:
        return decoder
    in_python: Any = json.JSONDecoder(
        object_pairs_hook=decoder.object_pairs_hook,
        parse_constant=decoder.parse_constant,
        parse_float=_ascii_only(decoder.parse_float),
        parse_int=_ascii_only(int),
    )
    in_python.scan_once = json.scanner.py_make_scanner(in_python)  # type: ignore[attr-defined]
    result: json.JSONDecoder = in_python
    return result


def _ascii_only(parse: Callable[[str], Any]) -> Callable[[str], Any]:
    """Wrap a parser of numbers. The scanner in Python also matches the digits of other scripts, which JSON forbids."""

    def parse_ascii(text: str) -> Any:
        if not text.isascii():
            raise _Rejected("a number has a digit that is not ASCII")
        return parse(text)

    return parse_ascii


def _fast_encoder() -> tuple[Callable[[object], bytes], frozenset[type]]:
    """Return a JSON encoder written in C, and the scalar types that it encodes exactly like the Python encoder.

    The encoder raises ValueError for a lone surrogate, for an integer of over 4,300 digits and for a number whose
    original text is beyond the range of a double.
    """
    scalars = frozenset[type]({str, bool, type(None)})
    try:
        import msgspec  # installed on nodes, but optional for clients
    except ImportError:
        write = json.JSONEncoder(ensure_ascii=False, check_circular=False, separators=(",", ":")).encode
        return lambda value: write(value).encode(), scalars

    def spell(value: SpelledFloat) -> msgspec.Raw:
        if not math.isfinite(value):
            raise ValueError("a number is beyond the range of a double")
        return msgspec.Raw(value.text)

    return msgspec.json.Encoder(enc_hook=spell).encode, scalars | {SpelledFloat}


class _FastEncoder:
    """The result of `_fast_encoder`, from its first use: importing msgspec takes a tenth of a command's time."""

    @cached_property
    def write(self) -> Callable[[object], bytes]:
        return _fast_encoder()[0]

    @cached_property
    def scalars(self) -> frozenset[type]:
        return _fast_encoder()[1]


_FAST = _FastEncoder()


def _encode_fast(value: object, depth_max: int) -> bytes | None:
    """The value as compact JSON in UTF-8; None if it needs the general encoder, or is invalid."""
    if not _fits_fast_encoder(value, depth_max):
        return None
    try:
        return _FAST.write(value)
    except ValueError:  # includes UnicodeEncodeError
        return None


def loads(text: str | bytes, **kwargs: Any) -> Any:
    """Parse UTF-8 JSON as `json.loads` does, preserving the spelling of numbers."""
    decoder = _DECODER
    if isinstance(text, bytes):
        decoder, text = _decoder_for(text, decoder), text.decode(errors="surrogatepass")
    return json.loads(text, parse_float=number, **kwargs) if kwargs else decoder.decode(text)


def dumps(value: object, *, indent: int | None = None, spaced: bool = False) -> str:
    """Encode as `json.dumps` does, without escaping non-ASCII characters.

    spaced: whether a space follows each comma and colon. Raises the errors of `json.dumps`, and ValueError for NaN.
    """
    if spaced or indent:
        return _Form(indent, spaced=True).write(value, "\n")
    encoded = _encode_fast(value, DEPTH_MAX + _ENVELOPE_DEPTH)
    return _COMPACT.write(value, "") if encoded is None else encoded.decode()


_ENVELOPE_DEPTH = 8
"""How many levels a response adds around stored data, at most."""


def _fits_fast_encoder(value: object, depth_max: int) -> bool:
    """Whether a value has only exact JSON types, string names, at most `depth_max` levels, no long integer, and no
    float that `repr` writes with an exponent (encoders spell those differently).

    It runs for everything that is stored or returned, so it makes no call for a scalar."""
    scalars = _FAST.scalars
    members: Iterable[object]
    if type(value) is dict:
        for name in value:
            if type(name) is not str:
                return False
        members = value.values()
    elif type(value) is list or type(value) is tuple:
        members = value
    else:
        return type(value) in scalars
    for member in members:
        if type(member) in scalars:
            continue
        if type(member) is int:
            if abs(member) >= _LONG_INTEGER:
                return False
        elif type(member) is float:
            if member and not 1e-4 <= abs(member) < 1e16:
                return False
        elif depth_max <= 1 or not _fits_fast_encoder(member, depth_max - 1):
            return False
    return True


def exceeds(value: object, *, values_max: int, name_chars_max: float = math.inf) -> bool:
    """Whether a JSON value holds more than `values_max` values (objects and arrays count), or names of more than
    `name_chars_max` characters in total. It looks at `values_max` values at most."""
    values_max -= 1
    level = [value]
    while not _CONTAINERS.isdisjoint(map(type, level)):
        below: list[object] = []
        for item in level:
            if not isinstance(item, dict | list | tuple):
                continue
            values_max -= len(item)
            if values_max < 0:
                return True
            if isinstance(item, dict):
                name_chars_max -= sum(map(len, map(str, item)))
                below += item.values()
            else:
                below += item
        level = below
    return name_chars_max < 0


def is_expensive_value(value: object, values_max: int = MANY_VALUES) -> bool:
    """Return whether encoding a value costs more than `values_max` small values do. Long integers count as many."""
    level = [value]
    while level:
        below: list[object] = []
        for item in level:
            if type(item) is str:
                continue
            if type(item) is int:
                values_max -= item.bit_length() ** 2 >> 18
            elif isinstance(item, dict | list | tuple):
                values_max -= len(item)
                if values_max > 0:
                    below += item.values() if isinstance(item, dict) else item
            if values_max <= 0:
                return True
        level = below
    return False


def canonical(value: object) -> str:
    """Return the same ASCII text for equal values: JSON with sorted names and without spaces. It is only hashed, so
    numbers lose their spelling."""
    if _THREAD.shares_gil and is_expensive_value(value, VERY_MANY_VALUES):
        return _canonical_in_pieces(value)
    return _CANONICAL.encode(value)


_CANONICAL = json.JSONEncoder(sort_keys=True, separators=(",", ":"), check_circular=False)


def _canonical_in_pieces(value: Any) -> str:
    kind = type(value)
    if kind is int:
        return repr(value)
    if kind is dict and all(type(name) is str for name in value):
        encode_name = json.encoder.encode_basestring_ascii
        members = [f"{encode_name(name)}:{_canonical_in_pieces(value[name])}" for name in sorted(value)]
        return f"{{{','.join(members)}}}"
    if kind is not list:
        return _CANONICAL.encode(value)
    if len(value) <= 1:
        return f"[{_canonical_in_pieces(value[0])}]" if value else "[]"
    pieces: list[str] = []
    for start in range(0, len(value), _SCALARS_PER_C_CALL):
        items = value[start : start + _SCALARS_PER_C_CALL]
        if _CONTAINERS.isdisjoint(map(type, items)):
            pieces.append(_CANONICAL.encode(items)[1:-1])
        else:
            pieces += map(_canonical_in_pieces, items)
    return f"[{','.join(pieces)}]"


def _write_float(value: float) -> str:
    if not math.isfinite(value):
        raise ValueError("JSON has no NaN and no infinity")
    return float.__repr__(value)


_SCALAR_WRITERS: Mapping[type, Callable[[Any], str]] = {
    str: json.encoder.encode_basestring,
    int: int.__repr__,
    float: _write_float,
    SpelledFloat: operator.attrgetter("text"),
    bool: {True: "true", False: "false"}.__getitem__,
    type(None): {None: "null"}.__getitem__,
}


class _Form:
    """The general encoder, with its indentation and separators."""

    def __init__(self, indent: int | None, *, spaced: bool) -> None:
        self._indent = indent
        self._comma = ", " if spaced and indent is None else ","
        self._colon = ": " if spaced else ":"

    def write(self, value: object, line: str) -> str:
        """Encode any value. line: a newline plus the indentation of the value's line."""
        if (write_scalar := _SCALAR_WRITERS.get(type(value))) is not None:
            return write_scalar(value)
        inner = line if self._indent is None else line + " " * self._indent
        if isinstance(value, list | tuple):
            begin, end = "[", "]"
            parts = [self.write(item, inner) for item in value]
        elif isinstance(value, Mapping):
            begin, end = "{", "}"
            parts = [f"{_name(name)}{self._colon}{self.write(member, inner)}" for name, member in value.items()]
        else:  # a subclass of a scalar type, or not a JSON value
            return json.dumps(value, ensure_ascii=False, allow_nan=False)
        if self._indent is None or not parts:
            return f"{begin}{self._comma.join(parts)}{end}"
        return f"{begin}{inner}{f',{inner}'.join(parts)}{line}{end}"


_COMPACT = _Form(None, spaced=False)


def _name(key: object) -> str:
    """Encode an object key. As in `json.dumps`, a number becomes a string."""
    return json.encoder.encode_basestring(key if isinstance(key, str) else json.dumps(key))


def check(value: object, *, field: str, depth_max: int = DEPTH_MAX) -> None:
    """Raise InvalidArgument for `field` unless the value is JSON that can be stored exactly."""
    level: list[object] = [value]
    depth = 0
    while level:
        if depth > depth_max:
            raise InvalidArgument(f"the data is nested more than {depth_max} levels deep: flatten it", field=field)
        below: list[object] = []
        for item in level:
            if isinstance(item, dict):
                if not all(isinstance(name, str) for name in item):
                    raise InvalidArgument(
                        "an object has a key that is not a string, which JSON does not allow", field=field
                    )
                below.extend(item.values())
            elif isinstance(item, list | tuple):
                below.extend(item)
            else:
                _check_scalar(item, field)
        level = below
        depth += 1


def _check_scalar(value: object, field: str) -> None:
    if value is None or isinstance(value, str | bool):
        return
    if isinstance(value, float):
        if not math.isfinite(value):
            raise InvalidArgument(
                "the data contains NaN or an infinity, which JSON does not allow: send a string", field=field
            )
    elif isinstance(value, int):
        if not -_INTEGER_LIMIT < value < _INTEGER_LIMIT:
            raise InvalidArgument("the data has an integer of over 4,300 digits: send a string", field=field)
    else:
        raise InvalidArgument("the data contains a value that JSON cannot represent: send a string", field=field)


class _Rejected(ValueError):
    """Valid JSON that would not survive a round trip."""


def _members(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    members = dict(pairs)
    if len(members) != len(pairs):
        raise _Rejected("a key is given twice in one object")
    return members


def _double(text: str) -> float:
    value = float(text)
    if not math.isfinite(value):
        raise _Rejected("a number is beyond the range of a double")
    return value if "e" not in text and repr(value) == text else SpelledFloat(text)


def _no_constant(name: str) -> Any:
    raise _Rejected(f"{name} is not JSON")


_STRICT = json.JSONDecoder(object_pairs_hook=_members, parse_float=_double, parse_constant=_no_constant)


def is_expensive(data: bytes) -> bool:
    """Whether parsing a text may cost more than MANY_VALUES values do. An estimate that errs towards yes: it counts
    commas and opening brackets, in strings too, and long runs of digits, whose conversion is quadratic."""
    return len(data) > MANY_VALUES and estimate_values(data) > MANY_VALUES


def estimate_values(data: bytes) -> int:
    """Estimate the cost of parsing a JSON text, as a number of values."""
    long_digits = 256 * data.translate(_DIGITS_TO_ZERO).count(b"0" * 256)
    return sum(map(data.count, b",[{")) + long_digits // 4


def has_many_values(data: bytes) -> bool:
    """Return whether a JSON document is expensive to parse, ignoring the contents of its strings."""
    if len(data) <= MANY_VALUES:
        return False
    unescaped = _drop_escapes(data)
    if unescaped.count(b'"') > 4 * MANY_VALUES:  # a value and its name have four at most
        return True
    return is_expensive(b"".join(unescaped.split(b'"')[::2]))


def _depth(data: bytes) -> int:
    """Return the deepest nesting of brackets outside strings, or an upper bound for malformed JSON."""
    return max(itertools.accumulate(map(_STEPS.__getitem__, _outside_strings(data, _NO_BRACKETS))), default=0)


def _outside_strings(data: bytes, delete: bytes) -> bytes:
    """Return the bytes outside the strings of a JSON text. delete: bytes to omit, which must not include the quote."""
    return b"".join(_drop_escapes(data).translate(None, delete=delete).replace(b'""', b"").split(b'"')[::2])


def _drop_escapes(data: bytes) -> bytes:
    """Remove escaped backslashes and quotes, so that each remaining quote begins or ends a string."""
    return data.replace(b"\\\\", b"").replace(b'\\"', b"")

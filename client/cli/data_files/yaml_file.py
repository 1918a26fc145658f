"""Reads a YAML mapping without YAML's implicit types, so that `no` and `007` stay as they were written."""

import re
from typing import Any

import yaml

from holdfast.client.cli.data_files.errors import DUPLICATE_KEY, error_at
from holdfast.client.local_errors import LocalError
from holdfast.common import json_codec

_LITERAL = re.compile(r"0|-?[1-9][0-9]*|-?(0|[1-9][0-9]*)\.[0-9]+([eE][-+][0-9]+)?")
"""The unquoted values that JSON, YAML 1.1 and YAML 1.2 all read as the same number."""

_KEYWORDS = {
    **dict.fromkeys(("true", "True", "TRUE"), True),
    **dict.fromkeys(("false", "False", "FALSE"), False),
    **dict.fromkeys(("null", "Null", "NULL", "~")),
}
"""The booleans and nulls of both YAML 1.1 and YAML 1.2."""

_MISPLACED_SPACE = re.compile(r"(?:^ *-?|:)\xa0", re.MULTILINE)
"""A no-break space as indentation or as a separator, as in text that was copied from a web page."""

_HASH_VALUE = re.compile(r"[ \t]*#[^ \t\n]")
"""A comment in place of a value that is more likely the value, as in `password: #abc123`."""

_NUMBER = re.compile(r"-?(0|[1-9][0-9]*)(\.[0-9]+)?([eE][-+]?[0-9]+)?")
_STRING_TAG, _FLOAT_TAG = "tag:yaml.org,2002:str", "tag:yaml.org,2002:float"

_NEEDS_ESCAPE = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f\u2028\u2029\ufeff\ufffe\uffff]")
"""Characters that YAML forbids, or that its versions read differently."""

_UNSUPPORTED = "anchors, aliases, merges and tags are not supported. Quote a value that begins with &, * or !"
_NO_BREAK_SPACE = "a no-break space is used where YAML needs a space. Replace it, or quote the text"
_COMMENT = 'quote a value that begins with "#". For an empty value, write ""'
_INVALID = "invalid YAML. Use spaces instead of tabs, check the indentation, and quote values with punctuation"


def parse_yaml(text: str, source: str) -> dict[str, Any]:
    """Return the mapping in a YAML file. Raises LocalError."""
    if control := _NEEDS_ESCAPE.search(text):
        raise error_at(source, text, control.start(), "a control character must be escaped in double quotes")
    text = text.removesuffix("\n") + "\n"  # parsers disagree about a block scalar that ends without a newline
    try:
        return _Reader(text, source).read_document()
    except yaml.MarkedYAMLError as problem:
        _reject_misplaced_space(text, source)
        raise error_at(source, text, problem.problem_mark.index if problem.problem_mark else 0, _INVALID) from None
    except LocalError:
        raise
    except ValueError, OverflowError, RecursionError:
        problem_text = "is nested too deeply, or has too long a number or an invalid Unicode escape"
        raise LocalError(f"{source} {problem_text}.", field="data") from None


def _reject_misplaced_space(text: str, source: str) -> None:
    if space := _MISPLACED_SPACE.search(text):
        raise error_at(source, text, space.start(), _NO_BREAK_SPACE) from None


class _Reader:
    """Builds values from the parser's events, which still show the quotes, anchors and tags."""

    def __init__(self, text: str, source: str) -> None:
        self._text = text
        self._source = source
        self._events = iter(yaml.parse(text, yaml.SafeLoader))

    def read_document(self) -> dict[str, Any]:
        root = next((event for event in self._events if isinstance(event, yaml.NodeEvent)), None)
        if not isinstance(root, yaml.MappingStartEvent):
            _reject_misplaced_space(self._text, self._source)
            raise LocalError(f"{self._source} must contain a YAML mapping, such as `key: value`.", field="data")
        data = dict(self._read_value(root))
        for event in self._events:
            if isinstance(event, yaml.DocumentStartEvent):
                raise self._error(event, "a second YAML document begins. Import one at a time")
        return data

    def _read_value(self, event: Any) -> Any:
        if isinstance(event, yaml.ScalarEvent):
            if event.tag == _FLOAT_TAG and not event.anchor and _NUMBER.fullmatch(event.value):
                return json_codec.loads(event.value)
            text = self._read_text(event)
            if event.style or event.tag:
                return text
            if not text and event.end_mark and _HASH_VALUE.match(self._text, event.end_mark.index):
                raise self._error(event, _COMMENT)
            return json_codec.loads(text) if _LITERAL.fullmatch(text) else _KEYWORDS.get(text, text)
        if event.anchor or event.tag:
            raise self._error(event, _UNSUPPORTED)
        if isinstance(event, yaml.SequenceStartEvent):
            return [self._read_value(item) for item in iter(self._next_item, None)]
        mapping: dict[str, Any] = {}
        for key in iter(self._next_item, None):
            if self._text.endswith("?", 0, key.start_mark.index):  # [?a] holds a key in YAML 1.1, and a string in 1.2
                raise self._error(key, "quote a value that begins with ?")
            if not isinstance(key, yaml.ScalarEvent):
                raise self._error(key, "a key is not a string. Quote a value that begins with {")
            if key.value == "<<" and not key.style:
                raise self._error(key, _UNSUPPORTED)
            if (name := self._read_text(key)) in mapping:
                raise self._error(key, DUPLICATE_KEY)
            mapping[name] = self._read_value(next(self._events))
        return mapping

    def _read_text(self, event: yaml.ScalarEvent) -> str:
        if event.anchor or event.tag not in (None, _STRING_TAG):
            raise self._error(event, _UNSUPPORTED)
        if not event.style and _MISPLACED_SPACE.search(event.value):
            raise self._error(event, _NO_BREAK_SPACE)
        return str(event.value).encode("utf-16", "surrogatepass").decode("utf-16")  # joins escaped surrogate pairs

    def _next_item(self) -> Any:
        event = next(self._events)
        return None if isinstance(event, yaml.CollectionEndEvent) else event

    def _error(self, event: Any, problem: str) -> LocalError:
        return error_at(self._source, self._text, event.start_mark.index, problem)

"""Finds the JSON objects of audit entries in the lines of a log, whatever syslog or a container runtime has added."""

import json
import re
from collections.abc import Iterator
from typing import IO, Any, NamedTuple

LINE_CHARS_MAX = 16 * 1024 * 1024

_DECODE = json.JSONDecoder().raw_decode
_OBJECT = re.compile(r'\{\s*"')
_CRI = re.compile(r"\d{4}-\d\d-\d\dT\S+ (stdout|stderr) ([PF]) ")
_SERVER_LOG = re.compile(r"\[(?:TRACE|DEBUG|INFO|WARN|ERROR)\] ")

_BANNER = re.compile(
    r"(?:^|[:|] )\s*(?:==> (?:Vault|OpenBao) |(?:Administrative Namespace|Api Address|Cgo|Cluster Address"
    r"|Environment Variables|Go Version|HA Storage|Listener \d+|Log Level|Mlock|Recovery Mode|Seal Type|Storage|Version"
    r"|Version Sha|(?:AWS KMS|Azure|GCP KMS|Transit) [A-Za-z ]{1,20}):(?:\s|$))"
)

_LINE_KEYS = ("log", "message", "MESSAGE", "_raw", "line", "textPayload")
"""Where log shippers put the original line. Only there does a text without an entry count as a line of Vault."""
_ENVELOPE_DEPTH_MAX = 8

_NO_ENTRY = "it is not an audit entry in JSON on one line"


class Problem(NamedTuple):
    """Why a line cannot be read. It never quotes the line."""

    reason: str


def read_objects(stream: IO[str]) -> Iterator[tuple[int, dict[str, Any] | Problem]]:
    """Yield each entry or problem with its line number. Blank lines and Vault's server log are skipped."""
    fragments = _Fragments()
    number = 0
    while line := stream.readline(LINE_CHARS_MAX):
        number += 1
        if len(line) == LINE_CHARS_MAX and not line.endswith("\n"):
            while (rest := stream.readline(LINE_CHARS_MAX)) and not rest.endswith("\n"):
                pass
            yield number, Problem(f"it is longer than {LINE_CHARS_MAX:,} characters")
            continue
        if cri := _CRI.match(line):
            line = fragments.join(cri[1], line[cri.end() :].removesuffix("\n"), is_last=cri[2] == "F")
        for found in _parse(line):
            if isinstance(found, Problem) or "request" in found:
                yield number, found
            else:
                yield from ((number, inner) for inner in _unwrap(found, fragments))
    for rest in fragments.pending.values():
        yield from ((number, _as_entry(found)) for found in _parse(rest))


class _Fragments:
    """Joins the parts into which a container runtime splits a long line. Each output stream is split separately."""

    def __init__(self) -> None:
        self.pending: dict[str, str] = {}

    def join(self, output: str, text: str, *, is_last: bool) -> str:
        """Return the whole line, or "" if more parts follow."""
        text = self.pending.pop(output, "") + text
        if is_last or len(text) > LINE_CHARS_MAX:
            return text
        self.pending[output] = text
        return ""


def _unwrap(envelope: dict[str, Any], fragments: _Fragments) -> Iterator[dict[str, Any] | Problem]:
    """Yield the entries inside an object that is not one itself."""
    part = envelope.get("log")
    is_docker = envelope.get("stream") in ("stdout", "stderr") and envelope.keys() <= {"log", "stream", "time", "attrs"}
    if is_docker and isinstance(part, str):
        envelope = {"log": fragments.join(envelope["stream"], part, is_last=part.endswith(("\n", "\r")))}
    found = _search(envelope, _ENVELOPE_DEPTH_MAX)
    yield from [Problem(_NO_ENTRY)] if found is None else found


def _search(value: object, depth: int, *, is_line: bool = False) -> list[dict[str, Any] | Problem] | None:
    """Return the entries and problems in a part of an envelope: none for a server log, and None for other data."""
    if depth == 0:
        return None
    if isinstance(value, dict):
        return _search_object(value, depth)
    if isinstance(value, list):
        results = [found for item in value if (found := _search(item, depth - 1)) is not None]
        return [one for found in results for one in found] if results else None
    if not isinstance(value, str) or not (is_line or '"request' in value or _SERVER_LOG.search(value, 0, 256)):
        return None
    contents: list[dict[str, Any] | Problem] = []
    for parsed in _parse(value):
        found = [parsed] if isinstance(parsed, Problem) or "request" in parsed else _search(parsed, depth - 1)
        contents += [Problem(_NO_ENTRY)] if found is None else found
    return contents


def _search_object(fields: dict[str, Any], depth: int) -> list[dict[str, Any] | Problem] | None:
    if "request" in fields and "type" in fields:
        return [fields]
    if "@level" in fields:
        return []
    result = None
    for key, value in fields.items():
        found = _search(value, depth - 1, is_line=key in _LINE_KEYS)
        if found and not all(isinstance(one, Problem) for one in found):
            return found  # a further field could only hold a copy
        if found is not None and not result:
            result = found
    return result


def _as_entry(found: dict[str, Any] | Problem) -> dict[str, Any] | Problem:
    return found if isinstance(found, Problem) or "request" in found else Problem(_NO_ENTRY)


def _parse(line: str) -> Iterator[dict[str, Any] | Problem]:
    """Yield the JSON objects of a line. There are several if a line break was lost."""
    start = _OBJECT.search(line)
    if _SERVER_LOG.search(line, 0, start.start() if start else 256) and '"request"' not in line:
        return
    if start is None and _BANNER.search(line, 0, 256):
        return
    if start is None and line.strip(" \t\r\n\x00\x1a\ufeff"):
        yield Problem("it is XML: only the audit format json is supported" if "<json:" in line else _NO_ENTRY)
    while start is not None:
        try:
            found, end = _DECODE(line, start.start())
        except ValueError, RecursionError:
            yield Problem("its JSON is truncated or damaged")
            return
        yield found
        start = _OBJECT.search(line, end)
        if start is None and "{" in line[end:]:
            yield Problem("its JSON is truncated or damaged")

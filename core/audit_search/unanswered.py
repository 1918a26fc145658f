"""Finds the requests that have no response in a node's logs, such as those that a crash interrupted.

The logs are read backward, so a response is usually seen before its request. A worker that hands a write over logs the
request in its own file, and the response is in the node's file, so they can also be seen in the other order. Lines are
paired by their bytes, and only a request without a response is parsed.
"""

from holdfast.core.audit_search.messages import shift

TIME = slice(len('{"time":"'), len('{"time":"2026-03-22T02:24:06.945319000Z'))
"""The position of the time in a line."""

_RESPONSES_MAX = 200_000
"""The number of remembered responses above which those that no request can still need are dropped."""

_READS = (b'"operation":"read"', b'"operation":"list"')


class Unanswered:
    """Pairs request and response lines. duration_s: the longest time between a request and its response."""

    def __init__(self, duration_s: float) -> None:
        self._duration_s = duration_s
        self._responses: dict[bytes, bytes] = {}
        self._responses_max = _RESPONSES_MAX
        self._requests: dict[bytes, bytes] = {}

    def add_response(self, line: bytes) -> None:
        """Note a response line."""
        key, time = _key(line), line[TIME]
        if time > self._responses.get(key, b""):
            self._responses[key] = time
        if key in self._requests and self._requests[key][TIME] <= time:
            del self._requests[key]

    def add_request(self, line: bytes, chunk: bytes, end: int) -> None:
        """Note a request line that ends at `end` in a chunk of the log."""
        key = _key(line)
        if self._responses.get(key, b"") >= line[TIME]:
            if _READS[0] in key or _READS[1] in key:  # only a write is logged by two processes
                del self._responses[key]
        elif line > self._requests.get(key, b"") and not _has_response(chunk, key, end):
            self._requests[key] = line  # the latest one, so that all pages of a search agree

    def take(self, since: str) -> list[bytes]:
        """Return the unanswered requests since a time, once. All lines written since then must have been added."""
        time = since.encode()
        keys = [key for key, line in self._requests.items() if line[TIME] >= time]
        lines = [self._requests.pop(key) for key in keys]
        self._responses.update((key, line[TIME]) for key, line in zip(keys, lines, strict=True))
        if len(self._responses) > self._responses_max:
            latest = shift(since, self._duration_s).encode()
            self._responses = {key: time for key, time in self._responses.items() if time <= latest}
            self._responses_max = max(_RESPONSES_MAX, 2 * len(self._responses))
        return lines


def _key(line: bytes) -> bytes:
    """Return a request's ID, operation, path and namespace. The requests of one API call share the ID."""
    begin = line.find(b'"request":{"id":')
    return line[begin : line.find(b',"data":', begin)]


def _has_response(chunk: bytes, key: bytes, begin: int) -> bool:
    """Look for a response that the search skipped, because it names another caller or has an earlier time."""
    while key and (found := chunk.find(key, begin)) >= 0:
        start, begin = chunk.rfind(b"\n", 0, found) + 1, found + 1
        is_response = chunk.startswith(b'","type":"response"', start + TIME.stop)
        if is_response and chunk.find(b'"request":{"id":', start) == found:  # not in another request's parameters
            return True
    return False

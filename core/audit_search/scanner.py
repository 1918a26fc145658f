"""The scanner process: searches one node's log files, newest lines first, and exits.

It reads a `ScanJob` from standard input and writes a `Result` to standard output. It has no keys. It imports only
msgspec and this package, so that it starts quickly.

The scan runs in a new process with a lower priority. A thread would compete with the event loop for the GIL for
seconds, and could not be killed on a hung disk. The process finds the end of the period by binary search and reads
backward, all writers' files in step, until the page is full or the period is covered. It parses only the lines that
contain the rarest of the filter's byte strings. Clients control parts of a line, so only the parsed fields decide a
match. Lines are in write order, not time order: positions are dated by responses and events, which are written
promptly, and the scan starts 5 s after the period (100 s for request lines).
"""

import contextlib
import heapq
import os
import re
import sys
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path
from time import monotonic
from typing import Any

import msgspec

from holdfast.core.audit_search.lines import (
    GROUP_FIELDS,
    MALFORMED,
    Line,
    Matcher,
    finds_unanswered,
    is_vault_entry,
    parse_line,
)
from holdfast.core.audit_search.log_files import WriterLog, find_lost_workers, last_write_time, list_writers
from holdfast.core.audit_search.messages import (
    GROUPS_MAX,
    OUTCOME_UNKNOWN,
    OUTCOMES,
    Entry,
    Gap,
    GapReason,
    Group,
    Query,
    Readings,
    Result,
    ScanJob,
    SecretReads,
    shift,
)
from holdfast.core.audit_search.unanswered import TIME, Unanswered

RESPONSE_DELAY_S, REQUEST_DELAY_S = 5.0, 100.0
"""How long after the time that it shows a line may have been written: a response or an event, and a request."""

_DISORDER_S = 1.0
"""How much later a response's time may be than that of a response that was written after it."""

_GROUP_BYTES_MAX = 3840 * 1024
"""The maximum size of all groups. A result must fit a message between nodes, which has at most 4 MiB."""

_READING_BYTES = 44
"""The most that one reader's reads of one secret add to a result."""

_WORKER_CHAIN = re.compile(rb'^\{"time":"([^"]{30})","type":"event",[^{]*\{"chain":"[^"]*/worker-([0-9]+)"')
"""The start or the end of a worker's chain, in the node's own log."""

_NEEDLE_CHOICE_CHUNKS = 64
"""The rarest needle is chosen again after this many chunks."""

_TYPE_OFFSET = len('{"time":"2026-03-22T02:24:06.945319000Z",')

_NICE = 5


class _Collector:
    """Retains the newest matching entries, and counts all of them."""

    def __init__(self, query: Query) -> None:
        self._query = query
        self._newest: list[tuple[str, str, int, Entry]] = []
        self._result = Result()
        self._getters = [[GROUP_FIELDS[name] for name in fields] for fields in query.groupings]
        self._groups: list[dict[tuple[Any, ...], Group]] = [{} for _ in query.groupings]
        self._group_bytes = 0
        self._second, self._bucket = "", [0]

    @property
    def oldest_needed(self) -> str:
        """The time before which no line can change the result."""
        query = self._query
        if query.counts or len(self._newest) < query.limit:
            return query.start
        return self._newest[0][0] if self._newest else query.end

    def add(self, line: Line, text: bytes) -> None:
        """Add a matching line."""
        query, newest, time = self._query, self._newest, line.time
        self._result.total += 1
        if len(newest) < query.limit or (newest and time >= newest[0][0]):
            item = time, line.id, self._result.total, line.summarize(text if query.full else b"")
            (heapq.heappush if len(newest) < query.limit else heapq.heappushpop)(newest, item)
        if query.interval_s:
            if not time.startswith(self._second or "-"):
                unix_s = int(datetime.fromisoformat(time).timestamp())
                self._second = time[:19]
                self._bucket = self._result.buckets.setdefault(unix_s - unix_s % query.interval_s, [0] * len(OUTCOMES))
            self._bucket[OUTCOMES.index(line.outcome)] += 1
        for getters, groups in zip(self._getters, self._groups, strict=True):
            key = tuple([get(line) for get in getters])
            if (group := groups.get(key)) is not None:
                group.count += 1
                group.first, group.last = min(group.first, time), max(group.last, time)
            elif len(groups) < GROUPS_MAX and self._group_bytes < _GROUP_BYTES_MAX:
                groups[key] = Group(key=key, count=1, first=time, last=time)
                self._group_bytes += len(msgspec.msgpack.encode(groups[key]))
            else:
                self._result.groups_truncated = True

    def finish(self) -> Result:
        """Return the result, without gaps."""
        self._result.entries = [entry for *_, entry in sorted(self._newest, reverse=True)]
        self._result.groups = [list(groups.values()) for groups in self._groups]
        return self._result


class _ReadCollector:
    """Counts each reader's reads of each secret."""

    def __init__(self, query: Query, reads: SecretReads) -> None:
        self.oldest_needed = query.start
        self._reads = reads
        self._readers: dict[tuple[str, str, tuple[str, ...]], int] = {}
        self._secrets: dict[str, dict[int, tuple[int, int, str]]] = {}
        self._bytes = 0

    def add(self, line: Line, _text: bytes) -> None:
        """Add a matching line, if its secret is in the range."""
        request, auth = line.request, line.auth
        name = self._reads.find_name(request.namespace.path + request.path, request.mount_point)
        if name is None or self._bytes > _GROUP_BYTES_MAX:
            return
        if (reader := self._readers.get(key := (auth.entity_id, auth.display_name, line.policies))) is None:
            reader = self._readers[key] = len(self._readers)
            self._bytes += len(msgspec.msgpack.encode(key))
        if (readings := self._secrets.get(name)) is None:
            readings = self._secrets[name] = {}
            self._bytes += len(msgspec.msgpack.encode((name, ())))
        if (known := readings.get(reader)) is None:
            readings[reader] = reader, 1, line.time
            self._bytes += _READING_BYTES
        else:
            readings[reader] = reader, known[1] + 1, max(known[2], line.time)

    def finish(self) -> Result:
        """Return the result, without gaps."""
        secrets = {name: list(readings.values()) for name, readings in self._secrets.items()}
        readings = Readings(readers=list(self._readers), secrets=secrets)
        return Result(readings=[readings], groups_truncated=self._bytes > _GROUP_BYTES_MAX)


class _Scan:
    """One search of the logs of all writers."""

    def __init__(self, job: ScanJob) -> None:
        self._job, self._query = job, job.query
        self._matcher = Matcher(job.query.filter)
        reads = job.query.filter.reads
        self._collector = _Collector(job.query) if reads is None else _ReadCollector(job.query, reads)
        self._workers: dict[int, str] = {}
        """By a worker's number, the earliest time at which the node's log shows that it had written a line."""
        self._needle, self._chunks = b"", 0
        self._damaged = 0
        self._unanswered = Unanswered(REQUEST_DELAY_S) if finds_unanswered(job.query.filter) else None

    def run(self) -> Result:
        query, deadline = self._query, self._job.deadline
        with contextlib.ExitStack() as stack:
            logs: list[WriterLog] = []
            for index, path in enumerate(list_writers(Path(self._job.file))):
                logs.append(WriterLog(path, query.start, query.end, is_worker=index > 0, deadline=deadline))
                stack.callback(logs[-1].close)
            stopped_at = self._scan(logs)
        result = self._collector.finish()
        result.stopped_at, result.first_test = stopped_at, logs[0].first_test
        result.gaps = [gap for log in logs for gap in log.gaps]
        result.gaps += find_lost_workers(logs, self._workers, query.start, query.end)
        if self._damaged:
            message = f"{self._damaged} damaged lines were skipped: run `holdfast audit verify` on this node's files"
            result.gaps.append(Gap(start=query.start, end=query.end, reason=GapReason.UNREADABLE, message=message))
        return result

    def _scan(self, logs: list[WriterLog]) -> str:
        """Read the logs backward in step. If time runs out, return the time since which all lines were examined."""
        query = self._query
        end = query.end if query.before is None else min(query.end, query.before[0])
        needs_requests = query.filter.type in ("request", "any") or self._unanswered is not None
        written_until = shift(end, REQUEST_DELAY_S if needs_requests else RESPONSE_DELAY_S)
        unread_until: dict[Iterator[tuple[bytes, int, int]], str] = {
            log.read_backward(written_until): written_until for log in logs
        }
        while unread_until:
            chunks, until = max(unread_until.items(), key=lambda item: item[1])
            self._collect_unanswered(until)
            if until < self._collector.oldest_needed:
                break
            if monotonic() > self._job.deadline:
                return min(until, query.end)
            if (chunk := next(chunks, None)) is None:
                del unread_until[chunks]
                continue
            self._search_chunk(*chunk)
            if query.counts:
                self._note_workers(*chunk)
            if written := last_write_time(*chunk):
                with contextlib.suppress(ValueError):  # a damaged line
                    unread_until[chunks] = shift(written, _DISORDER_S)
        self._collect_unanswered(query.start)
        return ""

    def _collect_unanswered(self, since: str) -> None:
        for text in self._unanswered.take(since) if self._unanswered is not None else ():
            self._collect(text, default_error=OUTCOME_UNKNOWN)

    def _note_workers(self, data: bytes, begin: int, end: int) -> None:
        while (found := data.rfind(b'"event":"worker_chain_', begin, end)) >= 0:
            end = data.rfind(b"\n", begin, found) + 1 or begin  # the start of this line
            if match := _WORKER_CHAIN.match(data[end : data.find(b"\n", found)]):
                time, worker = match[1].decode(errors="replace"), int(match[2])
                if time >= self._query.start:
                    self._workers[worker] = min(time, self._workers.get(worker, time))

    def _search_chunk(self, data: bytes, begin: int, end: int) -> None:
        """Parse the lines that contain the needle, last first, and collect those that match."""
        if self._chunks % _NEEDLE_CHOICE_CHUNKS == 0:
            self._needle = min(self._matcher.needles, key=lambda needle: (data.count(needle), -len(needle)))
        self._chunks += 1
        needle, unanswered = self._needle, self._unanswered
        skip_requests, until = self._query.filter.type in ("response", "event"), self._query.end.encode()
        while (found := data.rfind(needle, begin, end)) >= 0:
            end = data.rfind(b"\n", begin, found) + 1 or begin  # the start of this line
            stop = data.find(b"\n", found)
            text = data[end:stop]
            if skip_requests and text.startswith(b'"type":"request"', _TYPE_OFFSET):
                if unanswered is not None and text[TIME] < until:
                    unanswered.add_request(text, data, stop)
                continue
            if unanswered is not None and text.startswith(b'"type":"response"', _TYPE_OFFSET):
                unanswered.add_response(text)
                if text[TIME] >= until:
                    continue
            self._collect(text)

    def _collect(self, text: bytes, default_error: str = "") -> None:
        query = self._query
        try:
            line = parse_line(text)
            if default_error and not line.reason:
                line = msgspec.structs.replace(line, error=default_error)
            in_page = query.before is None or (line.time, line.id) < query.before
            if in_page and query.start <= line.time < query.end and self._matcher.matches(line):
                self._collector.add(line, text)
        except MALFORMED:
            if not is_vault_entry(text):
                self._damaged += 1


def scan(job: ScanJob) -> Result:
    """Search a node's log files. A failure becomes a gap of the result."""
    query = job.query
    try:
        return _Scan(job).run()
    except TimeoutError:
        return Result(stopped_at=query.end)
    except OSError as error:
        message = f"cannot read the audit log's directory: {error.strerror}"
        return Result(gaps=[Gap(start=query.start, end=query.end, reason=GapReason.UNREADABLE, message=message)])


def main() -> None:
    """Run the job on standard input at a lower priority than the node's."""
    with contextlib.suppress(OSError):
        os.nice(_NICE)
    job = msgspec.msgpack.decode(sys.stdin.buffer.read(), type=ScanJob)
    sys.stdout.buffer.write(msgspec.msgpack.encode(scan(job)))


if __name__ == "__main__":
    main()

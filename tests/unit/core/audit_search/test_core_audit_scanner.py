"""The scanner finds in generated log files what parsing every line finds, and reads only what it needs."""

import asyncio
import itertools
import json
import math
import os
import random
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from holdfast.core.audit import AuditEntry
from holdfast.core.audit_search import log_files, scanner
from holdfast.core.audit_search.messages import Filter, Query, Result, ScanJob, shift
from holdfast.core.audit_search.node import scan_in_process
from holdfast.core.plugin.internal.audit_device import Chain, chain_mac
from holdfast.proto.errors import Unavailable

START = "2027-01-01T00:00:00.000000000Z"
REQUESTS = 600


def write_log(file: Path, seed: int, *, rotations: int, suffix: str = ".{:08d}") -> None:
    """Write a request about every second. Request lines are up to a minute late, and some lines are long."""
    draw, chain = random.Random(seed), Chain(chain_mac(bytes([seed]) * 32))
    test = AuditEntry(type="event", time=START, operation="audit_device_test")
    batches = [chain.written([test.encode()])]
    for second in range(REQUESTS):
        time = shift(START, second + draw.random())
        request: dict[str, Any] = {"operation": "read", "path": f"secret/{draw.randrange(5)}"}
        request["request_id"] = f"{seed}-{second}"
        request["data"] = {"padding": "x" * draw.choice([0] * 50 + [40_000])}
        entries = (
            AuditEntry(type="request", time=max(START, shift(time, -draw.choice([0, 0, 0, 60]))), **request),
            AuditEntry(type="response", time=time, **request),
        )
        batches.append(chain.written([entry.encode() for entry in entries]))
    size = math.ceil(len(batches) / (rotations + 1))
    for number in range(rotations + 1):
        path = (
            file if number == rotations else file.with_name(file.name + suffix.format(number + 1, rotations - number))
        )
        path.write_bytes(b"".join(batches[number * size : (number + 1) * size]))
        os.utime(path, (number, number))


@pytest.fixture(scope="module")
def log(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A node's log, a worker's, and one of a worker that logrotate rotates. The last line is still being written."""
    folder = tmp_path_factory.mktemp("audit")
    write_log(folder / "audit.log", 1, rotations=3)
    write_log(folder / "audit.worker-1.log", 2, rotations=0)
    write_log(folder / "audit.worker-2.log", 3, rotations=2, suffix=".{1}")
    write_log(folder / "audit-other-node.log", 4, rotations=0)
    with (folder / "audit.log").open("ab") as file:
        file.write(b'{"time":"2027-01-01T00:10:00.000000000Z","type":"response","chain":')
    return folder / "audit.log"


@pytest.fixture(scope="module")
def lines(log: Path) -> list[dict[str, Any]]:
    files = [file for file in log.parent.iterdir() if "other" not in file.name]
    return [json.loads(line) for file in files for line in file.read_bytes().split(b"\n")[:-1]]


@pytest.fixture(autouse=True)
def _small_chunks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log_files, "CHUNK_BYTES", 8192)


def scan(log: Path, filter_: Filter, first_s: float = 0, last_s: float = REQUESTS, **query: Any) -> Result:
    period = {"start": shift(START, first_s), "end": shift(START, last_s)}
    return scanner.scan(ScanJob(file=str(log), query=Query(filter=filter_, **period, **query), deadline=1e12))


@pytest.mark.parametrize("seed", range(20))
def test_the_scanner_agrees_with_parsing_every_line(log: Path, lines: list[dict[str, Any]], seed: int) -> None:
    draw = random.Random(seed)
    first_s, last_s = sorted(draw.uniform(0, REQUESTS) for _ in range(2))
    filter_ = Filter(type=draw.choice(["request", "response"]), path=draw.choice(["secret/1", "secret/*"]))
    expected = [
        line["time"]
        for line in lines
        if line["type"] == filter_.type
        and shift(START, first_s) <= line["time"] < shift(START, last_s)
        and line["request"]["path"].startswith(filter_.path.removesuffix("*"))
    ]
    page = scan(log, filter_, first_s, last_s, limit=20)
    assert [entry.time for entry in page.entries] == sorted(expected, reverse=True)[:20]
    counted = scan(log, filter_, first_s, last_s, interval_s=60, groupings=(("path",),))
    assert counted.total == sum(map(sum, counted.buckets.values())) == len(expected)
    assert sum(group.count for group in counted.groups[0]) == len(expected)
    assert page.gaps == counted.gaps == []


def test_a_short_period_or_a_first_page_reads_a_small_part_of_the_log(
    log: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    sizes: list[int] = []
    pread = os.pread
    monkeypatch.setattr(os, "pread", lambda *arguments: sizes.append(arguments[1]) or pread(*arguments))
    assert scan(log, Filter(), interval_s=60).total == 3 * REQUESTS
    everything = sum(sizes)
    for query in ({"first_s": 200, "last_s": 210, "interval_s": 60}, {"limit": 10}):
        for outcome, share in (("success", 1 / 3), ("", 1 / 2)):  # a missing response may follow the period
            sizes.clear()
            scan(log, Filter(outcome=outcome), **query)
            assert sum(sizes) < everything * share


def test_timed_out_scan_is_complete_after_reported_time(
    log: Path, lines: list[dict[str, Any]], monkeypatch: pytest.MonkeyPatch
) -> None:
    clock = itertools.count(10**12 - 60)
    monkeypatch.setattr(scanner, "monotonic", lambda: next(clock))
    result = scan(log, Filter(), limit=10_000)
    assert START < result.stopped_at < shift(START, REQUESTS - 10)
    newer = {line["time"] for line in lines if line["type"] == "response" and line["time"] >= result.stopped_at}
    assert newer <= {entry.time for entry in result.entries}


def test_groups_are_limited(log: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scanner, "GROUPS_MAX", 3)
    result = scan(log, Filter(), groupings=(("path",),))
    assert (len(result.groups[0]), result.groups_truncated, result.total) == (3, True, 3 * REQUESTS)


def test_a_rotation_during_the_search_neither_hides_nor_repeats_lines(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = tmp_path / "audit.log"
    write_log(file, 1, rotations=1)
    list_rotated = log_files.WriterLog._list_rotated

    def rotate_then_list(self: log_files.WriterLog, path: Path) -> list[Path]:
        file.rename(tmp_path / "audit.log.00000002")
        file.touch()
        return list_rotated(self, path)

    monkeypatch.setattr(log_files.WriterLog, "_list_rotated", rotate_then_list)
    result = scan(file, Filter(), interval_s=60)
    assert (result.total, result.gaps) == (REQUESTS, [])


async def test_the_scanner_process_returns_the_same_result(log: Path) -> None:
    query = Query(filter=Filter(path="secret/1"), start=START, end=shift(START, REQUESTS), limit=5, interval_s=60)
    job = ScanJob(file=str(log), query=query, deadline=1e12)
    assert await scan_in_process(job) == scanner.scan(job)


async def test_a_cancelled_search_kills_its_scanner(log: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    processes: list[subprocess.Popen[bytes]] = []

    def start_stopped(*arguments: Any, **options: Any) -> subprocess.Popen[bytes]:
        processes.append(subprocess.Popen(*arguments, **options))
        processes[0].send_signal(signal.SIGSTOP)  # as if its disk hung
        return processes[0]

    monkeypatch.setattr("holdfast.core.audit_search.node.Popen", start_stopped)
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0):
            await scan_in_process(ScanJob(file=str(log), query=Query(filter=Filter(), start="", end=""), deadline=0))
    assert await asyncio.to_thread(processes[0].wait, 60) == -signal.SIGKILL


async def test_a_search_that_gets_no_thread_reaps_its_scanner(log: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    processes: list[subprocess.Popen[bytes]] = []

    def start(*arguments: Any, **options: Any) -> subprocess.Popen[bytes]:
        processes.append(subprocess.Popen(*arguments, **options))
        return processes[0]

    monkeypatch.setattr("holdfast.core.audit_search.node.Popen", start)
    monkeypatch.setattr("holdfast.common.path_threads._OneCall.submit", Mock(side_effect=Unavailable("full")))
    with pytest.raises(Unavailable):
        await scan_in_process(ScanJob(file=str(log), query=Query(filter=Filter(), start="", end=""), deadline=0))
    assert processes[0].returncode == -signal.SIGKILL
    assert processes[0].stdout.closed


def test_scanner_imports_no_other_server_module() -> None:
    code = "import sys, holdfast.core.audit_search.scanner; print(*sys.modules)"
    modules = subprocess.run([sys.executable, "-P", "-c", code], capture_output=True, text=True, check=True).stdout
    others = {name for name in modules.split() if name.startswith("holdfast.") and "audit_search" not in name}
    assert others == {"holdfast.core"}

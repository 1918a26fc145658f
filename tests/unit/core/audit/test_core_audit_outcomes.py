"""Every write that takes effect has an audited outcome, and a request without a response is reported as unknown."""

import asyncio
import contextlib
import itertools
import math
import random
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from support.node.audit_lines import audit_caller
from support.node.audit_search import audited_node, rule
from support.node.core_node import CoreNode, RecordingAuditDevice
from support.node.local_consensus import Fault
from support.node.workers import node_with_workers

from holdfast.core.audit import AuditBroker, AuditEntry
from holdfast.core.audit_search import log_files, scanner, unanswered
from holdfast.core.audit_search.messages import Filter, Query, Result, ScanJob, shift
from holdfast.core.mounts.router import Paths, SystemMount
from holdfast.core.pipeline.shield import Shield
from holdfast.core.plugin import Operation, PathSpec, Response
from holdfast.core.plugin.internal.audit_device import Chain, chain_mac
from holdfast.core.plugin.internal.contract import ActionContext, node_operation
from holdfast.proto.errors import Corruption, HoldfastError, NotFound

START = "2027-01-01T00:00:00.000000000Z"
VALUE = {"data": {"a": 1}}


async def cancel_at_every_step(send: Callable[[int], Awaitable[object]]) -> int:
    """Cancel request N after N event loop iterations, until one completes. Return the number of requests."""
    for number in itertools.count():
        before = asyncio.all_tasks()
        task = asyncio.ensure_future(send(number))
        for _ in range(number):
            await asyncio.sleep(0)
        is_last = not task.cancel()
        while others := asyncio.all_tasks() - before:
            await asyncio.wait(others)
        for _ in range(20):  # entries that nobody waits for
            await asyncio.sleep(0)
        if is_last:
            task.result()
            return number + 1
    raise AssertionError


@pytest.mark.parametrize("process", ["main", "worker", "handed over"])
async def test_write_that_is_cancelled_at_any_step_has_its_true_outcome(process: str) -> None:
    device = RecordingAuditDevice()
    broker = AuditBroker([device])
    with mock.patch("holdfast.core.audit.devices.AuditDevices.current", lambda _, txn: broker.current(txn)):
        async with node_with_workers() as rig:
            sender = rig if process == "main" else rig.workers[0]
            rig.workers[0].core.main.accepts_batches = process == "worker"
            rig.consensus.commit_turns = 3
            await sender.ask("update", "secret/data/warm", VALUE)
            count = await cancel_at_every_step(lambda number: sender.ask("update", f"secret/data/{number}", VALUE))
            entries, stored = list(device.entries), []
            for number in range(count):
                with contextlib.suppress(NotFound):
                    await rig.ask("read", f"secret/data/{number}")
                    stored.append(number)
    assert 3 < len(stored) < count
    for number in range(count):
        logged = [(entry.type, entry.error) for entry in entries if entry.path == f"secret/data/{number}"]
        if number in stored:
            assert logged == [("request", ""), ("response", "")]
        else:
            assert logged in ([], [("request", ""), ("response", "CANCELLED")])


async def test_node_operation_that_is_cancelled_at_any_step_has_its_true_outcome() -> None:
    device, started = RecordingAuditDevice(), []

    async def run(context: ActionContext) -> Response:
        started.append(context.request.path)
        for _ in range(3):
            await asyncio.sleep(0)
        return Response()

    spec = PathSpec("{name}", {Operation.UPDATE: node_operation(run, "Run.")})
    mount = SystemMount("sys/run/", Paths("run", "Runs.", (spec,)), "local/run")
    node = await CoreNode(audit=AuditBroker([device]), system=[mount]).bootstrap()
    await cancel_at_every_step(lambda number: node.ask("update", f"sys/run/{number}"))
    assert len(started) > 3
    assert [entry.path for entry in device.entries if entry.type == "response" and not entry.error] == started


async def test_fatal_error_after_the_caller_has_gone_stops_the_node() -> None:
    fatal: asyncio.Future[HoldfastError] = asyncio.get_running_loop().create_future()

    async def work() -> None:
        caller.cancel()
        await asyncio.wait([caller])
        raise Corruption("damaged")

    caller = asyncio.ensure_future(Shield(fatal.set_result).run(work, lambda: True))
    assert isinstance(await fatal, Corruption)


async def test_search_and_token_analysis_report_unknown_outcomes(tmp_path: Path) -> None:
    async with audited_node(tmp_path) as node:
        await node.write_policy("app", rule("secret/*", "create", "update"))
        auth = await node.create_token("app")
        for name, fault in (("crash", None), ("lost", Fault.LOST_REPLY), ("retried", Fault.NOT_LEADER)):
            node.consensus.faults.extend([fault] if fault else [])
            await node.attempt("update", f"secret/data/{name}", VALUE, token=auth["client_token"], id=name)
            if name == "crash":
                lines = (tmp_path / "audit.log").read_bytes().splitlines(keepends=True)
                (tmp_path / "audit.log").write_bytes(b"".join(lines[:-1]))
        found = await node.search(path="secret/*", outcome="unknown", buckets=1)
        assert [(entry["path"], entry["type"], entry["error"]) for entry in found["entries"]] == [
            ("secret/data/lost", "response", "OUTCOME_UNKNOWN"),
            ("secret/data/crash", "request", "OUTCOME_UNKNOWN"),
        ]
        assert sum(bucket["unknown"] for bucket in found["histogram"]["buckets"]) == 2
        activity = (await node.analyze("token", accessor=auth["accessor"]))["activity"]
        assert {(row["path"].removeprefix("secret/data/"), row["outcome"]) for row in activity} == {
            ("crash", "unknown"),
            ("lost", "unknown"),
            ("retried", "error"),
            ("retried", "success"),
        }


def write_logs(folder: Path, draw: random.Random) -> list[tuple[str, str, str, str]]:
    """Write the interleaved logs of a node and a worker. Return each request's time, path, caller and outcome."""
    written: list[list[tuple[float, AuditEntry]]] = [[], []]
    expected = []
    for number in range(400):
        at, writer, caller = number + draw.random(), draw.randrange(2), f"user-{draw.randrange(3)}"
        request: dict[str, Any] = {
            "request_id": f"id-{number // 2}",  # one API call can make several requests
            "operation": draw.choice(["read", "update"]),
            "path": f"secret/{number % 4}",
            "caller": audit_caller(display_name=caller),
        }
        if request["operation"] == "update" and draw.random() < 0.3:  # the worker hands it over
            written[1].append((at, AuditEntry(type="request", time=shift(START, at), **request)))
            writer = 0
        written[writer].append((at, AuditEntry(type="request", time=shift(START, at), **request)))
        if draw.random() < 0.2:
            expected.append((shift(START, at), request["path"], caller, "unknown"))
            continue
        at += draw.choice([0.001, 0.001, 3, 80])
        written[writer].append((at, AuditEntry(type="response", time=shift(START, at), **request)))
        expected.append((shift(START, at), request["path"], caller, "success"))
    for name, lines in zip(("audit.log", "audit.worker-1.log"), written, strict=True):
        entries = [entry.encode() for _, entry in sorted(lines, key=lambda line: line[0])]
        (folder / name).write_bytes(Chain(chain_mac(name.encode())).written(entries))
    return sorted(expected, reverse=True)


@pytest.mark.parametrize("seed", range(20))
def test_scanner_reports_each_request_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    monkeypatch.setattr(log_files, "CHUNK_BYTES", 4096)
    monkeypatch.setattr(unanswered, "_RESPONSES_MAX", 10)
    draw = random.Random(seed)
    requests = write_logs(tmp_path, draw)
    start, end = (shift(START, seconds) for seconds in (draw.uniform(0, 200), draw.uniform(250, 500)))
    filter_ = Filter(
        path=draw.choice(["", "secret/1"]),
        display_name=draw.choice(["", "user-1"]),
        outcome=draw.choice(["", "", "unknown", "success"]),
    )
    wanted = (filter_.path, filter_.display_name, filter_.outcome)
    expected = [
        row
        for row in requests
        if start <= row[0] < end and all(want in ("", value) for want, value in zip(wanted, row[1:], strict=True))
    ]

    def scan(**query: Any) -> Result:
        job = ScanJob(
            file=f"{tmp_path}/audit.log", query=Query(filter=filter_, start=start, end=end, **query), deadline=math.inf
        )
        return scanner.scan(job)

    assert scan(interval_s=60).total == len(expected) > 0
    found: list[Any] = []
    while page := scan(limit=25, before=(found[-1].time, found[-1].id) if found else None).entries:
        found += page
    assert [(entry.time, entry.path, entry.display_name, entry.outcome) for entry in found] == expected


async def test_first_write_after_a_device_is_enabled_outlives_its_caller(tmp_path: Path) -> None:
    async with audited_node(None) as node:
        await node.ask("update", "secret/data/before", VALUE)
        await node.ask("update", "sys/audit/file", {"options": {"file_path": f"{tmp_path}/audit.log"}})
        writer = asyncio.ensure_future(node.ask("update", "secret/data/after", VALUE))

        async def disconnect() -> None:
            writer.cancel()
            await asyncio.wait([writer])

        node.before_write(disconnect)
        await asyncio.wait([writer])
        await asyncio.gather(*node.core._shield._detached)
        node.time += 1
        assert [entry["outcome"] for entry in (await node.search(path="secret/data/after"))["entries"]] == ["success"]

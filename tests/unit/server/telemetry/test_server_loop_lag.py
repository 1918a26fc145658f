"""A stall of the event loop is measured, and logged with its route but without any name from the request."""

import asyncio
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest
from structlog.testing import capture_logs
from support.node.core_node import CoreNode

from holdfast.server.telemetry import loop_lag
from holdfast.server.telemetry.loop_lag import LoopLagMonitor


class Rig:
    """A monitor whose clock advances only when the test says so."""

    def __init__(self, node: CoreNode) -> None:
        self.now_s = 0.0
        self.stalls = 0
        self.lags: asyncio.Queue[float] = asyncio.Queue()
        self.monitor = LoopLagMonitor(
            on_lag=self.lags.put_nowait,
            on_stall=self._stalled,
            route=node.core.inspector.route,
            clock=lambda: self.now_s,
        )

    def _stalled(self) -> None:
        self.stalls += 1

    @contextmanager
    def running(self) -> Iterator[None]:
        self.monitor.start()
        try:
            yield
        finally:
            self.monitor.stop()


async def test_a_stall_is_logged_with_its_route_and_no_names(monkeypatch: pytest.MonkeyPatch) -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/mounts/payroll", {"type": "kv", "options": {"version": "2"}})
    rig, sampled, sample_stack, propose = Rig(node), threading.Event(), loop_lag._sample_stack, node.consensus.propose

    def sample_and_release(frame: Any) -> loop_lag.Sample:
        rig.monitor._sample = sample = sample_stack(frame)
        sampled.set()
        return sample

    async def stall(*arguments: Any, **options: Any) -> Any:
        rig.now_s += 2.0
        assert sampled.wait(30)
        return await propose(*arguments, **options)

    monkeypatch.setattr(loop_lag, "_sample_stack", sample_and_release)
    monkeypatch.setattr(node.consensus, "propose", stall)
    with capture_logs() as logs, rig.running():
        rig.monitor.note_request()
        await node.ask("update", "payroll/data/merger", {"data": {"price": "hunter2"}}, id="call-7")
        assert await rig.lags.get() == pytest.approx(2.0 - loop_lag.PROBE_S)
        await asyncio.gather(*rig.monitor._reports)
    (line,) = (line for line in logs if line["event"] == "event_loop_stalled")
    assert (line["route"], line["operation"], line["request_id"]) == ("kv:data/{path...}", "update", "call-7")
    assert line["code"][0] == "core.pipeline.committer.order"
    assert not any(word in str(line) for word in ("payroll", "merger", "price", "hunter2", node.token))
    assert rig.stalls == 1


async def test_the_sampling_thread_sleeps_once_requests_have_stopped(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(loop_lag, "PROBE_S", 0.001)
    rig = Rig(await CoreNode().bootstrap())
    with rig.running():
        assert not rig.monitor._active.is_set()
        rig.monitor.note_request()
        assert rig.monitor._active.is_set()
        assert [await rig.lags.get() for _ in range(loop_lag.ACTIVE_PROBES)] == [0.0] * loop_lag.ACTIVE_PROBES
        assert not rig.monitor._active.is_set()
    assert rig.stalls == 0


@pytest.mark.parametrize(
    ("path", "route"),
    [
        ("sys/policies/acl/merger", "sys/policies/acl/{name...}"),
        ("merger/data/x", ""),
        ("secret/merger", ""),
        ("a//b", ""),
    ],
)
async def test_a_route_never_quotes_the_path(path: str, route: str) -> None:
    node = await CoreNode().bootstrap()
    assert await node.core.inspector.route(node.request("read", path)) == route


async def test_a_short_stall_does_not_suppress_the_report_of_a_long_one() -> None:
    rig = Rig(await CoreNode().bootstrap())
    with capture_logs() as logs:
        for lag_s in (0.3, 0.4, 2.0):
            await rig.monitor._report(lag_s, 0.0, loop_lag.Sample())
    assert [line["lag_s"] for line in logs] == [0.3, 2.0]

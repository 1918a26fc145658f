"""`sys/monitor` keeps a bounded number of lines for a reader that has fallen behind."""

import logging

import pytest

from holdfast.core.plugin.internal.contract import ActionContext
from holdfast.core.request import Operation, Request
from holdfast.server.sys.monitor import LINES_MAX, LogMonitor


async def test_slow_reader_gets_the_newest_lines_and_the_number_dropped(monkeypatch: pytest.MonkeyPatch) -> None:
    monitor = LogMonitor("node-1", {"info": logging.INFO}, lambda _sink: None)
    monkeypatch.setattr(monitor, "_attach", lambda: None)  # other threads of this process may log
    for number in range(LINES_MAX + 5):
        monitor._add(logging.INFO, {"standard": str(number)})
    request = Request(operation=Operation.READ, path="sys/monitor")
    context = ActionContext(request, {}, {"after": 0, "log_level": None, "log_format": None})
    lines = (await monitor._read(context)).data["lines"]
    assert lines == ["Monitor dropped 5 logs", *map(str, range(5, LINES_MAX + 5))]

"""Logs from every library are single-line JSON, with secret fields redacted."""

import asyncio
import functools
import io
import json
import logging
import re
import sys
import threading
import time
import warnings
from collections.abc import Iterator
from typing import Any

import pytest
import structlog
import uvloop

from holdfast.proto.errors import Corruption
from holdfast.server.config import LogConfig
from holdfast.server.telemetry.log_lines import LineHandler
from holdfast.server.telemetry.logging import REDACTED, capture_uncaught_exceptions, configure, is_sensitive

MARKER = "s3cr3t-marker"


class Output:
    def __init__(self) -> None:
        self.stream = io.StringIO()

    def lines(self) -> list[dict[str, Any]]:
        assert MARKER not in self.stream.getvalue()
        return [json.loads(line) for line in self.stream.getvalue().splitlines()]


@pytest.fixture
def output() -> Iterator[Output]:
    root = logging.getLogger()
    handlers, level = root.handlers[:], root.level
    out = Output()
    configure(LogConfig(level="info", format="json"), node_id="node-1", stream=out.stream)
    yield out
    root.handlers[:] = handlers
    root.setLevel(level)
    logging.raiseExceptions = True
    structlog.reset_defaults()


def test_an_event_is_one_json_line_with_node_level_time_and_logger(output: Output) -> None:
    structlog.stdlib.get_logger("a.b").info("role changed", role="leader", term=3)
    (line,) = output.lines()
    assert line["event"] == "role changed"
    assert (line["role"], line["term"], line["node_id"], line["level"], line["logger"]) == (
        "leader",
        3,
        "node-1",
        "info",
        "a.b",
    )
    assert line["timestamp"].endswith("Z")


def test_stdlib_logging_uses_same_format(output: Output) -> None:
    logging.getLogger("other").warning("low on %s", "space", extra={"peer": "node-2", "token": MARKER})
    (line,) = output.lines()
    assert (line["event"], line["peer"], line["token"], line["node_id"]) == (
        "low on space",
        "node-2",
        REDACTED,
        "node-1",
    )


@pytest.mark.parametrize(
    "name",
    [
        *("token", "root_token", "X-Holdfast-Token", "share", "shares", "secret", "client_secret", "password", "data"),
        *("passphrase", "payload", "key", "root_key", "private_key", "keyring", "value"),
    ],
)
def test_secret_fields_are_redacted_at_any_depth(output: Output, name: str) -> None:
    structlog.stdlib.get_logger("x").info("e", **{name: MARKER}, deep={"in": [{name: MARKER}]})
    (line,) = output.lines()
    assert line[name] == REDACTED
    assert line["deep"] == {"in": [{name: REDACTED}]}


@pytest.mark.parametrize(
    "name", ["method", "outcome", "request_id", "reason", "node_id", "term", "key_file", "database"]
)
def test_ordinary_fields_are_not_redacted(name: str) -> None:
    assert not is_sensitive(name)


def test_bytes_are_never_logged(output: Output) -> None:
    structlog.stdlib.get_logger("x").info("e", frame=MARKER.encode(), parts=[MARKER.encode()])
    (line,) = output.lines()
    assert line["frame"] == f"[{len(MARKER)} bytes]"
    assert line["parts"] == [f"[{len(MARKER)} bytes]"]


def fail() -> None:
    try:
        raise KeyError(MARKER)
    except KeyError as error:
        raise ValueError(f"cannot use {MARKER}") from error


@pytest.mark.parametrize("library", ["structlog", "logging"])
def test_exception_is_logged_with_class_and_traceback_but_no_message(output: Output, library: str) -> None:
    logger: Any = structlog.stdlib.get_logger("x") if library == "structlog" else logging.getLogger("x")
    try:
        fail()
    except ValueError:
        logger.exception("it failed")
    (line,) = output.lines()
    assert line["exception"] == ["ValueError", "KeyError"]
    assert line["frames"][-1].endswith(" fail")
    assert line["level"] == "error"


def test_holdfast_errors_are_logged_with_message(output: Output) -> None:
    try:
        raise Corruption("the journal has a hole at 7")
    except Corruption:
        structlog.stdlib.get_logger("x").exception("it failed")
    (line,) = output.lines()
    assert line["exception"] == ["Corruption: the journal has a hole at 7"]


def test_log_level_filters_events(output: Output) -> None:
    structlog.stdlib.get_logger("x").debug("quiet")
    logging.getLogger("x").debug("quiet")
    assert output.lines() == []


def test_console_format_is_readable_and_redacted() -> None:
    root = logging.getLogger()
    handlers, level = root.handlers[:], root.level
    stream = io.StringIO()
    try:
        configure(LogConfig(format="console"), node_id="node-1", stream=stream)
        structlog.stdlib.get_logger("x").info("hello", password=MARKER)
    finally:
        root.handlers[:] = handlers
        root.setLevel(level)
        logging.raiseExceptions = True
        structlog.reset_defaults()
    assert "hello" in stream.getvalue()
    assert MARKER not in stream.getvalue()


def fail_with_a_secret() -> None:
    int(MARKER)


@pytest.mark.parametrize("log_format", ["json", "console"])
@pytest.mark.parametrize("get_logger", [structlog.stdlib.get_logger, logging.getLogger])
def test_every_format_and_monitor_has_an_exception_without_its_message(
    output: Output, capsys: pytest.CaptureFixture[str], log_format: str, get_logger
) -> None:
    configure(LogConfig(level="info", format=log_format), node_id="node-1", stream=output.stream)
    monitored: list[str] = []
    LineHandler("node-1", lambda _level, texts: monitored.extend(texts.values())).attach(is_attached=True)
    try:
        fail_with_a_secret()
    except ValueError:
        get_logger("a.b").exception("step failed")
    lines = [*output.stream.getvalue().splitlines(), *monitored]
    assert len(lines) == 3
    assert all("ValueError" in line and "fail_with_a_secret" in line and MARKER not in line for line in lines)
    assert capsys.readouterr().err == ""


def test_a_record_that_cannot_be_rendered_is_replaced_by_its_source(output: Output) -> None:
    monitored: list[str] = []
    LineHandler("node-1", lambda _level, texts: monitored.extend(texts.values())).attach(is_attached=True)
    logging.getLogger("other").warning("%d bytes", MARKER)
    (line,) = output.lines()
    assert (line["event"], line["level"], line["logger"]) == ("log_record_unprintable", "warning", "other")
    assert line["source"].startswith("test_logging.py:")
    assert ["log_record_unprintable" in text and MARKER not in text for text in monitored] == [True, True]


def test_a_failing_stream_or_monitor_neither_raises_nor_prints_the_record(
    output: Output, capsys: pytest.CaptureFixture[str]
) -> None:
    output.stream.close()
    LineHandler("node-1", lambda _level, _texts: fail_with_a_secret()).attach(is_attached=True)
    structlog.stdlib.get_logger("a.b").warning("login", token=MARKER)
    assert capsys.readouterr().err == ""


def test_debug_level_omits_the_messages_of_libraries(output: Output) -> None:
    configure(LogConfig(level="debug", format="json"), node_id="node-1", stream=output.stream)
    monitored: list[str] = []
    LineHandler("node-1", lambda _level, texts: monitored.append(texts["json"])).attach(is_attached=True)
    logging.getLogger("library.parsers").debug("Response body: %s", MARKER)
    logging.getLogger("holdfast.common").debug("own")
    structlog.stdlib.get_logger("a_plugin").debug("event")
    logging.getLogger("library").info("notice")
    assert [line["event"] for line in output.lines()] == ["own", "event", "notice"]
    assert [json.loads(line)["event"] for line in monitored] == ["own", "event", "notice"]


@pytest.mark.parametrize("new_loop", [asyncio.new_event_loop, uvloop.new_event_loop])
def test_debug_mode_of_the_event_loop_logs_no_result_of_a_slow_task(
    output: Output, new_loop: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def read_secret() -> str:
        capture_uncaught_exceptions()
        time.sleep(0.01)  # noqa: ASYNC251
        return "s3cr3t"  # short, because asyncio abbreviates a result

    monkeypatch.setattr(threading, "excepthook", threading.excepthook)
    monkeypatch.setattr(sys, "unraisablehook", sys.unraisablehook)
    monkeypatch.setattr(warnings, "showwarning", warnings.showwarning)
    with asyncio.Runner(debug=True, loop_factory=new_loop) as runner:
        runner.get_loop().slow_callback_duration = 0.001
        runner.run(read_secret())
    assert "s3cr3t" not in output.stream.getvalue()
    assert re.search(r"Executing '?\[omitted\]'? took \d", output.stream.getvalue())


async def test_uncaught_exceptions_are_logged_without_messages_or_arguments(
    output: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Faulty:
        def __del__(self) -> None:
            fail_with_a_secret()

    monkeypatch.setattr(threading, "excepthook", threading.excepthook)
    monkeypatch.setattr(sys, "unraisablehook", sys.unraisablehook)
    monkeypatch.setattr(warnings, "showwarning", warnings.showwarning)
    capture_uncaught_exceptions()
    thread = threading.Thread(target=fail_with_a_secret)
    thread.start()
    thread.join()
    Faulty()
    asyncio.get_running_loop().call_soon(functools.partial(int, MARKER))
    await asyncio.sleep(0)
    places = ("a thread", "a finalizer", "the event loop")
    assert [(line["event"], line["exception"]) for line in output.lines()] == [
        (f"unexpected exception in {place}", ["ValueError"]) for place in places
    ]


@pytest.mark.filterwarnings("always::UserWarning")
async def test_a_warning_is_logged_without_its_message(output: Output, monkeypatch: pytest.MonkeyPatch) -> None:
    for module, hook in ((threading, "excepthook"), (sys, "unraisablehook"), (warnings, "showwarning")):
        monkeypatch.setattr(module, hook, getattr(module, hook))
    capture_uncaught_exceptions()
    warnings.warn(MARKER, stacklevel=1)
    [line] = output.lines()
    assert re.fullmatch(r"UserWarning at .*test_logging.py:\d+", line["event"])
    assert MARKER not in str(line)

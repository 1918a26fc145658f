"""Logging setup: one JSON object or console line per event on stderr, including events from libraries.

No code passes a secret to a logger; these processors are a second line of defence. They redact fields with sensitive
names and never show bytes. An exception is logged as its class and stack frames, because a third-party exception's
message may quote its input.
"""

import asyncio
import logging
import sys
from collections.abc import Mapping
from typing import Any, TextIO

import structlog
from structlog.typing import EventDict, Processor, WrappedLogger

from holdfast.common.log_filter import is_safe_to_log
from holdfast.common.safe_exceptions import describe_causes, describe_frames, describe_loop_report, log_python_reports
from holdfast.common.systemd import is_journal, with_priority
from holdfast.server.config import LogConfig

REDACTED = "[redacted]"

SENSITIVE_WORDS = frozenset(
    {
        *("token", "tokens", "share", "shares", "secret", "secrets", "password", "passphrase", "credential"),
        *("credentials", "authorization", "cookie", "data", "payload", "plaintext", "value", "values"),
    }
)
SENSITIVE_ENDINGS = ("_key", "_keys", "keyring", "privatekey")

_LEVELS = {"debug": logging.DEBUG, "info": logging.INFO, "warning": logging.WARNING, "error": logging.ERROR}

_LOGGER_NAME = "holdfast.server.lifecycle"

log = structlog.stdlib.get_logger(_LOGGER_NAME)


class _JournalHandler(logging.StreamHandler[TextIO]):
    def format(self, record: logging.LogRecord) -> str:
        return with_priority(super().format(record), record.levelno)


class _Formatter(structlog.stdlib.ProcessorFormatter):
    """Replaces a record that cannot be rendered with one that says only where it came from."""

    def format(self, record: logging.LogRecord) -> str:
        try:
            return super().format(record)
        except Exception as error:  # noqa: BLE001 - logging must not fail its caller
            fields = {"name": record.name, "levelno": record.levelno, "levelname": record.levelname}
            cause = {"error": type(error).__name__, "source": f"{record.filename}:{record.lineno}"}
            return super().format(logging.makeLogRecord({**fields, "msg": "log_record_unprintable", **cause}))


def configure(config: LogConfig, *, node_id: str, stream: TextIO = sys.stderr) -> None:
    """Route structlog and the standard library's logging to `stream`. Called once, by the process that owns stderr."""
    handler = _JournalHandler(stream) if is_journal(stream) else logging.StreamHandler(stream)
    handler.setFormatter(formatter(node_id, config.format, colors=stream.isatty()))
    handler.addFilter(is_safe_to_log)
    root = logging.getLogger()
    root.handlers[:] = [handler]
    root.setLevel(_LEVELS[config.level])
    logging.raiseExceptions = False  # a failing handler would print the record's arguments and exception in full
    # asyncio logs its selector at debug level; grpc logs every aborted call, which the gateway already counts.
    logging.getLogger("asyncio").setLevel(logging.WARNING)
    logging.getLogger("grpc").setLevel(logging.ERROR)
    structlog.configure(
        processors=[
            structlog.stdlib.filter_by_level,
            structlog.stdlib.PositionalArgumentsFormatter(),
            *_shared_processors(node_id),
            structlog.stdlib.ProcessorFormatter.wrap_for_formatter,
        ],
        wrapper_class=structlog.stdlib.BoundLogger,
        logger_factory=structlog.stdlib.LoggerFactory(),
        cache_logger_on_first_use=False,
    )


def capture_uncaught_exceptions() -> None:
    """Log warnings, and the exceptions of the running loop, threads and finalizers, without their messages."""

    def log_loop_exception(_loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        what = describe_loop_report(str(context.get("message")))
        log.error("unexpected exception in the event loop", what=what, exc_info=context.get("exception"))

    asyncio.get_running_loop().set_exception_handler(log_loop_exception)
    log_python_reports(logging.getLogger(_LOGGER_NAME))


def formatter(node_id: str, log_format: str, *, colors: bool = False) -> logging.Formatter:
    """Return a formatter of redacted log lines. log_format: "json", or anything else for readable text."""
    renderers: list[Processor] = (
        [structlog.processors.JSONRenderer(sort_keys=True)]
        if log_format == "json"
        else [_rename_exception, structlog.dev.ConsoleRenderer(colors=colors)]
    )
    return _Formatter(
        foreign_pre_chain=[structlog.stdlib.ExtraAdder(), *_shared_processors(node_id)],
        processors=[structlog.stdlib.ProcessorFormatter.remove_processors_meta, *renderers],
    )


def _rename_exception(_logger: WrappedLogger, _method: str, event: EventDict) -> EventDict:
    """Keep the exception an ordinary field. Under its usual name, the console renderer expects a traceback's text."""
    return {"raised" if name == "exception" else name: value for name, value in event.items()}


def _shared_processors(node_id: str) -> list[Processor]:
    return [
        structlog.stdlib.add_logger_name,
        structlog.stdlib.add_log_level,
        structlog.processors.TimeStamper(fmt="iso", utc=True),
        _NodeId(node_id),
        describe_exception,
        redact,
    ]


def redact(_logger: WrappedLogger, _method: str, event: EventDict) -> EventDict:
    """Redact fields with sensitive names at any depth, and replace bytes with their length."""
    return {name: _clean(name, value) for name, value in event.items()}


def describe_exception(_logger: WrappedLogger, _method: str, event: EventDict) -> EventDict:
    """Replace `exc_info` with the exception's class and frames. Include its message only if known to be safe."""
    info = event.pop("exc_info", None)
    if info is True:
        info = sys.exc_info()
    error = info[1] if isinstance(info, tuple) else info
    if isinstance(error, BaseException):
        event["exception"] = describe_causes(error)
        event["frames"] = describe_frames(error.__traceback__)
    return event


class _NodeId:
    """Adds the node's id to every event."""

    def __init__(self, node_id: str) -> None:
        self._node_id = node_id

    def __call__(self, _logger: WrappedLogger, _method: str, event: EventDict) -> EventDict:
        event["node_id"] = self._node_id
        return event


def is_sensitive(name: str) -> bool:
    """Return whether a field with this name is redacted."""
    lowered = name.lower().replace("-", "_")
    return f"_{lowered}".endswith(SENSITIVE_ENDINGS) or not SENSITIVE_WORDS.isdisjoint(lowered.split("_"))


def _clean(name: str, value: Any) -> Any:
    if name.startswith("_"):  # structlog's internal fields
        return value
    if is_sensitive(name):
        return REDACTED
    if isinstance(value, bytes | bytearray | memoryview):
        return f"[{len(value)} bytes]"
    if isinstance(value, Mapping):
        return {str(key): _clean(str(key), member) for key, member in value.items()}
    if isinstance(value, list | tuple | set | frozenset):
        return [_clean("", member) for member in value]
    return value

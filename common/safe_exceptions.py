"""Describes exceptions and warnings for a log. A library's message may quote its input, so it is left out."""

import logging
import re
import sys
import threading
import traceback
import warnings
from types import TracebackType

from holdfast.proto.errors import HoldfastError

_CAUSES_MAX = 8
_FRAMES_MAX = 25

_LOOP_DETAILS = re.compile(r"((?<=Exception in callback)|\n).*", re.DOTALL)


def describe_causes(error: BaseException) -> list[str]:
    """Name the exception and its causes, outermost first. Include a message only if it is known to be safe."""
    described: list[str] = []
    current: BaseException | None = error
    while current is not None and len(described) < _CAUSES_MAX:
        kind = type(current).__qualname__
        if isinstance(current, HoldfastError):
            described.append(f"{kind}: {current.message}")
        elif isinstance(current, OSError) and current.strerror:
            described.append(f"{kind}: {current.strerror}")
        else:
            described.append(kind)
        current = current.__cause__ or (None if current.__suppress_context__ else current.__context__)
    return described


def describe_frames(trace: TracebackType | None) -> list[str]:
    """Return "file:line function" for each frame, innermost last, without source text or values."""
    return [
        f"{_shorten(frame.filename)}:{frame.lineno} {frame.name}"
        for frame in traceback.StackSummary.extract(traceback.walk_tb(trace), lookup_lines=False)
    ][-_FRAMES_MAX:]


def describe_loop_report(message: str) -> str:
    """Return what an event loop reports, without the callback's arguments or the task's result."""
    return _LOOP_DETAILS.sub("", message)


def log_python_reports(log: logging.Logger) -> None:
    """Log warnings, and the exceptions of threads, finalizers and event loops, without their messages.

    The log's formatter must omit an exception's message too.
    """

    def log_thread_exception(failure: threading.ExceptHookArgs) -> None:
        if failure.exc_type is not SystemExit:
            log.error("unexpected exception in a thread", exc_info=failure.exc_value)

    def log_warning(_message: object, category: type[Warning], filename: str, lineno: int, *_details: object) -> None:
        log.warning("%s at %s:%d", category.__name__, _shorten(filename), lineno)

    threading.excepthook = log_thread_exception
    sys.unraisablehook = lambda failure: log.error("unexpected exception in a finalizer", exc_info=failure.exc_value)
    warnings.showwarning = log_warning  # type: ignore[assignment]
    logging.getLogger("asyncio").addFilter(_omit_loop_details)


def _omit_loop_details(record: logging.LogRecord) -> bool:
    """Keep only the numbers of asyncio's arguments. In debug mode, it quotes a slow task with its result."""
    if isinstance(record.args, tuple):
        record.args = tuple(value if isinstance(value, int | float) else "[omitted]" for value in record.args)
    record.msg, record.args = describe_loop_report(record.getMessage()), ()
    return True


def _shorten(filename: str) -> str:
    return filename.rpartition("/holdfast/")[2]

"""The agent's log: its format, and its copy in a file that rotates as Vault Agent's does."""

import contextlib
import json
import logging
import sys
import time
from datetime import datetime
from logging.handlers import BaseRotatingHandler
from pathlib import Path

from holdfast.client.agent.settings import LogSettings
from holdfast.common.file_kinds import is_file
from holdfast.common.log_filter import is_safe_to_log
from holdfast.common.safe_exceptions import describe_causes, describe_frames, log_python_reports

_LEVELS = {"trace": "DEBUG", "debug": "DEBUG", "info": "INFO", "notice": "INFO", "warn": "WARNING", "err": "ERROR"}

log = logging.getLogger("holdfast.agent")


def _describe(record: logging.LogRecord) -> str:
    """Return the record's message, with the class and frames of its exception, whose own message may quote a secret."""
    error = record.exc_info[1] if record.exc_info else None
    if error is None:
        return record.getMessage()
    causes, frames = "; caused by ".join(describe_causes(error)), ", ".join(describe_frames(error.__traceback__))
    return f"{record.getMessage()}: {causes} [{frames}]"


class TextFormatter(logging.Formatter):
    """Writes the time, the level and the message."""

    def format(self, record: logging.LogRecord) -> str:
        """Return the line."""
        return f"{self.formatTime(record)} {record.levelname} {_describe(record)}"


class JsonFormatter(logging.Formatter):
    """Writes one object for each line, with the keys of Vault's log."""

    def format(self, record: logging.LogRecord) -> str:
        """Return the line."""
        return json.dumps(
            {
                "@level": record.levelname.lower().removesuffix("ing"),
                "@message": _describe(record),
                "@module": record.name.removeprefix("holdfast."),
                "@timestamp": datetime.fromtimestamp(record.created).astimezone().isoformat(),
            }
        )


class RotatingFile(BaseRotatingHandler):
    """Renames NAME.log to NAME-TIMESTAMP.log when it is too large or too old. The constructor raises OSError."""

    def __init__(self, settings: LogSettings, default_name: str) -> None:
        self._settings = settings
        self._path = Path(settings.file, default_name) if settings.file.endswith("/") else Path(settings.file)
        self._opened_s = time.monotonic()
        super().__init__(self._path, "a", encoding="utf-8")

    def shouldRollover(self, _record: logging.LogRecord) -> bool:  # noqa: N802
        """Return whether the file has reached its size or age limit."""
        size, age_s = self._path.stat().st_size if is_file(self._path) else 0, time.monotonic() - self._opened_s
        return size > 0 and (0 < self._settings.rotate_bytes <= size or 0 < self._settings.rotate_s <= age_s)

    def handleError(self, _record: logging.LogRecord) -> None:  # noqa: N802
        """Report a failed write in one line. The default report has the messages of the exceptions being handled."""
        error = sys.exception()
        reason = error.strerror if isinstance(error, OSError) else type(error).__name__
        with contextlib.suppress(OSError):
            sys.stderr.write(f"cannot write the log file {self._path}: {reason}\n")

    def doRollover(self) -> None:  # noqa: N802
        """Start a new file, and delete the old files beyond the limit."""
        stem, suffix = self._path.stem, self._path.suffix or ".log"
        self._path.rename(self._path.with_name(f"{stem}-{time.time_ns()}{suffix}"))
        if (previous := self.setStream(self._open())) is not None:
            previous.close()
        self._opened_s = time.monotonic()
        if kept := self._settings.max_files:
            rotated = sorted(self._path.parent.glob(f"{stem}-{'[0-9]' * 19}{suffix}"), reverse=True)
            for path in rotated[max(kept, 0) :]:
                path.unlink()


def configure(settings: LogSettings, default_name: str) -> None:
    """Send the log to standard error and to the file, if there is one that can be opened."""
    handlers: list[logging.Handler] = [logging.StreamHandler(sys.stderr)]
    problem = ""
    try:
        handlers += [RotatingFile(settings, default_name)] if settings.file else []
    except OSError as error:
        problem = f"cannot open the log file {settings.file}: {error.strerror}"
    for handler in handlers:
        handler.addFilter(is_safe_to_log)
        handler.setFormatter(JsonFormatter() if settings.is_json else TextFormatter())
    level = _LEVELS.get(settings.level.lower().removesuffix("or").removesuffix("ing"), "INFO")
    logging.basicConfig(level=level, handlers=handlers)
    if problem:
        log.warning(problem)


def capture_uncaught_exceptions() -> None:
    """Log warnings and uncaught exceptions without their messages, for the rest of the process."""
    log_python_reports(log)
    logging.raiseExceptions = False  # a failing handler would print the record's arguments and exception in full
    sys.excepthook = lambda _kind, error, _trace: log.error("unexpected exception", exc_info=error)

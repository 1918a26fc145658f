"""Renders log records for `sys/monitor`, in the main process and in workers."""

import logging
from collections.abc import Callable, Mapping

from holdfast.common.log_filter import is_safe_to_log
from holdfast.server.telemetry.logging import formatter

FORMATS = {"standard": "console", "json": "json"}
"""The formats of a line, by Vault's names."""

LineSink = Callable[[int, Mapping[str, str]], object]
"""Receives a line's level, and its redacted text in each format."""


class LineHandler(logging.Handler):
    """Passes each record to `sink`, on the thread that logged it."""

    def __init__(self, node_id: str, sink: LineSink) -> None:
        super().__init__()
        self._formatters = {name: formatter(node_id, log_format) for name, log_format in FORMATS.items()}
        self._sink = sink
        self.addFilter(is_safe_to_log)

    def emit(self, record: logging.LogRecord) -> None:
        """Render a record. Unpaired surrogates are escaped, because they cannot be sent."""
        texts = {
            name: renderer.format(record).encode(errors="backslashreplace").decode()
            for name, renderer in self._formatters.items()
        }
        try:
            self._sink(record.levelno, texts)
        except Exception:  # noqa: BLE001 - a monitor must not fail the code that logs
            self.handleError(record)

    def attach(self, *, is_attached: bool) -> None:
        """Start or stop receiving this process's records. Idempotent."""
        root = logging.getLogger()
        (root.addHandler if is_attached else root.removeHandler)(self)

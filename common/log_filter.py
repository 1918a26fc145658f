"""Keeps those messages of libraries out of a log that can contain secrets.

botocore's debug messages, for example, have whole responses with credentials. In its debug mode, asyncio warns of a
slow task or callback with its result or arguments.
"""

from __future__ import annotations

import logging


def is_safe_to_log(record: logging.LogRecord) -> bool:
    """Return False for a library's debug record, and for a record of asyncio that quotes anything but numbers.

    Holdfast's own records and structlog events, such as a plugin's, are always safe.
    """
    source = record.name.partition(".")[0]
    if source == "holdfast" or hasattr(record, "_logger"):  # structlog sets it
        return True
    if source == "asyncio" and not all(isinstance(argument, int | float) for argument in record.args or ()):
        return False
    return record.levelno >= logging.INFO

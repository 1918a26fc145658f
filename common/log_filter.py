"""Keeps libraries' debug messages out of a log. botocore's, for example, have whole responses with credentials."""

import logging


def is_safe_to_log(record: logging.LogRecord) -> bool:
    """Return False for a debug record, unless it is Holdfast's own or a structlog event, such as a plugin's."""
    is_own = record.name.partition(".")[0] == "holdfast" or hasattr(record, "_logger")  # structlog sets it
    return is_own or record.levelno >= logging.INFO

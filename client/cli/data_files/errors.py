"""Errors that name a line of a data file."""

from holdfast.client.local_errors import LocalError

DUPLICATE_KEY = "duplicate key. Remove or rename one of the two"


def error_at(source: str, text: str, offset: int, problem: str) -> LocalError:
    """Return the error for a problem at an offset in the text of `source`."""
    line = text.count("\n", 0, offset) + 1
    return LocalError(f"{source}, line {line}: {problem}.", field="data")

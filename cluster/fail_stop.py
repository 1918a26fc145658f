"""Decides whether a Fatal stops the node. The main process and every worker pass theirs through here."""

from collections.abc import Callable
from typing import TypeGuard

from holdfast.proto.errors import Fatal
from holdfast.storage.bad_records import BadRecord
from holdfast.storage.inconsistency import Inconsistency, Report


def is_local_damage(error: BaseException) -> TypeGuard[Fatal]:
    """Return whether an error means that this node's own copy of the state cannot be trusted."""
    return isinstance(error, Fatal) and not isinstance(error, BadRecord)


def fail_stop(stop: Callable[[Fatal], None], report: Report) -> Callable[[Fatal], None]:
    """Return a process's `Runtime.on_fatal`, which calls `stop` only for local damage.

    A BadRecord arrives here from code that ran outside `inconsistency.checked`, so its record is not identified.
    """

    def on_fatal(error: Fatal) -> None:
        if is_local_damage(error):
            stop(error)
        else:
            report(Inconsistency(problem=error.message))

    return on_fatal

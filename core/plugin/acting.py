"""The import path that release 0.2.0 gave plug-ins for `side_effects.py`."""

from holdfast.core.plugin.side_effects import (
    ACT_S,
    CONFIRMED_S,
    LATE_S,
    Act,
    ActContext,
    Deadline,
    NothingDone,
    Threads,
    attempt_all,
    in_order,
)

__all__ = [
    "ACT_S",
    "CONFIRMED_S",
    "LATE_S",
    "Act",
    "ActContext",
    "Deadline",
    "NothingDone",
    "Threads",
    "attempt_all",
    "in_order",
]

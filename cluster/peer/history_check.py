"""The check that keeps calls within one history of a cluster. Only consensus interprets the bytes."""

from collections.abc import Callable
from dataclasses import dataclass


@dataclass(frozen=True)
class HistoryCheck:
    """Applied to each call and each response, because a node may get its history ID while a session is open."""

    own: Callable[[], bytes]
    """Returns the history ID to send."""
    admits: Callable[[bytes], bool]
    """Returns whether to accept what arrived with a history ID."""


ANY_HISTORY = HistoryCheck(own=bytes, admits=lambda _history: True)
"""For calls with joining nodes and other clusters."""

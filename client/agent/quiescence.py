"""A template's `wait`: holds back changed output until it has been stable for a while. Does no I/O."""

import math


class Quiescence:
    """The state of one template. Its first output is not held back.

    min_s: how long the output must stay the same. max_s: the longest delay after the first change.
    """

    def __init__(self, min_s: float, max_s: float) -> None:
        self._min_s, self._max_s = min_s, max_s
        self._released: object = None
        self._pending: object = None
        self._latest_s = math.inf
        self.due_s = math.inf
        """The clock time at which the output that is held back is released."""

    def admits(self, output: object, now_s: float) -> bool:
        """Record the template's current output, and return whether to write it now."""
        if self._released is not None and output != self._released:
            if output != self._pending:
                self._pending, self._latest_s = output, min(self._latest_s, now_s + self._max_s)
                self.due_s = min(now_s + self._min_s, self._latest_s)
            if now_s < self.due_s:
                return False
        self._released, self._pending = output, None
        self.due_s = self._latest_s = math.inf
        return True

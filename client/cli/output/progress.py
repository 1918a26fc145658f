"""The progress line of a long command."""

import sys
import time
from collections.abc import Callable


class ProgressLine:
    """A progress line on standard error, updated in place on a terminal and otherwise printed every ten seconds."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._terminal = sys.stderr.isatty()
        self._every_s = 0.2 if self._terminal else 10.0
        self._last = self._clock()
        self._shown = False

    def show(self, doing: str, done: int, total: int) -> None:
        """Report the number of secrets processed in the current phase."""
        self.print_message(f"{doing} {done:,} of {total:,} secrets")

    def print_message(self, text: str) -> None:
        """Print `text`, unless the line was updated too recently."""
        now = self._clock()
        if now - self._last < self._every_s:
            return
        self._last, self._shown = now, True
        print(f"\r\x1b[K{text}" if self._terminal else text, end="" if self._terminal else "\n", file=sys.stderr)
        sys.stderr.flush()

    def end(self) -> None:
        """Erase the progress line."""
        if self._terminal and self._shown:
            print("\r\x1b[K", end="", file=sys.stderr, flush=True)

"""The injected dependencies of every part of a node: time, randomness and process termination."""

import os
import random  # noqa: TID251 - handed out from here
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta

from holdfast.common.clock import elapsed_s
from holdfast.proto.errors import Fatal
from holdfast.storage.inconsistency import (
    Inconsistency,
    Report,
)


def _unhandled(error: Fatal) -> None:
    raise error


def _ignore(_found: Inconsistency) -> None:
    pass


@dataclass(frozen=True)
class Runtime:
    """Created once by the composition root and passed to every part. A simulation supplies its own."""

    monotonic: Callable[[], float] = elapsed_s
    """Monotonic time in seconds, for intervals and deadlines."""
    wall_clock: Callable[[], float] = time.time  # noqa: TID251 - handed out from here
    """Unix time in seconds, for display and for stored timestamps."""
    random_bytes: Callable[[int], bytes] = os.urandom
    """Cryptographically secure random bytes."""
    rng: random.Random = field(default_factory=random.SystemRandom)
    """Randomness without security relevance, such as election timeouts."""
    on_fatal: Callable[[Fatal], None] = _unhandled
    """Terminates the process soon, because its state cannot be trusted."""
    on_inconsistent: Report = _ignore
    """Reports a stored record that cannot be used. The process continues."""
    list_unconfirmed_steps: Callable[[], Sequence[float] | None] = tuple
    """Returns the seconds of each forward step of the time that may be wrong, or None if no time is confirmed. Ask
    after reading the time."""
    explain_purge_hold: Callable[[], str] = str
    """Returns why purges are held and what to do, or "" if there is nothing to report."""

    def now(self) -> datetime:
        """Return the wall clock time in UTC."""
        return datetime.fromtimestamp(self.wall_clock(), UTC)

    def confirm(self, now: datetime) -> datetime | None:
        """Return a reading of `now` without its unconfirmed steps: the time by which data may be destroyed, if any."""
        steps_s = self.list_unconfirmed_steps()
        if steps_s is None or sum(steps_s) > now.timestamp():
            return None
        return now - timedelta(seconds=sum(steps_s))

    def now_ms(self) -> int:
        """Return the Unix time in milliseconds."""
        return int(self.wall_clock() * 1000)

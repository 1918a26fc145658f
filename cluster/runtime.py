"""What no part of a node takes by itself: time, randomness, and the end of the process."""

from __future__ import annotations

import os
import random  # noqa: TID251 - handed out from here
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import UTC, datetime

from holdfast.common.clock import elapsed_s
from holdfast.proto.errors import Fatal


def _unhandled(error: Fatal) -> None:
    raise error


@dataclass(frozen=True)
class Runtime:
    """Made once, by the composition root, and passed to every part. A simulation makes its own."""

    monotonic: Callable[[], float] = elapsed_s
    """Seconds since some moment; never goes back. For intervals and deadlines."""
    wall_clock: Callable[[], float] = time.time  # noqa: TID251 - handed out from here
    """Unix time in seconds. For what people read and for what outlives the process."""
    random_bytes: Callable[[int], bytes] = os.urandom
    """As many bytes as asked for, fit for keys."""
    rng: random.Random = field(default_factory=random.SystemRandom)
    """For choices that protect nothing, such as when to stand for election."""
    on_fatal: Callable[[Fatal], None] = _unhandled
    """Ends the process, soon: its state cannot be trusted."""

    def now(self) -> datetime:
        """The wall clock, in UTC."""
        return datetime.fromtimestamp(self.wall_clock(), UTC)

    def now_ms(self) -> int:
        """The wall clock, in milliseconds."""
        return int(self.wall_clock() * 1000)

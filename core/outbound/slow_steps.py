"""The destinations that have recently kept a mount's periodic task waiting.

A circuit breaker is not enough for that: it ignores slow statements, and a binary plugin has none.
"""

import math
import time

SLOW_S = 2.5
"""How long a step must take to count as slow."""

MEMORY_S = 120.0
"""How long a slow step is remembered."""

NEVER = -math.inf


class SlowSteps:
    """When each destination of a mount last had a slow step, in monotonic seconds."""

    def __init__(self) -> None:
        self._ended_s: dict[tuple[str, str], float] = {}

    def record(self, mount_uuid: str, destination: str, began_s: float) -> None:
        """Note a step that has just ended."""
        now_s = time.monotonic()
        if now_s - began_s >= SLOW_S:
            self._ended_s = {key: ended_s for key, ended_s in self._ended_s.items() if now_s - ended_s < MEMORY_S}
            self._ended_s[mount_uuid, destination] = now_s

    def latest_s(self, mount_uuid: str, destination: str) -> float:
        """Return when the latest slow step ended, or NEVER."""
        ended_s = self._ended_s.get((mount_uuid, destination), NEVER)
        return ended_s if time.monotonic() - ended_s < MEMORY_S else NEVER

"""The circuit breaker of one destination. A pure state machine; times are monotonic seconds."""

import enum
import math

FAILURES_TO_OPEN = 3
"""The number of consecutive failures that opens a breaker."""

PROBE_INTERVAL_S = 2.0
"""How often an open breaker admits a call."""

MEMORY_S = 30.0
"""How long a breaker stays open without any call. A burst must not be rejected because of an earlier outage."""

AVOID_S = 300.0
"""How long a server that failed slowly is tried after its alternatives."""


class State(enum.StrEnum):
    """What is known about a destination."""

    HEALTHY = "healthy"
    FAILING = "failing"
    OPEN = "open"


class Breaker:
    """Decides whether to call a destination.

    It rejects calls only after a slow failure. A refused connection holds no resource, so then every call is a probe.
    """

    def __init__(self) -> None:
        self._failures = 0
        self._is_slow = False
        """Whether the latest call failed, and kept its caller waiting."""
        self._responded_s = -math.inf
        self._tried_s = -math.inf
        """When a call was last admitted, or last failed."""
        self._probe_s = -math.inf
        """When the next call is admitted, if the breaker is open."""

    def state(self, now_s: float) -> State:
        """Return the current state."""
        if self._failures >= FAILURES_TO_OPEN and now_s - self._tried_s < MEMORY_S:
            return State.OPEN
        return State.FAILING if self._failures or self._is_slow else State.HEALTHY

    def is_avoided(self, now_s: float) -> bool:
        """Return whether other servers should be tried first."""
        return self._is_slow and now_s - self._tried_s < AVOID_S

    def admit(self, now_s: float) -> bool:
        """Return whether a call may begin."""
        if self.state(now_s) is not State.OPEN:
            self._failures = min(self._failures, FAILURES_TO_OPEN - 1)
        elif self._is_slow and now_s < self._probe_s:
            return False
        self._tried_s = now_s
        self._probe_s = now_s + PROBE_INTERVAL_S
        return True

    def record_response(self, now_s: float) -> None:
        """Close the breaker. A rejection, such as that of a wrong password, is also a response."""
        self._failures = 0
        self._is_slow = False
        self._responded_s = now_s

    def record_failure(self, began_s: float, now_s: float, *, is_slow: bool) -> None:
        """Count a transport failure or a timeout, unless another call got a response in the meantime."""
        if began_s < self._responded_s:
            return
        self._failures += 1
        self._is_slow = is_slow
        # If older calls could postpone the probe as they time out, they would delay the recovery.
        if self._failures == FAILURES_TO_OPEN or began_s >= self._tried_s:
            self._probe_s = now_s + PROBE_INTERVAL_S
        self._tried_s = now_s

    def record_unanswered(self, began_s: float, now_s: float) -> None:
        """Note a timeout that a user may have caused. The server is reported and avoided, but no call is rejected."""
        if began_s >= self._responded_s:
            self._failures = 0
            self._is_slow = True
            self._tried_s = now_s

    def record_abandoned(self, began_s: float) -> None:
        """Replace a probe whose caller gave up too early, so that short deadlines cannot keep the breaker open."""
        if began_s >= self._tried_s:
            self._probe_s = began_s

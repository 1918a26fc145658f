"""One attempt to reach a destination: asks its breaker first, and tells it the outcome."""

import asyncio
from collections.abc import Callable, Iterable
from typing import Self

from holdfast.common import http
from holdfast.common.network.errors import failed_step
from holdfast.core.outbound.caller import current_caller
from holdfast.core.outbound.destinations import Outcome

PATIENCE_S = 5.0
"""How long a server must have failed to accept a connection, before a timeout counts against it."""

_TIMER_TOLERANCE = 0.9
_TIMEOUT_S_MIN = 0.001


class CircuitOpen(http.HttpError):
    """The endpoint's own calls have just failed. It is a ConnectionError, so it counts as unreachable."""


class Attempt:
    """A context manager around one exchange with a server. Entering it raises CircuitOpen.

    classify: returns what an exception says about the server.
    patience_s: an earlier timeout is due to the caller's deadline or to our own queue, so it does not count.
    """

    def __init__(self, address: str, classify: Callable[[Exception], Outcome], patience_s: float) -> None:
        self.patience_s = patience_s
        self.may_wait_for_user = False
        """Whether the response may need a second factor. A timeout then opens no breaker."""
        self.is_host_secret = False
        """Whether an error's text must not be recorded, because that of a certificate names the host."""
        self._address = address
        self._classify = classify
        self._caller = current_caller()

    def __enter__(self) -> Self:
        caller = self._caller
        if caller.resources is not None:
            destinations = caller.resources.destinations
            self._destination, began_s = destinations.begin(caller.lane_key, caller.mount_path, self._address)
            if began_s is None:
                raise CircuitOpen(f"{self._destination.last_error} repeatedly, so its circuit breaker is open")
            self._began_s = began_s
        return self

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        if self._caller.resources is None:
            return
        destinations = self._caller.resources.destinations
        outcome = self._find_outcome(error)
        if outcome is Outcome.TIMED_OUT and destinations.clock() - self._began_s < self.patience_s * _TIMER_TOLERANCE:
            outcome = Outcome.ABANDONED
        reason = failed_step(error) or ("timed out" if outcome is Outcome.TIMED_OUT else "connection failed")
        if outcome is Outcome.FAILED and isinstance(error, http.HttpError) and not self.is_host_secret:
            reason = str(error)
        if outcome is Outcome.TIMED_OUT and self.may_wait_for_user:
            outcome = Outcome.UNANSWERED
        destinations.end(self._destination, self._began_s, outcome, reason)

    def _find_outcome(self, error: BaseException | None) -> Outcome:
        if error is None:
            return Outcome.RESPONDED
        if not isinstance(error, Exception):
            return Outcome.TIMED_OUT if isinstance(error, asyncio.CancelledError) else Outcome.ABANDONED
        outcome = self._classify(error)
        if outcome is Outcome.FAILED and (self._caller.remaining_s() <= 0 or is_caused_by(error, TimeoutError)):
            return Outcome.TIMED_OUT
        return outcome


def is_caused_by(error: BaseException | None, kind: type[BaseException] | tuple[type[BaseException], ...]) -> bool:
    """Return whether an error, or one that it has replaced, is of a class."""
    while error is not None and not isinstance(error, kind):
        error = error.__context__
    return error is not None


def cap_timeout(timeout_s: float) -> float:
    """Return a timeout, shortened to the caller's deadline. It is always positive."""
    return max(_TIMEOUT_S_MIN, min(timeout_s, current_caller().remaining_s()))


def prefer_working[T](servers: Iterable[T], address_of: Callable[[T], str]) -> list[T]:
    """Return alternative servers in their order, except that those that recently kept a caller waiting come last."""
    return sorted(servers, key=lambda server: is_avoided(address_of(server)))


def is_avoided(address: str) -> bool:
    """Return whether a server recently kept a caller of this lane waiting."""
    caller = current_caller()
    return caller.resources is not None and caller.resources.destinations.is_avoided(caller.lane_key, address)

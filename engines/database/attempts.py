"""The circuit breaker of a database. It observes only logins, so a slow statement cannot open it."""

from collections.abc import Iterator
from contextlib import contextmanager

from holdfast.core.outbound.attempts import Attempt, CircuitOpen, is_caused_by
from holdfast.core.outbound.destinations import Outcome
from holdfast.core.plugin.side_effects import NothingDone
from holdfast.proto.errors import Overloaded, Unavailable, Unreachable

PATIENCE_S = 3.0
"""How long a login must have waited before its timeout counts against the database."""


@contextmanager
def login_attempt(address: str, timeout: type[Exception] = TimeoutError) -> Iterator[None]:
    """Guard a login that raises NothingDone, with Unavailable if the server cannot be reached.

    timeout: the library's error for a timeout.
    """

    def classify(error: Exception) -> Outcome:
        if not isinstance(error, NothingDone) or isinstance(error.error, Overloaded):
            return Outcome.ABANDONED
        if not isinstance(error.error, Unavailable):
            return Outcome.RESPONDED
        return Outcome.TIMED_OUT if is_caused_by(error, timeout) else Outcome.FAILED

    try:
        with Attempt(address, classify, PATIENCE_S):
            yield
    except CircuitOpen as error:
        problem = f"the database cannot be reached ({error}): check its address and that the server is running"
        raise NothingDone(Unreachable(problem)) from None

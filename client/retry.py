"""Decides whether, where and when to retry a failed call. Time and randomness are passed in; there is no I/O.

- A call is retried only if it cannot be applied twice: reads, writes with a request ID, and attempts that certainly had
  no effect.
- After a node fault (down, paused, sealed, wrong certificate) the next node is tried immediately. After a cluster fault
  (no leader, overload) the client backs off with full jitter, at least as long as the node requested.
- No attempt continues past the call's deadline.
"""

import enum
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from holdfast.client.transport.grpc_errors import Failure, TlsFailed
from holdfast.proto import errors
from holdfast.proto.errors import HoldfastError

REQUEST_AGE_S_MAX = 60.0
"""The maximum age of a retried write. Nodes reject older retries, because the request ID may have expired."""


class Effect(enum.Enum):
    """The consequences of retrying a call."""

    READ = "read"
    """The call has no side effects, so it can always be retried."""
    GIVING = "giving"
    """The call may issue a lease, and can be retried.

    Attempts in the first minute share a request ID and so issue only one lease; later retries are still allowed.
    """
    SPENDING = "spending"
    """The call consumes a single-use credential, such as an OIDC authorization code.

    It is retried under the same request ID, like a call that issues a lease (GIVING), but no other node is tried while
    the first may still respond.
    """
    WRITE = "write"
    """The call is idempotent, because every attempt carries the same request ID."""
    ONCE = "once"
    """The call is not idempotent, so it is retried only if it certainly had no effect."""


class Verdict(enum.Enum):
    """The reaction to one failed attempt."""

    FINAL = "final"
    OTHER_NODE = "elsewhere"
    """Try only other nodes; this one will keep failing until an operator intervenes."""
    NEXT = "next"
    """Try the next node immediately, and this one again after a backoff."""
    WAIT = "wait"
    """Every node would fail the same way; back off, then try the next one."""


@dataclass(frozen=True)
class RetryPolicy:
    """Retry limits and exponential backoff.

    The n-th delay is random between 0 and `base_delay_s` * 2^(n-1), capped at `delay_s_max`, plus the delay that the
    node requested.
    """

    max_retries: int = 10
    base_delay_s: float = 0.1
    delay_s_max: float = 2.0
    attempt_timeout_s: float = 1.0

    def backoff_s_max(self, retry: int) -> float:
        """Return the maximum jitter, in seconds, before retry number `retry` (starting at 1)."""
        assert retry >= 1
        return min(self.delay_s_max, self.base_delay_s * 2.0 ** min(retry - 1, 30))


def verdict(failure: Failure, effect: Effect) -> Verdict:
    """Return the reaction to a failed attempt, based on its error class."""
    error = failure.error
    if isinstance(error, TlsFailed):
        return Verdict.OTHER_NODE
    if failure.may_have_applied and effect is Effect.ONCE:
        return Verdict.FINAL
    if isinstance(error, errors.Sealed | errors.Uninitialized):  # also a new node that is still catching up
        return Verdict.OTHER_NODE
    if errors.FENCED in error.details:  # another address may be that of the promoted secondary
        return Verdict.OTHER_NODE
    if not error.retryable:
        return Verdict.FINAL
    if isinstance(error, errors.NoLeader | errors.NotLeader | errors.Overloaded | errors.OutcomeUnknown):
        return Verdict.WAIT
    return Verdict.NEXT


class Slot(NamedTuple):
    """The next attempt. `age_ms` is the time since the first attempt that may have been applied, or 0 if none."""

    address: str
    timeout_s: float
    age_ms: int


class RetrySession:
    """The attempts of one call. Get a `slot`, make the attempt, and report it to `failed`, until one succeeds.

    addresses: the candidate nodes, in order of preference.
    uniform: returns a uniformly random number between two bounds.
    """

    def __init__(
        self,
        policy: RetryPolicy,
        addresses: Sequence[str],
        effect: Effect,
        *,
        now: float,
        timeout_s: float,
        uniform: Callable[[float, float], float],
    ) -> None:
        assert addresses
        self._policy = policy
        self._addresses = tuple(addresses)
        self._effect = effect
        self._slot_time = now
        self._maybe_applied_since: float | None = None
        self._deadline = now + timeout_s
        self._uniform = uniform
        self._index = 0
        self._retries = 0
        self._timeouts = 0
        self._tried: set[int] = set()
        self._excluded: set[int] = set()
        self._error: HoldfastError | None = None
        self._reason: HoldfastError | None = None

    def slot(self, now: float) -> Slot:
        """Return the next attempt.

        Raises the call's error if a write is now too old to retry safely, as when the machine was suspended during the
        backoff.
        """
        if self._error is not None and self._is_too_old(now):
            raise self._final(self._error)
        remaining = max(0.001, self._deadline - now)
        timeout_s = remaining
        if len(self._addresses) > 1 and self._effect not in (Effect.ONCE, Effect.SPENDING):
            rounds = self._timeouts // len(self._addresses)
            timeout_s = min(remaining, self._policy.attempt_timeout_s * 2.0 ** min(rounds, 30))
        age_ms = 0 if self._maybe_applied_since is None else max(1, round((now - self._maybe_applied_since) * 1000))
        self._slot_time = now
        return Slot(self._addresses[self._index], timeout_s, age_ms)

    def another(self) -> str:
        """Return the address after the current one."""
        return self._addresses[(self._index + 1) % len(self._addresses)]

    def failed(self, now: float, failure: Failure) -> float:
        """Return the delay in seconds before the next `slot`. Raises the call's error if none follows."""
        if failure.may_have_applied and self._maybe_applied_since is None:
            self._maybe_applied_since = self._slot_time
        self._timeouts += failure.timed_out
        decision, error = verdict(failure, self._effect), self._with_cause(failure)
        if decision is Verdict.FINAL:
            raise self._final(error)
        self._tried.add(self._index)
        self._excluded.discard(self._index)
        if decision is Verdict.OTHER_NODE:
            self._excluded.add(self._index)
        if len(self._excluded) == len(self._addresses):
            raise self._final(error)
        delay_s = self._advance(error, decision)
        resume = now + delay_s
        if resume >= self._deadline:
            raise self._final(error)
        if self._is_too_old(resume):
            raise self._final(error)
        self._error = error
        return delay_s

    def _with_cause(self, failure: Failure) -> HoldfastError:
        """Return the failure's error. A timeout also gets the previous attempt's error, which is usually its cause."""
        if not failure.timed_out:
            self._reason = failure.error
        elif self._reason is not None:
            message = f"{failure.error.message} Previous error: {self._reason.message}"
            return type(failure.error)(message, details=failure.error.details)
        return failure.error

    def _is_too_old(self, now: float) -> bool:
        """Return whether a write is so old that the cluster may have expired its request ID."""
        old = self._maybe_applied_since is not None and now - self._maybe_applied_since > REQUEST_AGE_S_MAX
        return old and self._effect is Effect.WRITE

    def _advance(self, error: HoldfastError, decision: Verdict) -> float:
        """Select the next address, and return the delay before it in seconds."""
        count = len(self._addresses)
        ring = [(self._index + step) % count for step in range(1, count + 1)]
        fresh = [index for index in ring if index not in self._tried | self._excluded]
        if fresh and decision is not Verdict.WAIT:
            self._index = fresh[0]
            return 0.0
        self._retries += 1
        if self._retries > self._policy.max_retries:
            raise self._final(error)
        self._tried.clear()
        self._index = next(index for index in ring if index not in self._excluded)
        return (error.retry_after_ms or 0) / 1000 + self._uniform(0.0, self._policy.backoff_s_max(self._retries))

    def _final(self, error: HoldfastError) -> HoldfastError:
        """Return the error to raise: `error`, or OutcomeUnknown if an earlier attempt may have been applied."""
        if (
            self._maybe_applied_since is None
            or self._effect in (Effect.READ, Effect.GIVING, Effect.SPENDING)
            or isinstance(error, errors.CONCLUSIVE)
        ):
            return error
        if isinstance(error, errors.OutcomeUnknown):
            return error
        return errors.OutcomeUnknown(
            "the request was sent and its outcome is not known: it may or may not have taken effect. "
            f"Check the current state before retrying. (Last problem: {error.message.rstrip('.')}.)",
            details=error.details,
        )

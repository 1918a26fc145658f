"""Decides when each input is requested, whether its value may be used, and which readers it affects.

An input is the token or a secret. A reader is an agent's template, or the environment of `holdfast run`. This is a pure
state machine: the caller passes the time, sends the requests, and reports their results.
"""

import math
import secrets
from collections.abc import Callable, Hashable
from dataclasses import dataclass, field
from enum import IntEnum

from holdfast.proto.errors import (
    HoldfastError,
    NamespaceLocked,
    NotFound,
    OutcomeUnknown,
    Overloaded,
    PermissionDenied,
    Unauthenticated,
    Unavailable,
)

RENEW_AT = 2 / 3
"""The fraction of its TTL after which a token or lease is renewed."""

TRANSIENT_ERRORS = (Unavailable, Overloaded, OutcomeUnknown, NamespaceLocked)
"""Transient errors, which say nothing about the token or lease. Renewal is retried until it expires."""

CLOCK_CHECK_S = 5.0
"""The longest that a client's thread sleeps, because a sleep does not count the time that the machine is suspended."""

BURST = 16
BURST_S = 0.25
"""At most BURST outstanding requests are younger than this. Older ones do not count, because they may hang."""

SETTLE_S = 2.0
"""How long a reload waits for outstanding requests, so that secrets that change together cause one reload."""

OVERDUE_S = 5.0
"""An input whose request takes longer is reported as stale."""

REPLACE_S = 5.0
"""A lease whose renewal fails is replaced when it has this much time left."""

ROTATION_S = 1.0
"""How long after its scheduled rotation a static role is read."""

STALE_S = 86_400.0
"""The default time for which a value without an expiry is used after its input began to fail."""

_DENIALS = (PermissionDenied, Unauthenticated, NamespaceLocked)

_RANDOM = secrets.SystemRandom()


def is_tolerated(error: HoldfastError) -> bool:
    """Return whether a value without an expiry outlives an error. Any other may mean the end of access."""
    if isinstance(error, NotFound):
        return error.details.get("kind") != "decrypt_failed"  # the secret exists, but its transit key's mount does not
    return isinstance(error, Unavailable | Overloaded | OutcomeUnknown)


class State(IntEnum):
    """The state of an input or a reader, from best to worst."""

    CURRENT = 0
    STALE = 1
    """The last good value is in use."""
    PENDING = 2
    """There is no usable value, and no error yet."""
    FAILED = 3


@dataclass(frozen=True, kw_only=True)
class Backoff:
    """Exponential retry delays."""

    min_s: float = 1.0
    max_s: float = 60.0
    rejected_s: float = 0.0
    """The shortest delay after an error that is not retryable."""
    jitter: Callable[[], float] = lambda: 1.0
    """Returns a factor for one delay."""

    def delay_s(self, failures: int, error: HoldfastError) -> float:
        """Return the delay after a number of consecutive failures."""
        delay_s = min(self.min_s * (1 << min(failures - 1, 16)), self.max_s) * self.jitter()
        return delay_s if error.retryable else max(delay_s, self.rejected_s)


def jitter() -> float:
    """Return a factor that shortens a delay, so that programs that started together drift apart."""
    return _RANDOM.uniform(0.75, 1.0)


CLIENT_BACKOFF = Backoff(min_s=0.5, max_s=10.0, jitter=jitter)
"""For a client's token and leases. It is short, because calls wait for the next login."""


@dataclass
class Retry:
    """The backoff of work that has no value, such as writing a file."""

    backoff: Backoff
    failures: int = 0
    due_s: float = math.inf

    def fail(self, error: HoldfastError, now_s: float) -> None:
        """Record a failure. An additional attempt during the backoff uses up no retry."""
        if not self.failures or self.due_s <= now_s:
            self.failures += 1
            self.due_s = now_s + self.backoff.delay_s(self.failures, error)

    def reset(self) -> None:
        """Record that nothing is left to retry."""
        self.failures = 0
        self.due_s = math.inf


@dataclass(frozen=True, kw_only=True)
class Value[T]:
    """The result of a successful request."""

    content: T = field(repr=False)
    due_s: float
    """When to renew or replace it."""
    expires_s: float = math.inf
    is_renewable: bool = False
    valid_until_s: float = -math.inf
    """A static role's scheduled rotation. An earlier refresh is optional: only its denial counts as a failed read."""


@dataclass(frozen=True, kw_only=True, eq=False)
class Request[T]:
    """An outstanding request."""

    sent_s: float
    renews: Value[T] | None
    """The value to renew, or None to get a new one."""


class Input[T]:
    """One input, with its own deadline, backoff and last good value. It has at most one outstanding request."""

    def __init__(self, backoff: Backoff) -> None:
        self.value: Value[T] | None = None
        self.request: Request[T] | None = None
        self.error: HoldfastError | None = None
        self.failures = 0
        """The failures since the last success."""
        self.failed_reads = 0
        """Those that were neither renewals nor optional."""
        self.usable_until_s = -math.inf
        """Only a success raises it, so a value that was denied does not return in a later outage."""
        self._awaits_result = False
        self._backoff = backoff
        self._due_s = -math.inf

    @property
    def due_s(self) -> float:
        """When to start the next request. A renewal is abandoned when its lease ends."""
        if self.request is None:
            return self._due_s
        return math.inf if self.request.renews is None else self.request.renews.expires_s

    def state(self, now_s: float) -> State:
        """Return the state at a time."""
        if now_s >= self.usable_until_s or self._awaits_result:
            return State.PENDING if self.error is None else State.FAILED
        is_overdue = self.request is not None and now_s >= self.request.sent_s + OVERDUE_S
        return State.STALE if is_overdue or self.error is not None else State.CURRENT

    def next_change_s(self, now_s: float) -> float:
        """Return when the passing of time next changes the state, or the effect of the outstanding request."""
        times = [self.usable_until_s]
        if self.request is not None:
            times += [self.request.sent_s + age_s for age_s in (BURST_S, SETTLE_S, OVERDUE_S)]
        return min((time_s for time_s in times if time_s > now_s), default=math.inf)

    def start(self, now_s: float) -> Request[T]:
        """Return the request to send. The caller must ignore its result once `request` is another."""
        margin_s = REPLACE_S if self.failures else 0.0
        renews = self.value is not None and self.value.is_renewable and now_s + margin_s < self.value.expires_s
        self.request = Request(sent_s=now_s, renews=self.value if renews else None)
        self._due_s = math.inf
        return self.request

    def succeed(self, value: Value[T]) -> None:
        """Record the result of the outstanding request."""
        self.value = value
        self.request = None
        self.error = None
        self._awaits_result = False
        self.failures = self.failed_reads = 0
        self.usable_until_s = value.expires_s
        self._due_s = min(self._due_s, value.due_s, value.expires_s)

    def is_unaffected_by(self, error: HoldfastError, now_s: float) -> bool:
        """Return whether an error is that of an optional refresh, which leaves the value as valid as it was."""
        if self.value is None or isinstance(error, _DENIALS):
            return False
        return now_s < min(self.value.valid_until_s, self.usable_until_s)

    def fail(self, error: HoldfastError, now_s: float) -> None:
        """Record the failure of the outstanding request. Retries become more frequent as the value nears its expiry."""
        assert self.request is not None
        self.error = error
        self._awaits_result = False
        self.failures += 1
        self.failed_reads += self.request.renews is None and not self.is_unaffected_by(error, now_s)
        self.request = None
        delay_s = self._backoff.delay_s(self.failures, error)
        if self.value is not None and now_s < self.value.expires_s:
            delay_s = min(delay_s, max((self.value.expires_s - now_s) / 3, self._backoff.min_s))
        if self.value is not None and now_s < self.value.valid_until_s:
            delay_s = min(delay_s, self.value.valid_until_s + ROTATION_S - now_s)
        self._due_s = min(self._due_s, now_s + delay_s)

    def refresh(self) -> None:
        """Request the input at once, or after the outstanding request, whose response may precede a change."""
        self._due_s = -math.inf

    def postpone(self, until_s: float) -> None:
        """Send no request before a time."""
        self._due_s = max(self._due_s, until_s)

    def restart(self) -> None:
        """Abandon the outstanding request, and send another at once."""
        self.request = None
        self.refresh()

    def await_result(self) -> None:
        """Stop using the value until a request ends."""
        self._awaits_result = True

    def withhold(self, from_s: float = -math.inf) -> None:
        """Stop using the value until a request succeeds."""
        self.usable_until_s = min(self.usable_until_s, from_s)


class Graph[K: Hashable, T]:
    """The secrets, and the readers that depend on each.

    stale_s: how long a value without an expiry is used after its input began to fail.
    """

    def __init__(self, backoff: Backoff, stale_s: float) -> None:
        self.inputs: dict[K, Input[T]] = {}
        self._backoff = backoff
        self._stale_s = stale_s
        self._keys: dict[Hashable, set[K]] = {}
        self._changed: set[K] = set()
        self._usable: set[K] = set()

    def add(self, key: K) -> Input[T]:
        """Return an input. A new one is due at once."""
        if key not in self.inputs:
            self.inputs[key] = Input(self._backoff)
        return self.inputs[key]

    def depend(self, reader: Hashable, keys: set[K]) -> None:
        """Set the inputs of a reader."""
        self._keys[reader] = keys

    def keys_of(self, reader: Hashable) -> set[K]:
        """Return the inputs of a reader."""
        return {key for key in self._keys.get(reader, ()) if key in self.inputs}

    def remove_unused(self) -> None:
        """Remove the inputs that have no reader."""
        for key in self.inputs.keys() - set[K]().union(*self._keys.values()):
            del self.inputs[key]

    def start_due(self, now_s: float) -> list[tuple[K, Request[T]]]:
        """Return the requests to send now. Healthy inputs go before new ones, and those before retries."""
        due = [(key, source) for key, source in self.inputs.items() if source.due_s <= now_s]
        due.sort(key=lambda item: (item[1].failures, item[1].value is None, item[1].due_s))
        return [(key, source.start(now_s)) for key, source in due[: self._free_slots(now_s)]]

    def succeed(self, key: K, value: Value[T]) -> None:
        """Record the result of an input's outstanding request."""
        source = self.inputs[key]
        if source.error is not None or source.value is None or source.value.content != value.content:
            self._changed.add(key)
        source.succeed(value)

    def fail(self, key: K, error: HoldfastError, now_s: float) -> None:
        """Record the failure of an input's outstanding request. No other input is affected."""
        source = self.inputs[key]
        source.fail(error, now_s)
        if isinstance(error, _DENIALS):
            source.withhold()
        elif source.value and source.value.expires_s == math.inf and not source.is_unaffected_by(error, now_s):
            source.withhold(now_s + self._stale_s if is_tolerated(error) else now_s)
        self._changed.add(key)

    def discard(self, key: K) -> None:
        """Drop an input's value, and get a new one."""
        self.inputs[key] = Input(self._backoff)
        self._changed.add(key)

    def take_affected(self, now_s: float) -> set[Hashable]:
        """Return the readers of the inputs that have changed, failed, recovered or expired since the last call."""
        usable = {key for key, source in self.inputs.items() if source.state(now_s) <= State.STALE}
        changed = self._changed | (usable ^ self._usable)
        self._changed = set()
        self._usable = usable
        return {reader for reader, keys in self._keys.items() if not changed.isdisjoint(keys)}

    def is_settling(self, now_s: float) -> bool:
        """Return whether a healthy input is about to deliver a result."""
        return any(
            source.due_s <= now_s if source.request is None else now_s < source.request.sent_s + SETTLE_S
            for source in self.inputs.values()
            if not source.failures
        )

    def next_s(self, now_s: float) -> float:
        """Return when there is work again, if no result arrives earlier."""
        times = [source.next_change_s(now_s) for source in self.inputs.values()]
        if self._free_slots(now_s):
            times += [source.due_s for source in self.inputs.values()]
        return min(times, default=math.inf)

    def _free_slots(self, now_s: float) -> int:
        requests = (source.request for source in self.inputs.values())
        return max(0, BURST - sum(request is not None and now_s < request.sent_s + BURST_S for request in requests))


class Splay:
    """Delays an action by a random part of `limit_s`, so that replicas do not act together.

    draw: returns a random number from 0 to 1.
    """

    def __init__(self, limit_s: float, draw: Callable[[], float] = _RANDOM.random) -> None:
        self.due_s = math.inf
        self._limit_s = limit_s
        self._draw = draw
        self._share = self._began_s = 0.0

    def admits(self, now_s: float, *, is_wanted: bool, deadline_s: float) -> bool:
        """Return whether to act now. The delay takes at most half of the time until the deadline, which may move."""
        if is_wanted and self.due_s == math.inf:
            self._share = self._draw()
            self._began_s = now_s
        if is_wanted:
            span_s = max(0.0, min(self._limit_s, (deadline_s - self._began_s) / 2))
            self.due_s = self._began_s + self._share * span_s
            if now_s < self.due_s:
                return False
        self.due_s = math.inf
        return is_wanted


class Settling:
    """Holds back an action while inputs are settling, for at most SETTLE_S."""

    def __init__(self) -> None:
        self.due_s = math.inf

    def admits(self, now_s: float, *, is_wanted: bool, is_settling: bool) -> bool:
        """Return whether to act now."""
        self.due_s = min(self.due_s, now_s + SETTLE_S)
        if is_wanted and is_settling and now_s < self.due_s:
            return False
        self.due_s = math.inf
        return is_wanted

"""Drives `OwnToken` in a thread, for `Client(auth=...)`, `client.lease` and `holdfast run`."""

import copy
import logging
import math
import threading
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from dataclasses import dataclass, field
from typing import Any

from holdfast.client.local_errors import ApprovalRequired
from holdfast.client.renewal import background
from holdfast.client.renewal.own_token import Connect, OwnToken
from holdfast.client.renewal.schedule import CLIENT_BACKOFF, CLOCK_CHECK_S, State, jitter
from holdfast.proto.errors import HoldfastError, PermissionDenied, Unauthenticated, Unavailable

log = logging.getLogger("holdfast.client")

PROBE_S = 20.0
"""How often a token with leases is looked up. They end with it, and a program that only uses them makes no call."""


@dataclass(eq=False)
class _Waiter:
    """A call that waits for a token."""

    rejected: str = field(repr=False)
    """The token that a node rejected, or ""."""
    result: Future[str] = field(default_factory=Future)
    is_checked: bool = False
    """Whether a check of the rejected token has started. If the token passes, the call's error had another cause."""


class TokenKeeper:
    """Keeps one token valid. Thread-safe: only its own thread, which starts on demand, uses the `OwnToken`.

    log_in: returns a login's `auth` object. None to renew a given token, for as long as that is possible.
    connect: returns the API for a renewal or a lookup of the current token.
    use_token: called with each new token, and with "" when the token is known to be revoked.
    warn: called when a login or a renewal starts to fail.
    """

    def __init__(
        self,
        log_in: Callable[[], Mapping[str, Any]] | None,
        connect: Connect,
        clock: Callable[[], float],
        *,
        use_token: Callable[[str], None] = lambda _: None,
        warn: Callable[[str], None] = log.warning,
    ) -> None:
        self.usable_until_s = -math.inf
        """Before this time, a call can use the client's token without asking. It is all that a call reads."""
        self.previous_until_s = -math.inf
        """When the token before the current one ends, and its leases with it."""
        self.listeners: set[Callable[[], None]] = set()
        """Called in the keeper's thread after the token was replaced."""
        self.lease_holders: set[object] = set()
        """Those who hold a lease of the token. While there are any, a revocation is noticed without a call."""
        self.warn = warn
        self._can_log_in = log_in is not None
        self._connect = connect
        self._clock = clock
        self._use_token = use_token
        self._token = ""
        self._is_closed = False
        self._own = OwnToken(log_in, CLIENT_BACKOFF, clock, self._wake, jitter=jitter)
        self.reset_after_fork()

    def reset_after_fork(self) -> None:
        """Keep the token, because its credential may work only once, and drop what the parent's threads own."""
        self.usable_until_s = -math.inf  # the next call starts the thread
        self.listeners = set()
        self.lease_holders = set()
        self._probe: tuple[str, Future[bool]] | None = None
        """A token, and the outstanding lookup that says whether it can be looked up again."""
        self._probe_due_s = self._clock() + PROBE_S
        self._unprobed = ""
        """The token that has a use limit, or may not look itself up."""
        self._lock = threading.Lock()
        self._wakeup = threading.Event()
        self._waiters: list[_Waiter] = []
        self._is_started = False
        self._own.abandon()

    def start(self) -> None:
        """Start the thread, unless it runs."""
        with self._lock:
            if not self._is_started:
                threading.Thread(target=self._keep, name="holdfast token", daemon=True).start()
                self._is_started = True

    def close(self) -> None:
        """Stop. The token stays valid until it expires."""
        self.close_soon()
        self._wake()

    def close_soon(self) -> None:
        """Stop when the thread next wakes. Takes no lock, because the garbage collector may call it in any thread."""
        self._is_closed = True

    def ask(self, rejected: str = "") -> Future[str]:
        """Return a future of a usable token, or of the login's error. Cancel it to stop waiting.

        rejected: a token that a node rejected. It is the result only if it proves to be valid.
        """
        waiter = _Waiter(rejected)
        with self._lock:
            if self._is_closed:
                raise RuntimeError("this client is closed; create a new one")
            self._waiters.append(waiter)
        self.start()
        self._wakeup.set()
        return waiter.result

    def wait(self, timeout_s: float, rejected: str = "") -> str:
        """Like `ask`, but block. Raises the login's error, or Unavailable after the timeout."""
        result = self.ask(rejected)
        try:
            return result.result(max(0.0, timeout_s))
        except TimeoutError:
            raise self.timeout_error() from None
        finally:
            result.cancel()

    def timeout_error(self) -> Unavailable:
        """Return the error of a call whose deadline passed while it waited for a token."""
        error = self._own.input.error
        cause = "Check that the cluster is reachable." if error is None else f"The last attempt: {error.message}"
        return Unavailable(f"the client could not log in before the call's deadline. {cause}")

    def _wake(self) -> None:
        self._wakeup.set()

    def _keep(self) -> None:
        source = self._own.input
        while True:
            self._wakeup.clear()
            if self._is_closed:
                break
            error = self._collect()
            if not self._can_log_in and self._has_ended(error):
                return
            self._probe_token()
            self._serve_waiters(error)
            if source.due_s <= self._clock():
                self._own.send(self._connect)
            self._wakeup.wait(max(0.0, min(source.due_s - self._clock(), CLOCK_CHECK_S)))
        with self._lock:
            waiters = list(self._waiters)
        for waiter in waiters:
            self._answer(waiter, Unavailable("the client was closed during its login."))

    def _collect(self) -> HoldfastError | None:
        """Apply the result of a request, if one has arrived. Return its error."""
        source = self._own.input
        until_s = source.usable_until_s
        try:
            token = self._own.collect()
        except HoldfastError as error:
            if source.failures == 1 and source.value is not None and (self._can_log_in or error.retryable):
                self.warn(f"cannot renew or replace the token, will retry: {error.message}")
            return error
        if token and token != self._token:
            self.previous_until_s = until_s
            self._set_token(token)
            log.info("logged in")
            for listener in list(self.listeners):
                listener()
        elif source.value is not None and source.value.expires_s == -math.inf:
            self._set_token("")  # which empties the client's caches
        return None

    def _probe_token(self) -> None:
        """Look up a token that has leases. Unlike a check after a rejection, this makes no call wait."""
        source = self._own.input
        if self._probe is not None:
            token, result = self._probe
            if not result.done() or source.request is not None:  # a renewal may have preceded the revocation
                return
            self._probe = None
            self._probe_due_s = self._clock() + PROBE_S * jitter()
            error = result.exception()
            if isinstance(error, Unauthenticated):
                if token == self._token:
                    self._own.suspect()
            elif isinstance(error, PermissionDenied | ApprovalRequired) or (error is None and not result.result()):
                self._unprobed = token
        is_wanted = self._can_log_in and self.lease_holders and self._token not in ("", self._unprobed)
        if is_wanted and self._probe_due_s <= self._clock() and source.state(self._clock()) is State.CURRENT:
            self._probe = self._token, background.start(self._has_no_use_limit, self._wake)

    def _has_no_use_limit(self) -> bool:
        with self._connect() as logical:
            return not (logical.read("auth/token/lookup-self").data or {}).get("num_uses")

    def _set_token(self, token: str) -> None:
        self._token = token
        self._use_token(token)

    def _has_ended(self, error: HoldfastError | None) -> bool:
        """Return whether a given token needs or allows no further renewal, and warn if it will expire."""
        if error is not None and not error.retryable:
            self.warn(f"the token is not renewed: {error.message}")
            return True
        value = self._own.input.value
        if value is None or value.is_renewable:
            return False
        if value.expires_s < math.inf:
            remaining_s = max(0.0, value.expires_s - self._clock())
            self.warn(f"the token is not renewed and expires in {remaining_s:.0f} s, along with all its leases.")
        return True

    def _serve_waiters(self, new_error: HoldfastError | None) -> None:
        source = self._own.input
        with self._lock:
            waiters = self._waiters = [waiter for waiter in self._waiters if not waiter.result.done()]
            waiters = list(waiters)
        doubting = [one for one in waiters if one.rejected and one.rejected == self._token and not one.is_checked]
        if doubting and source.request is None:  # an outstanding renewal may have preceded the revocation
            self._own.suspect()
            for waiter in doubting:
                waiter.is_checked = True
        now_s = self._clock()
        self.usable_until_s = source.usable_until_s
        if source.state(now_s) <= State.STALE:
            for waiter in waiters:
                if waiter.is_checked or waiter not in doubting:
                    self._answer(waiter, self._token)
            return
        # During an outage, a call waits for the next attempt. Other errors would only repeat themselves.
        is_backing_off = source.request is None and now_s < source.due_s
        error = source.error
        if error is not None and (new_error is not None or (is_backing_off and not error.retryable)):
            for waiter in waiters:
                self._answer(waiter, copy.copy(error))

    def _answer(self, waiter: _Waiter, outcome: str | HoldfastError) -> None:
        with self._lock:
            self._waiters.remove(waiter)
        if not waiter.result.set_running_or_notify_cancel():
            return
        if isinstance(outcome, str):
            waiter.result.set_result(outcome)
        else:
            waiter.result.set_exception(outcome)

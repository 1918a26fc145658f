"""`client.lease`: keeps a dynamic secret valid by renewing it, and by replacing it before it or its token ends."""

import copy
import math
import threading
import traceback
from collections.abc import Callable, Mapping
from concurrent.futures import CancelledError, Future, wait
from contextlib import nullcontext
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, Self

from holdfast.client.api import Logical
from holdfast.client.local_errors import LocalError
from holdfast.client.logical_response import LogicalResponse
from holdfast.client.renewal import background
from holdfast.client.renewal.lease_terms import renew_lease, schedule_lease
from holdfast.client.renewal.schedule import CLIENT_BACKOFF, CLOCK_CHECK_S, RENEW_AT, Input, Retry, State, Value
from holdfast.client.renewal.token_keeper import TokenKeeper, log
from holdfast.client.session import ClientState
from holdfast.client.sync import FORK_HANDLERS
from holdfast.proto.errors import FailedPrecondition, HoldfastError, PermissionDenied

CALLBACK_WAIT_S = 5.0
"""How long the end of the block waits for a running callback."""


@dataclass(frozen=True)
class _Issued:
    """One lease."""

    response: LogicalResponse
    token: str = field(repr=False)
    """The token that obtained it, and with which it ends."""


class Lease:
    """A dynamic secret that stays valid inside a `with` block. `Client.lease` creates it.

    One thread renews and replaces the leases. The callback runs in another, so that it cannot delay a renewal.
    """

    def __init__(
        self,
        logical: Logical,
        state: ClientState,
        clock: Callable[[], float],
        path: str,
        data: Mapping[str, Any] | None,
        on_change: Callable[[dict[str, Any]], object] | None,
    ) -> None:
        self._logical = logical
        self._state = state
        self._clock = clock
        self._request = partial(logical.read, path) if data is None else partial(logical.write, path, dict(data))
        self._on_change = on_change
        self._is_open = False
        self._may_revoke = True
        self._reset()

    def _reset(self) -> None:
        """Start without a lease. A forked child does so too, because the parent revokes those that it inherited."""
        self._lock = threading.RLock()
        """Held while `_held` changes, and during each read and renewal, so that none follows a revocation."""
        self._wakeup = threading.Event()
        self._held: list[Input[_Issued]] = []
        """The leases that may be in use, oldest first. The list is replaced, never modified."""
        self._delivered: Input[_Issued] | None = None
        """The newest lease that the program has accepted."""
        self._callback: Future[None] | None = None
        self._callback_retry = Retry(CLIENT_BACKOFF)
        self._keeper: TokenKeeper | None = None

    def __repr__(self) -> str:
        return f"<Lease {'open' if self._is_open else 'closed'}>"

    def __enter__(self) -> Self:
        with self._lock:
            if self._is_open or self._keeper is not None:
                raise RuntimeError("this lease was already used; call client.lease again")
            self._begin()
        FORK_HANDLERS[self] = Lease._reset
        return self

    def __exit__(self, *_exception: object) -> None:
        self.close()

    @property
    def data(self) -> dict[str, Any]:
        """The data of the newest lease. If that has ended, raises the error that prevents a successor."""
        if not (held := self._held):
            if self._is_open:
                self._begin_in_child()
            if not (held := self._held):
                raise RuntimeError("a lease has data only inside its `with` block")
        newest = held[-1]
        if (error := newest.error) is not None and newest.state(self._clock()) is State.FAILED:
            raise copy.copy(error)
        return _data_of(newest)

    def close(self) -> None:
        """Revoke the lease. If that fails, a warning is logged and the lease expires."""
        self._is_open = False
        self._wakeup.set()
        if (callback := self._callback) is not None:
            wait([callback], CALLBACK_WAIT_S)
        with self._lock:
            held, self._held = self._held, []
        if self._keeper is not None:
            self._keeper.listeners.discard(self._wakeup.set)
            self._keeper.lease_holders.discard(self)
            if self._keeper is not self._state.keeper:
                self._keeper.close()
        for source in held:
            self._revoke(source)

    def _begin_in_child(self) -> None:
        """Obtain a forked child's own lease, unless another thread has done so or has left the block."""
        with self._lock:
            if self._is_open and not self._held:
                self._begin()

    def _begin(self) -> None:
        self._obtain()
        self._delivered = self._held[-1]
        self._is_open = True
        self._keeper = self._state.keeper or TokenKeeper(None, lambda: nullcontext(self._logical), self._clock)
        self._keeper.listeners.add(self._wakeup.set)
        self._keeper.lease_holders.add(self)
        self._keeper.start()
        threading.Thread(target=self._keep, name="holdfast lease", daemon=True).start()

    def _obtain(self) -> None:
        """Add a new lease. The caller must hold the lock. Raises HoldfastError."""
        keeper = self._state.keeper
        # If the token is replaced during the request, this names the earlier one, which only causes another successor.
        token = self._state.token if keeper is None else keeper.wait(self._state.config.timeout_s)
        response = self._request()
        if response.wrap_info is not None:
            raise FailedPrecondition("a wrapped response has no lease to keep. Use a client without wrap_ttl_s.")
        if not response.lease_id:
            raise LocalError("this path returns no lease. Read it with client.logical or CachedKv.", field="path")
        source = Input[_Issued](CLIENT_BACKOFF)
        source.start(self._clock())
        source.succeed(schedule_lease(_Issued(response, token), response, self._clock(), RENEW_AT))
        self._held = [*self._held, source]

    def _keep(self) -> None:
        try:
            while True:
                self._wakeup.clear()
                if not self._is_open:
                    return
                due_s = min(self._maintain(), self._deliver())
                self._wakeup.wait(max(0.0, min(due_s - self._clock(), CLOCK_CHECK_S)))
        except RuntimeError, CancelledError:  # the latter at the end of an event loop
            if self._is_open:
                log.warning("a lease is no longer renewed, because its client was closed")

    def _maintain(self) -> float:
        """Send the requests that are due, and return when the next one is."""
        if not (held := self._held):
            return math.inf
        *older, newest = held
        value = _value_of(newest)
        if self._state.token not in ("", value.content.token) and value.due_s > -math.inf:
            newest.value = replace(value, due_s=-math.inf, is_renewable=False)
            newest.refresh()
        in_use = [source for source in older if self._on_change is not None and _value_of(source).is_renewable]
        for source in (newest, *in_use):
            with self._lock:
                if self._is_open and source in self._held and source.due_s <= self._clock():
                    self._send(source, is_newest=source is newest)
        with self._lock:
            self._held = [one for one in self._held if one is self._held[-1] or self._clock() < one.usable_until_s]
            in_use = [source for source in in_use if source in self._held]
            return min((source.due_s for source in (*in_use, *self._held[-1:])), default=math.inf)

    def _send(self, source: Input[_Issued], *, is_newest: bool) -> None:
        value = _value_of(source)
        request = source.start(self._clock())
        try:
            if request.renews is not None or not is_newest:
                response = value.content.response
                source.succeed(
                    renew_lease(self._logical, value, response.lease_id, response.lease_duration_s, self._clock, log)
                )
                return
            self._obtain()
            # Until the program has accepted the successor, this lease is renewed for as long as that works.
            due_s = self._clock() + max(0.0, value.expires_s - self._clock()) / 2
            source.succeed(replace(value, due_s=due_s, is_renewable=value.content.response.renewable))
        except HoldfastError as error:
            source.fail(error, self._clock())
            if source.failures == 1:
                log.warning("cannot renew or replace a lease, will retry: %s", error.message)

    def _deliver(self) -> float:
        """Pass the newest lease to the callback, unless one is running. Return when to try again."""
        retry = self._callback_retry
        if (callback := self._callback) is not None:
            if not callback.done():
                return math.inf
            self._callback = None
            if (error := callback.exception()) is None:
                retry.reset()
            else:  # its message may contain the credentials
                frame = traceback.extract_tb(error.__traceback__)[-1]
                log.error(
                    "on_change raised %s at %s:%s, will retry", type(error).__name__, frame.filename, frame.lineno
                )
                retry.fail(HoldfastError("the callback failed."), self._clock())
        held = self._held
        if self._on_change is None or not held or held[-1] is self._delivered:
            return math.inf
        if retry.failures and self._clock() < retry.due_s:
            return retry.due_s
        if self._is_open:
            self._callback = background.start(partial(self._hand_over, self._on_change, held), self._wakeup.set)
        return math.inf

    def _hand_over(self, on_change: Callable[[dict[str, Any]], object], held: list[Input[_Issued]]) -> None:
        *older, newest = held
        on_change(_data_of(newest))
        self._delivered = newest
        with self._lock:
            replaced = [source for source in self._held if source in older]
            self._held = [source for source in self._held if source not in older]
        for source in replaced:
            self._revoke(source)

    def _revoke(self, source: Input[_Issued]) -> None:
        """Revoke a lease. The default policy allows only renewals, and with those it is shortened to a second."""
        value = _value_of(source)
        lease_id = value.content.response.lease_id
        if self._clock() >= value.expires_s:
            return
        try:
            if self._may_revoke:
                try:
                    self._logical.write(f"sys/leases/revoke/{lease_id}", {"sync": True})
                except PermissionDenied:
                    self._may_revoke = False
            if not self._may_revoke:
                self._logical.write("sys/leases/renew", {"lease_id": lease_id, "increment": 1})
        except (HoldfastError, RuntimeError) as error:  # RuntimeError: the client is closed
            log.warning("a lease was not revoked, and ends within %.0f s: %s", value.expires_s - self._clock(), error)


def _value_of(source: Input[_Issued]) -> Value[_Issued]:
    assert source.value is not None
    return source.value


def _data_of(source: Input[_Issued]) -> dict[str, Any]:
    return dict(_value_of(source).content.response.data or {})

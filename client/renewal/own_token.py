"""A program's token, as an input: it is renewed or replaced in the background, with its own backoff."""

import math
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any

from holdfast.client.local_errors import ApprovalRequired
from holdfast.client.renewal import background
from holdfast.client.renewal.schedule import RENEW_AT, Backoff, Input, Retry, State, Value
from holdfast.proto.errors import FailedPrecondition, HoldfastError, PermissionDenied, Unauthenticated

if TYPE_CHECKING:
    from holdfast.client.api import Logical

type Connect = Callable[[], AbstractContextManager[Logical]]
"""Returns the API, with the token."""

_REPLACE_AT = 0.9
"""The fraction of its TTL after which a token that cannot be renewed is replaced."""


@dataclass(frozen=True)
class _Grant:
    ttl_s: float
    new_token: str = field(default="", repr=False)
    """Empty unless this is the result of a login."""


class OwnToken:
    """Keeps a token valid.

    log_in: returns a login's `auth` object. None if the token was given, and cannot be replaced.
    on_result: called from any thread when `collect` has work.
    jitter: returns a factor for the time until a renewal or a replacement.
    """

    def __init__(
        self,
        log_in: Callable[[], Mapping[str, Any]] | None,
        backoff: Backoff,
        clock: Callable[[], float],
        on_result: Callable[[], None],
        *,
        jitter: Callable[[], float] = lambda: 1.0,
    ) -> None:
        self.input = Input[_Grant](backoff)
        self._log_in = log_in
        self._jitter = jitter
        self._clock = clock
        self._on_result = on_result
        self._result: Future[Value[_Grant]] | None = None
        self._is_logging_in = False
        self._is_suspect = False
        self._rejections = Retry(backoff)
        """Delays the logins while each new token is soon rejected, as one with a use limit is."""

    def send(self, connect: Connect) -> None:
        """Start a renewal, a login or a lookup."""
        self.input.start(self._clock())
        value = self.input.value
        # After a refused renewal, alternate with logins, so that the token is replaced before it expires.
        was_refused = type(self.input.error) is FailedPrecondition and not self._is_logging_in
        self._is_logging_in = False
        if was_refused and self._log_in is not None:
            self._is_logging_in = True
            self._result = background.start(partial(self._replace, self._log_in), self._on_result)
        elif value is not None and value.is_renewable:  # even after its expiry: a sink's reader may have renewed it
            self._result = background.start(
                partial(_confirm, value, partial(self._renew, connect, value)), self._on_result
            )
        elif value is not None and self._is_suspect:
            self._result = background.start(partial(_confirm, value, partial(self._look_up, connect)), self._on_result)
        elif self._log_in is None:
            self._result = background.start(partial(self._look_up, connect), self._on_result)
        else:
            self._is_logging_in = True
            self._result = background.start(partial(self._replace, self._log_in), self._on_result)

    def collect(self) -> str:
        """Record a result, if one has arrived. Return a login's token, or "". Raises the request's HoldfastError."""
        if self._result is None or not self._result.done():
            return ""
        result = self._result
        self._result = None
        try:
            value = result.result()
        except HoldfastError as error:
            self.input.fail(error, self._clock())
            raise
        self.input.succeed(value)
        if self._is_suspect and value.due_s == -math.inf:
            self.input.withhold()
            self._delay_login()
        self._is_suspect = False
        return value.content.new_token

    def adopt(self, connect: Connect) -> None:
        """Continue with an existing token instead of logging in. Raises HoldfastError."""
        value = self._look_up(connect)
        self.input.start(self._clock())
        self.input.succeed(value)

    def suspect(self) -> None:
        """Check the token, which a node has rejected, before it is used again. A failing login keeps its backoff."""
        if self.input.state(self._clock()) > State.STALE:
            return
        self._is_suspect = True
        self.input.withhold()
        if self.input.request is None:
            self.input.refresh()

    def retry(self) -> None:
        """Repeat a failed or outstanding request at once. A login continues, because its credential may work once."""
        if self.input.failures if self._result is None else not self._is_logging_in:
            self._result = None
            self.input.restart()

    def abandon(self) -> None:
        """Repeat the outstanding request, whose thread does not exist in a forked child."""
        self._result = None
        if self.input.request is not None:
            self.input.restart()

    def _delay_login(self) -> None:
        rejections = self._rejections
        if rejections.due_s + rejections.backoff.max_s < self._clock():
            rejections.reset()
        if rejections.failures:
            self.input.postpone(rejections.due_s)
        at_s = max(self._clock(), self.input.due_s)
        rejections.fail(Unauthenticated("the token was rejected."), at_s)

    def _renew(self, connect: Connect, value: Value[_Grant]) -> Value[_Grant]:
        with connect() as logical:
            auth = logical.write("auth/token/renew-self").auth or {}
        ttl_s = float(auth.get("lease_duration") or 0)
        if ttl_s <= (0 if self._log_in is None else value.content.ttl_s / 2):  # near its maximum TTL
            return _ending(self._clock() + ttl_s)
        return self._schedule(_Grant(ttl_s), is_renewable=bool(auth.get("renewable")))

    def _look_up(self, connect: Connect) -> Value[_Grant]:
        with connect() as logical:
            data = logical.read("auth/token/lookup-self").data or {}
        is_renewable = bool(data.get("renewable")) and not data.get("num_uses")  # each renewal would consume a use
        return self._schedule(_Grant(remaining_ttl_s(data)), is_renewable=is_renewable)

    def _replace(self, log_in: Callable[[], Mapping[str, Any]]) -> Value[_Grant]:
        auth = log_in()
        grant = _Grant(float(auth.get("lease_duration") or 0), str(auth["client_token"]))
        return self._schedule(grant, is_renewable=bool(auth.get("renewable")))

    def _schedule(self, grant: _Grant, *, is_renewable: bool) -> Value[_Grant]:
        if not grant.ttl_s:
            return Value(content=grant, due_s=math.inf)
        now_s = self._clock()
        replace_at = 1.0 if self._log_in is None else _REPLACE_AT
        due_s = now_s + grant.ttl_s * (RENEW_AT if is_renewable else replace_at) * self._jitter()
        return Value(content=grant, due_s=due_s, expires_s=now_s + grant.ttl_s, is_renewable=is_renewable)


def remaining_ttl_s(token_data: Mapping[str, Any]) -> float:
    """Return the TTL in a token's lookup, or 0 if it never expires. The lookup rounds the last second to 0."""
    return float(token_data.get("ttl") or (1 if token_data.get("expire_time") else 0))


def _confirm(value: Value[_Grant], request: Callable[[], Value[_Grant]]) -> Value[_Grant]:
    """Send a renewal or a lookup. If it is rejected, the token is due to be replaced."""
    try:
        return request()
    except Unauthenticated:
        return _ending(-math.inf)
    except PermissionDenied, ApprovalRequired:
        return _ending(value.expires_s)


def _ending(expires_s: float) -> Value[_Grant]:
    return Value(content=_Grant(0), due_s=-math.inf, expires_s=expires_s)

"""State that the blocking and the asyncio client share: request IDs, the token, the nodes, and each call's attempts.

This module does no I/O. It describes attempts, and `sync.py` and `aio.py` execute them.
"""

import dataclasses
import enum
import os
import secrets
import threading
from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, NamedTuple, Self

from holdfast.client.calls.call import Call
from holdfast.client.config import ClientConfig, checked_token
from holdfast.client.local_errors import LocalError
from holdfast.client.retry import REQUEST_AGE_S_MAX, Effect, RetryPolicy, RetrySession
from holdfast.client.transport.grpc_errors import (
    Failure,
    RpcFailure,
    has_selected_port,
    needs_http1,
    translate_with_route,
)
from holdfast.client.transport.proxies import find_route
from holdfast.proto.errors import LOGIN_METHOD, HoldfastError, Unauthenticated

if TYPE_CHECKING:
    from holdfast.client.renewal.methods import Auth
    from holdfast.client.renewal.token_keeper import TokenKeeper

# Hedging: a read that is slower than the 95th percentile is also sent to a second node, for at most 5 % of reads. This
# limits the cost of a paused node or a lost packet. Times are passed in, as seconds.

SHARE_MAX = 0.05
"""The maximum fraction of reads that are hedged."""

WAIT_S_MIN = 0.001
"""The minimum delay before a read is hedged, in seconds."""

_BURST_MAX = 5.0
"""The maximum number of consecutive hedged reads after a quiet period."""

_LATENCY_WINDOW = 128
_RECOMPUTE_EVERY = 32


class _Latencies:
    """The recent latencies of one method."""

    __slots__ = ("answered", "latest", "wait_s")

    def __init__(self) -> None:
        self.latest: deque[float] = deque(maxlen=_LATENCY_WINDOW)
        self.answered = 0
        self.wait_s: float | None = None


class Hedging:
    """One client's hedging budget and read latencies. Latencies are per method, because a list is slower than a get."""

    def __init__(self) -> None:
        self._times: dict[str, _Latencies] = {}
        self._allowance = 0.0

    def wait_s(self, method: str) -> float | None:
        """Return the delay after which to hedge a read, or None not to hedge it. Call this once per read."""
        self._allowance = min(_BURST_MAX, self._allowance + SHARE_MAX)
        times = self._times.get(method)
        return None if times is None or self._allowance < 1 else times.wait_s

    def begin(self) -> bool:
        """Consume one unit of the hedging budget, and return whether one was available."""
        if self._allowance < 1:
            return False
        self._allowance -= 1
        return True

    def answered(self, method: str, took_s: float) -> None:
        """Record the latency of a completed read."""
        times = self._times.get(method)
        if times is None:
            times = self._times[method] = _Latencies()
        times.latest.append(took_s)
        times.answered += 1
        if times.answered % _RECOMPUTE_EVERY == 0:
            times.wait_s = max(WAIT_S_MIN, sorted(times.latest)[int(len(times.latest) * 0.95)])


CLIENT_ID_BYTES = 16

_uniform = secrets.SystemRandom().uniform


class Transport(enum.Enum):
    """The kind of channel that an attempt uses."""

    GRPC = enum.auto()
    GRPC_WEB = enum.auto()
    PORT_PROBE = enum.auto()
    """Sends no call, but selects the port."""


class Attempt(NamedTuple):
    """One request to send to `address`, with a timeout of `timeout_s` seconds. `metadata` contains the token."""

    address: str
    timeout_s: float
    metadata: tuple[tuple[str, str], ...]

    def __repr__(self) -> str:
        return f"Attempt({self.address!r}, timeout_s={self.timeout_s})"


class RequestIds:
    """Generates request IDs from 16 random bytes per client and a counter. Thread-safe.

    A forked child generates new random bytes. Otherwise it would reuse its parent's IDs, and the cluster would skip its
    writes as duplicates.
    """

    def __init__(self, random_bytes: Callable[[int], bytes], process_id: Callable[[], int]) -> None:
        self._random_bytes = random_bytes
        self._process_id = process_id
        self._lock = threading.Lock()
        self._owner = process_id()
        self._client = random_bytes(CLIENT_ID_BYTES).hex()
        self._sequence = 0

    def next(self) -> str:
        """Return a new ID: 32 hex digits, "-", and a sequence number starting at 1."""
        with self._lock:
            if self._owner != self._process_id():
                self._owner = self._process_id()
                self._client = self._random_bytes(CLIENT_ID_BYTES).hex()
                self._sequence = 0
            self._sequence += 1
            return f"{self._client}-{self._sequence}"


_WRAPPED = ("/holdfast.v1.LogicalService/", "/holdfast.v1.KvService/")
"""The gRPC services whose calls request response wrapping if `wrap_ttl_s` is set, since their responses hold secrets.

If a node cannot wrap the response to such a call, it rejects the call instead of returning the secret unwrapped.
"""


class ClientState:
    """A client's state between calls. Thread-safe.

    uniform: returns a uniformly random number between two bounds, for backoff jitter.
    """

    def __init__(
        self,
        config: ClientConfig,
        *,
        uniform: Callable[[float, float], float] = _uniform,
        random_bytes: Callable[[int], bytes] = secrets.token_bytes,
        process_id: Callable[[], int] = os.getpid,
    ) -> None:
        self.config = config
        self._token = config.token
        self._uniform = uniform
        self._request_ids = RequestIds(random_bytes, process_id)
        self._policy = RetryPolicy(max_retries=config.max_retries, attempt_timeout_s=config.attempt_timeout_s)
        self._targets = config.targets
        self._last_good = 0
        self._lost = 0
        self._common = self._common_metadata()
        self.keeper: TokenKeeper | None = None
        """Sets `token`, if the client logs in by itself."""
        self.hedging = Hedging()
        self.http1_addresses: set[str] = set()
        """The addresses whose proxy does not pass gRPC on. Calls to them use gRPC-Web."""

    def __repr__(self) -> str:
        return f"ClientState({self.config!r})"

    @property
    def token(self) -> str:
        """The token that is sent with every call; empty for none."""
        return self._token

    @token.setter
    def token(self, token: str) -> None:
        self._token = checked_token(token) if token else ""
        self._common = self._common_metadata()

    @property
    def common_metadata(self) -> tuple[tuple[str, str], ...]:
        """The gRPC metadata that every call carries."""
        return self._common

    def _common_metadata(self) -> tuple[tuple[str, str], ...]:
        pairs = ("x-holdfast-token", self._token), ("x-holdfast-namespace", self.config.namespace)
        return tuple((name.lower(), value) for name, value in (*pairs, *self.config.headers) if value)

    def transport(self, address: str) -> Transport:
        """Return the kind of channel for the next attempt at `address`."""
        if self.config.needs_port(address):
            return Transport.PORT_PROBE
        return Transport.GRPC_WEB if address in self.http1_addresses else Transport.GRPC

    def begin(self, call: Call[Any], now: float) -> CallSession:
        """Start the session of one call at the monotonic time `now`, in seconds."""
        targets, first = self._targets, self._last_good
        addresses = targets[:1] if call.pinned else targets[first:] + targets[:first]
        retries = RetrySession(
            self._policy, addresses, call.effect, now=now, timeout_s=self.config.timeout_s, uniform=self._uniform
        )
        once = call.effect in (Effect.WRITE, Effect.GIVING, Effect.SPENDING)
        return CallSession(self, call, retries, self._request_ids.next() if once else "")

    def remember(self, address: str) -> None:
        """Record that `address` served a call, so that the next call starts there."""
        self._lost = 0
        if self._targets[self._last_good] != address:
            self._last_good = self._targets.index(address)

    def overtaken(self, address: str) -> None:
        """Record that `address` responded first to a read that was sent to two nodes.

        After two such wins in a row, the next call starts there.
        """
        self._lost += 1
        if self._lost > 1:
            self.remember(address)


class ClientBase:
    """The base class of the blocking and the asyncio client."""

    _state: ClientState

    def __init__(self, config: ClientConfig | None, auth: Auth | None, clock: Callable[[], float]) -> None:
        self._state = ClientState(ClientConfig.from_environment() if config is None else config)
        self._auth = auth
        if auth is not None:
            from holdfast.client.renewal.login import keep_logged_in

            keep_logged_in(self, self._state, auth, clock)

    def __repr__(self) -> str:
        return f"{type(self).__name__}({', '.join(self._state.config.targets)})"

    def __copy__(self) -> Self:
        """Return a client with the same settings and current token, but its own connections and token state."""
        return type(self)(dataclasses.replace(self._state.config, token=self.token), auth=self._auth)  # type: ignore[call-arg]

    def __deepcopy__(self, _known: object) -> Self:
        return self.__copy__()

    def __getstate__(self) -> object:
        raise TypeError("a client cannot be pickled, because that would expose its token: create one in each process")

    @property
    def token(self) -> str:
        """The token that is sent with every call. Without `auth`, it can be set, as to the token from `sys.init`."""
        return self._state.token

    @token.setter
    def token(self, token: str) -> None:
        if self._auth is not None:
            raise LocalError("this client logs in by itself. Use another client for another token.", field="token")
        self._state.token = token


class CallSession:
    """The attempts of one call. Get an `attempt`, then call `succeeded`, or call `failed` and wait as it says."""

    def __init__(self, state: ClientState, call: Call[Any], retries: RetrySession, request_id: str) -> None:
        self._state = state
        self._call = call
        self._retries = retries
        self._request_id = request_id
        self._address = ""
        self._transport = Transport.GRPC
        self._tried: dict[str, str] = {}  # address -> error reason
        self._metadata: tuple[tuple[str, str], ...] = ()

    def attempt(self, now: float) -> Attempt:
        """Return the next attempt. Raises the call's error if it is too late to retry."""
        try:
            slot = self._retries.slot(now)
        except HoldfastError as error:
            self._add_tried_nodes(error)
            raise
        self._address = slot.address
        self._transport = self._state.transport(slot.address)
        self._tried.setdefault(slot.address, "")
        metadata = self._metadata = self._state.common_metadata
        is_record_expired = self._call.effect is not Effect.WRITE and slot.age_ms > REQUEST_AGE_S_MAX * 1000
        if self._request_id and not is_record_expired:
            metadata += ("x-holdfast-request-id", self._request_id), ("x-holdfast-request-age-ms", str(slot.age_ms))
        if self._state.config.wrap_ttl_s and self._call.method.startswith(_WRAPPED):
            metadata += (("x-vault-wrap-ttl", str(int(self._state.config.wrap_ttl_s))),)
        if self._state.config.mfa:
            metadata += (("x-vault-mfa", self._state.config.mfa),)
        if self._call.stale:
            metadata += (("x-holdfast-consistency", "stale"),)
        return Attempt(slot.address, slot.timeout_s, metadata)

    def rejected_token(self, *outcomes: object) -> str | None:
        """Return the token of the last attempt, if the call's error or a result in its batch rejects that token."""
        if not any(isinstance(one, Unauthenticated) and LOGIN_METHOD not in one.details for one in outcomes):
            return None
        return dict(self._metadata).get("x-holdfast-token", "")

    def hedge_wait_s(self) -> float | None:
        """Return the delay after which to hedge, or None not to hedge. Call this only for the first attempt."""
        if self._call.effect is not Effect.READ or self._call.pinned:
            return None
        return self._state.hedging.wait_s(self._call.method)

    def hedge(self, attempt: Attempt) -> Attempt | None:
        """Return the same attempt addressed to another node, or None if the hedging budget is exhausted."""
        other = self._retries.another()
        if other == attempt.address or not self._state.hedging.begin():
            return None
        self._tried.setdefault(other, "")
        return attempt._replace(address=other)

    def failed(self, now: float, failure: RpcFailure) -> float:
        """Return the delay in seconds before the next attempt, or raise the call's error if there is none.

        The error's `details["asked"]` lists the nodes that were tried, in order, with each one's reason if they differ.
        """
        if self._transport is Transport.PORT_PROBE and has_selected_port(failure):
            return 0.0
        if self._transport is not Transport.GRPC_WEB and needs_http1(failure):
            self._state.http1_addresses.add(self._address)
            return 0.0  # the same attempt again, which is not a retry
        config = self._state.config
        address = config.locate(self._address)
        translated = translate_with_route(failure, address, find_route(config.url(address), config.proxy_url))
        return self.skip(now, translated)

    def skip(self, now: float, failure: Failure) -> float:
        """Like `failed`, for a failure that is already classified."""
        self._tried[self._address] = failure.error.reason
        try:
            return self._retries.failed(now, failure)
        except HoldfastError as error:
            self._add_tried_nodes(error)
            raise

    def _add_tried_nodes(self, error: HoldfastError) -> None:
        differ = len(set(self._tried.values())) > 1
        error.details["asked"] = ", ".join(
            f"{address} ({reason})" if differ and reason else address for address, reason in self._tried.items()
        )

    def succeeded(self, *, hedge: Attempt | None = None, took_s: float | None = None) -> None:
        """Record the success of the attempt or its `hedge`. `took_s` is the latency, for future hedging."""
        if hedge is not None:
            self._state.overtaken(hedge.address)
        elif not self._call.pinned:
            self._state.remember(self._address)
        if took_s is not None:
            self._state.hedging.answered(self._call.method, took_s)

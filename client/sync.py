"""The blocking client, which sends requests and waits. Its API is in `api.py`, its logic in `calls/` and `session.py`.

with Client() as client:  # settings from HOLDFAST_ADDR, HOLDFAST_TOKEN, HOLDFAST_CACERT ...
    client.kv.put("myapp/db", {"username": "admin"})
    print(client.kv.get("myapp/db").data)
"""

import os
import threading
import time
import weakref
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext
from functools import cached_property
from typing import TYPE_CHECKING, Any, Self, cast

import grpc

from holdfast.client.api import Kv, Logical
from holdfast.client.calls import auth as logins
from holdfast.client.calls.auth import Code
from holdfast.client.calls.call import Call
from holdfast.client.config import ClientConfig
from holdfast.client.held_calls import HeldCalls, run
from holdfast.client.renewal.methods import Auth
from holdfast.client.results import KvEvent, LogicalResponse
from holdfast.client.session import Attempt, CallSession, ClientBase, Transport
from holdfast.client.transport.channels import channel_arguments, credentials
from holdfast.client.transport.grpc_errors import RpcFailure
from holdfast.common.clock import elapsed_s
from holdfast.proto.errors import Unauthenticated

if TYPE_CHECKING:
    from holdfast.client.api_keys import Keys
    from holdfast.client.api_operators import Raft, Sys
    from holdfast.client.approvals import Approvals
    from holdfast.client.renewal.lease import Lease
    from holdfast.client.seal_providers import SealProviders
    from holdfast.client.sites.checker import SiteChecker
    from holdfast.client.snapshots import Snapshots
    from holdfast.client.watch import KvWatch


FORK_HANDLERS: weakref.WeakKeyDictionary[Any, Callable[[Any], None]] = weakref.WeakKeyDictionary()
"""Maps each live object to the function that resets it in a forked child. `os` cannot unregister a handler."""


def _run_fork_handlers() -> None:
    for owner, reset in list(FORK_HANDLERS.items()):
        reset(owner)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_run_fork_handlers)


class Client(ClientBase):
    """A thread-safe connection to a cluster. Close it, or use it in a `with` block.

    config: the settings; by default `ClientConfig.from_environment()`.
    auth: a login, such as `AppRole(...)`, which replaces the token of the settings. The client logs in at its first
        call, renews the token, and logs in again before the token ends or after it was revoked.
    clock: returns monotonic seconds, including time that the machine was suspended.
    sleep: waits for the given number of seconds.

    The API is grouped into `kv` (versioned secrets), `logical` (any engine by path), `sys` (sealing and health), `raft`
    (membership), `keys` (rekey, rotation, root tokens), `seal_providers` (auto-unseal) and `snapshots` (blocking client
    only).

    Raises LocalError if a setting or a configured file is invalid. Nothing is sent before the first call.
    """

    def __init__(
        self,
        config: ClientConfig | None = None,
        *,
        auth: Auth | None = None,
        clock: Callable[[], float] = elapsed_s,
        sleep: Callable[[float], None] = time.sleep,
    ) -> None:
        super().__init__(config, auth, clock)
        self._clock = clock
        self._sleep = sleep
        self._credentials = credentials(self._state.config)
        self._lock = threading.Lock()
        self._channels: dict[tuple[str, Transport], grpc.Channel] = {}
        self._methods: dict[tuple[str, Transport, str], grpc.UnaryUnaryMultiCallable[Any, Any]] = {}
        self._closed = False
        self._sites: SiteChecker | None = None
        if len(self._state.config.targets) > 1:
            from holdfast.client.sites import checker

            self._sites = checker.SiteChecker(self._state, self._run, clock)
        self.kv = Kv(self._execute, self._watch)
        self.logical = Logical(self._execute)
        self._held = HeldCalls(remembers=not self._state.config.wrap_ttl_s)
        self._inherited_channels: list[grpc.Channel] = []
        """The parent process's channels. They are never used, closed or freed, because it shares their sockets."""
        FORK_HANDLERS[self] = Client._reset_after_fork

    def _reset_after_fork(self) -> None:
        self._lock = threading.Lock()
        self._inherited_channels += self._channels.values()
        self._channels = {}
        self._methods = {}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_exception: object) -> None:
        self.close()

    # These groups are imported lazily, because few programs use them.

    @cached_property
    def approvals(self) -> Approvals:
        """Requests that wait for approval."""
        from holdfast.client.approvals import Approvals

        return Approvals(self._execute, self._sleep)

    @cached_property
    def sys(self) -> Sys:
        """Initialization, sealing and health."""
        from holdfast.client.api_operators import Sys

        return Sys(self._execute)

    @cached_property
    def raft(self) -> Raft:
        """Cluster membership and autopilot."""
        from holdfast.client.api_operators import Raft

        return Raft(self._execute)

    @cached_property
    def keys(self) -> Keys:
        """Rekey, key rotation and root token generation."""
        from holdfast.client.api_keys import Keys

        return Keys(self._execute)

    @cached_property
    def seal_providers(self) -> SealProviders:
        """Auto-unseal providers."""
        from holdfast.client.seal_providers import SealProviders

        return SealProviders(self._execute)

    @cached_property
    def snapshots(self) -> Snapshots:
        """Snapshot save and restore."""
        from holdfast.client.snapshots import Snapshots

        return Snapshots(
            self._execute, self._state, self._channel, clock=self._clock, sleep=self._sleep, intercept=self._transfer
        )

    def login_userpass(
        self, username: str, password: str, *, mount: str = "userpass", code: Code = ""
    ) -> LogicalResponse:
        """Log in with a username and a password, and use the resulting token for later calls.

        mount: the mount path of the auth method.
        code: if MFA is required, the passcode, or a callback that takes the MFA method's name and returns it.

        Raises Unauthenticated for wrong credentials, and PermissionDenied if the user is locked out.

            client.login_userpass("alice", password)
        """
        return self._logged_in(logins.userpass(username, password, mount), code)

    def login_approle(
        self, role_id: str, secret_id: str = "", *, mount: str = "approle", code: Code = ""
    ) -> LogicalResponse:
        """Log in with a role ID and, if the role requires one, a secret ID. Later calls use the resulting token.

        Raises Unauthenticated if the credentials are wrong, have expired, or are not allowed from this address.

            client.login_approle(role_id, secret_id)
        """
        return self._logged_in(logins.approle(role_id, secret_id, mount), code)

    def login_jwt(self, jwt: str, role: str = "", *, mount: str = "jwt", code: Code = "") -> LogicalResponse:
        """Log in with a JWT, such as one from a CI system or Kubernetes. Later calls use the resulting token.

        An empty `role` selects the auth method's default role. Raises Unauthenticated if the JWT does not match the
        role, has expired, or has an untrusted signature.

            client.login_jwt(Path("/var/run/secrets/tokens/holdfast").read_text(), "web")
        """
        return self._logged_in(logins.jwt(jwt.strip(), role, mount), code)

    def _logged_in(self, call: Call[LogicalResponse], code: Code) -> LogicalResponse:
        return self.logged_in(self._execute(call), code)

    def logged_in(self, answer: LogicalResponse, code: Code = "") -> LogicalResponse:
        """Complete a login made through `logical`: validate MFA if required, and use the token for later calls.

        `code` is as in `login_userpass`. Raises PermissionDenied if the passcode is missing or wrong.

            client.logged_in(client.logical.write("auth/kerberos/login", data))
        """
        enrolled = {method: self._execute(call) for method, call in logins.enrolments(answer, code).items()}
        keys = {method: str((given.data or {}).get("url")) for method, given in enrolled.items()}
        if (more := logins.mfa_validation_call(answer, code, keys)) is not None:
            answer = self._execute(more)
        self.token = logins.token_of(answer)
        return answer

    def lease(
        self,
        path: str,
        data: Mapping[str, Any] | None = None,
        *,
        on_change: Callable[[dict[str, Any]], object] | None = None,
    ) -> "Lease":  # noqa: UP037 - so that inspect.signature works before the import
        """Keep a dynamic secret valid during a `with` block, at whose end its lease is revoked.

        The lease is renewed, and gets a successor before it or its token ends. The result's `data` is the newest one's.

        data: the parameters of a path that must be written; by default, the path is read.
        on_change: called with the data of each successor, and again if it raises. The previous lease is revoked after
            it has returned. Without it, the previous lease is left to expire.

        Entering the block raises the error of the first read, or LocalError if the path returns no lease.

            with client.lease("database/creds/shop", on_change=reconnect) as database:
                reconnect(database.data)
        """
        from holdfast.client.renewal.lease import Lease

        return Lease(self.logical, self._state, self._clock, path, data, on_change)

    def close(self) -> None:
        """Close all connections. Calls in flight fail with Unavailable, and the client cannot be used afterwards."""
        if self._state.keeper is not None:
            self._state.keeper.close()
        with self._lock:
            self._closed = True
            channels = list(self._channels.values())
            self._channels.clear()
            self._methods.clear()
        for channel in channels:
            channel.close()

    def _intercept(self, call: Call[Any]) -> AbstractContextManager[object]:
        """Return the context in which a call starts, whether it is unary, a transfer or a watch. For the CLI."""
        return nullcontext(call)

    @contextmanager
    def _transfer(self, call: Call[Any]) -> Iterator[None]:
        with self._intercept(call):
            if self._state.keeper is not None:
                self._state.keeper.wait(self._state.config.timeout_s)
            yield

    def _execute[T](self, call: Call[T]) -> T:
        return run(self._held.send(call, self.token), self._execute_with_token, self._sleep)

    def _execute_with_token[T](self, call: Call[T]) -> T:
        with self._intercept(call):
            state, began_s = self._state, self._clock()
            keeper = state.keeper
            # Most calls about one node need no token, and must work while it is sealed.
            if keeper is not None and began_s >= keeper.usable_until_s and not call.pinned:
                keeper.wait(state.config.timeout_s)
            session = state.begin(call, began_s)
            try:
                result = self._run(call, session)
            except Unauthenticated as error:
                if not self._replaces_token(session.rejected_token(error), began_s):
                    raise
            else:  # a batch has an error for each item
                items: Any = result
                if type(items) is not list or not self._replaces_token(session.rejected_token(*items), began_s):
                    return result
            return self._run(call, state.begin(call, began_s))  # the rejection proves that nothing was applied

    def _replaces_token(self, rejected: str | None, began_s: float) -> bool:
        """Return whether a rejected token now has a successor. Raises the login's error."""
        if (keeper := self._state.keeper) is None or rejected is None:
            return False
        return keeper.wait(began_s + self._state.config.timeout_s - self._clock(), rejected) != rejected

    def _run[T](self, call: Call[T], session: CallSession) -> T:
        while True:
            attempt = session.attempt(self._clock())
            if self._sites is not None and self._sites.needs_check(call, attempt.address):
                if (obstacle := self._sites.check(attempt)) is not None:
                    self._sleep(session.skip(self._clock(), obstacle))
                    continue
                attempt = session.attempt(self._clock())  # the check took time
            send = self._method(attempt.address, call)
            try:
                response = send(
                    call.request, timeout=attempt.timeout_s, metadata=attempt.metadata, wait_for_ready=False
                )
            except grpc.RpcError as problem:
                failure = cast("RpcFailure", problem)
            else:
                session.succeeded()
                return call.convert(response)
            self._sleep(session.failed(self._clock(), failure))

    def _watch(self, call: Call[KvEvent]) -> KvWatch:
        from holdfast.client.watch import KvWatch

        with self._intercept(call):
            return KvWatch(self._state, call, self._stream, clock=self._clock, sleep=self._sleep, sites=self._sites)

    def _stream(self, call: Call[Any], attempt: Attempt) -> Any:
        """Start a server-streaming call."""
        return self._channel(attempt.address).unary_stream(
            call.method,
            request_serializer=type(call.request).SerializeToString,
            response_deserializer=call.response.FromString,
        )(call.request, metadata=attempt.metadata, wait_for_ready=False)

    def _method(self, address: str, call: Call[Any]) -> grpc.UnaryUnaryMultiCallable[Any, Any]:
        key = (address, self._state.transport(address), call.method)
        with self._lock:
            channel = self._connect(address)
            if key not in self._methods:
                self._methods[key] = channel.unary_unary(
                    call.method,
                    request_serializer=type(call.request).SerializeToString,
                    response_deserializer=call.response.FromString,
                )
            return self._methods[key]

    def _channel(self, address: str) -> grpc.Channel:
        with self._lock:
            return self._connect(address)

    def _connect(self, address: str) -> grpc.Channel:
        """Return the channel to an address. The caller must hold the lock."""
        if self._closed:
            raise RuntimeError("this client is closed; create a new one")
        config = self._state.config
        transport = self._state.transport(address)
        key = address, transport
        if key not in self._channels:
            next_hop, options = channel_arguments(config, address)
            if transport is not Transport.GRPC:
                from holdfast.client.transport.web_channel import CHANNELS

                self._channels[key] = cast("grpc.Channel", CHANNELS[transport](config, address))
            elif config.uses_tls(address):
                self._channels[key] = grpc.secure_channel(next_hop, self._credentials, options)
            else:
                self._channels[key] = grpc.insecure_channel(next_hop, options)
        return self._channels[key]

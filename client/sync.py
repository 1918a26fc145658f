"""The blocking client, which sends requests and waits. Its API is in `api.py`, its logic in `calls/` and `session.py`.

with Client() as client:  # settings from HOLDFAST_ADDR, HOLDFAST_TOKEN, HOLDFAST_CACERT ...
    client.kv.put("myapp/db", {"username": "admin"})
    print(client.kv.get("myapp/db").data)
"""

import os
import threading
import time
import weakref
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from functools import cached_property
from typing import TYPE_CHECKING, Any, Self, cast

import grpc

from holdfast.client.api import Kv, Logical
from holdfast.client.calls import auth
from holdfast.client.calls.auth import Code
from holdfast.client.calls.call import Call
from holdfast.client.config import ClientConfig
from holdfast.client.results import KvEvent, LogicalResponse
from holdfast.client.session import Attempt, CallSession, ClientBase, Transport
from holdfast.client.transport.channels import channel_arguments, credentials
from holdfast.client.transport.grpc_errors import RpcFailure
from holdfast.common.clock import elapsed_s

if TYPE_CHECKING:
    from holdfast.client.api_keys import Keys
    from holdfast.client.api_operators import Raft, Sys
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
        clock: Callable[[], float] = elapsed_s,
        sleep: Callable[[float], None] = time.sleep,
    ) -> None:
        super().__init__(config)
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
            self._execute, self._state, self._channel, clock=self._clock, sleep=self._sleep, intercept=self._intercept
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
        return self._logged_in(auth.userpass(username, password, mount), code)

    def login_approle(
        self, role_id: str, secret_id: str = "", *, mount: str = "approle", code: Code = ""
    ) -> LogicalResponse:
        """Log in with a role ID and, if the role requires one, a secret ID. Later calls use the resulting token.

        Raises Unauthenticated if the credentials are wrong, have expired, or are not allowed from this address.

            client.login_approle(role_id, secret_id)
        """
        return self._logged_in(auth.approle(role_id, secret_id, mount), code)

    def login_jwt(self, jwt: str, role: str = "", *, mount: str = "jwt", code: Code = "") -> LogicalResponse:
        """Log in with a JWT, such as one from a CI system or Kubernetes. Later calls use the resulting token.

        An empty `role` selects the auth method's default role. Raises Unauthenticated if the JWT does not match the
        role, has expired, or has an untrusted signature.

            client.login_jwt(Path("/var/run/secrets/tokens/holdfast").read_text(), "web")
        """
        return self._logged_in(auth.jwt(jwt.strip(), role, mount), code)

    def _logged_in(self, call: Call[LogicalResponse], code: Code) -> LogicalResponse:
        return self.logged_in(self._execute(call), code)

    def logged_in(self, answer: LogicalResponse, code: Code = "") -> LogicalResponse:
        """Complete a login made through `logical`: validate MFA if required, and use the token for later calls.

        `code` is as in `login_userpass`. Raises PermissionDenied if the passcode is missing or wrong.

            client.logged_in(client.logical.write("auth/kerberos/login", data))
        """
        enrolled = {method: self._execute(call) for method, call in auth.enrolments(answer, code).items()}
        keys = {method: str((given.data or {}).get("url")) for method, given in enrolled.items()}
        if (more := auth.mfa_validation_call(answer, code, keys)) is not None:
            answer = self._execute(more)
        self.token = auth.token_of(answer)
        return answer

    def close(self) -> None:
        """Close all connections. Calls in flight fail with Unavailable, and the client cannot be used afterwards."""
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

    def _execute[T](self, call: Call[T]) -> T:
        with self._intercept(call):
            return self._run(call, self._state.begin(call, self._clock()))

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

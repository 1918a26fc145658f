"""The asyncio client. It mirrors `sync.py`.

async with AsyncClient() as client:
    await client.kv.put("myapp/db", {"username": "admin"})
    names = [name async for name in client.kv.list("myapp")]
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from typing import TYPE_CHECKING, Any, Self, cast

from grpc import StatusCode, aio

from holdfast.client.api_aio import AsyncKv, AsyncLogical, AsyncRaft, AsyncSys, documented_as
from holdfast.client.api_keys import AsyncKeys
from holdfast.client.approvals import AsyncApprovals
from holdfast.client.calls import auth as logins
from holdfast.client.calls.auth import Code
from holdfast.client.calls.call import Call
from holdfast.client.config import ClientConfig
from holdfast.client.held_calls import HeldCalls, run_async
from holdfast.client.renewal.methods import Auth
from holdfast.client.results import KvEvent, LogicalResponse
from holdfast.client.retry import Effect
from holdfast.client.seal_providers import AsyncSealProviders
from holdfast.client.session import Attempt, CallSession, ClientBase, Transport
from holdfast.client.sites.checker_aio import AsyncSiteChecker
from holdfast.client.sync import Client
from holdfast.client.transport.channels import channel_arguments, credentials
from holdfast.client.watch_aio import AsyncKvWatch, is_cancelling, wait_for_token
from holdfast.common.clock import elapsed_s
from holdfast.proto.errors import Unauthenticated

if TYPE_CHECKING:
    from holdfast.client.renewal.lease_aio import AsyncLease


class AsyncClient(ClientBase):
    """A connection to a cluster, bound to one event loop. Close it, or use it in an `async with` block.

    config: the settings; by default `ClientConfig.from_environment()`.
    auth: a login, such as `AppRole(...)`, which replaces the token of the settings. The client logs in at its first
        call, renews the token, and logs in again before the token ends or after it was revoked.
    clock: returns monotonic seconds, including time that the machine was suspended.
    sleep: waits for the given number of seconds.

    `kv`, `sys`, `raft`, `keys`, `seal_providers` and `logical` are awaitable versions of those of `Client`, and
    `kv.list` is an asynchronous iterator. Cancellation takes effect immediately; a cancelled write may still have been
    applied.
    """

    def __init__(
        self,
        config: ClientConfig | None = None,
        *,
        auth: Auth | None = None,
        clock: Callable[[], float] = elapsed_s,
        sleep: Callable[[float], Awaitable[None]] = asyncio.sleep,
    ) -> None:
        super().__init__(config, auth, clock)
        self._clock = clock
        self._sleep = sleep
        self._credentials = credentials(self._state.config)
        self._channels: dict[tuple[str, Transport], aio.Channel] = {}
        self._methods: dict[tuple[str, Transport, str], aio.UnaryUnaryMultiCallable[Any, Any]] = {}
        self._closed = False
        self._loop: asyncio.AbstractEventLoop | None = None
        settings = self._state.config
        self._hedges = (
            settings.hedged_reads and len(settings.targets) > 1 and not settings.mfa
        )  # passcodes are single-use
        self._sites = AsyncSiteChecker(self._state, self._run, clock) if len(settings.targets) > 1 else None
        self.kv = AsyncKv(self._execute, self._watch)
        self.sys = AsyncSys(self._execute)
        self.raft = AsyncRaft(self._execute)
        self.keys = AsyncKeys(self._execute)
        self.logical = AsyncLogical(self._execute)
        self.approvals = AsyncApprovals(self._execute, sleep)
        self._held = HeldCalls(remembers=not self._state.config.wrap_ttl_s)
        self.seal_providers = AsyncSealProviders(self._execute)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_exception: object) -> None:
        await self.close()

    @documented_as(Client.login_userpass)
    async def login_userpass(
        self, username: str, password: str, *, mount: str = "userpass", code: Code = ""
    ) -> LogicalResponse:
        return await self._logged_in(logins.userpass(username, password, mount), code)

    @documented_as(Client.login_approle)
    async def login_approle(
        self, role_id: str, secret_id: str = "", *, mount: str = "approle", code: Code = ""
    ) -> LogicalResponse:
        return await self._logged_in(logins.approle(role_id, secret_id, mount), code)

    @documented_as(Client.login_jwt)
    async def login_jwt(self, jwt: str, role: str = "", *, mount: str = "jwt", code: Code = "") -> LogicalResponse:
        return await self._logged_in(logins.jwt(jwt.strip(), role, mount), code)

    async def _logged_in(self, call: Call[LogicalResponse], code: Code) -> LogicalResponse:
        return await self.logged_in(await self._execute(call), code)

    @documented_as(Client.logged_in)
    async def logged_in(self, answer: LogicalResponse, code: Code = "") -> LogicalResponse:
        enrolled = {method: await self._execute(call) for method, call in logins.enrolments(answer, code).items()}
        keys = {method: str((given.data or {}).get("url")) for method, given in enrolled.items()}
        if (more := logins.mfa_validation_call(answer, code, keys)) is not None:
            answer = await self._execute(more)
        self.token = logins.token_of(answer)
        return answer

    @documented_as(Client.lease)
    def lease(
        self,
        path: str,
        data: Mapping[str, Any] | None = None,
        *,
        on_change: Callable[[dict[str, Any]], object] | None = None,
    ) -> "AsyncLease":  # noqa: UP037 - so that inspect.signature works before the import
        from holdfast.client.renewal.lease_aio import AsyncLease

        return AsyncLease(self._execute, self._state, self._clock, path, data, on_change)

    async def close(self) -> None:
        """Close all connections. The client cannot be used afterwards."""
        self._closed = True
        if self._state.keeper is not None:
            self._state.keeper.close()
        channels = list(self._channels.values())
        self._channels.clear()
        self._methods.clear()
        for channel in channels:
            await channel.close()

    async def _execute[T](self, call: Call[T]) -> T:
        return await run_async(self._held.send(call, self.token), self._execute_with_token, self._sleep)

    async def _execute_with_token[T](self, call: Call[T]) -> T:
        state, began_s = self._state, self._clock()
        keeper = state.keeper
        if keeper is not None and began_s >= keeper.usable_until_s and not call.pinned:
            await wait_for_token(keeper, state.config.timeout_s)
        session = state.begin(call, began_s)
        try:
            result = await self._run(call, session)
        except Unauthenticated as error:
            if not await self._replaces_token(session.rejected_token(error), began_s):
                raise
        else:  # a batch has an error for each item
            items: Any = result
            if type(items) is not list or not await self._replaces_token(session.rejected_token(*items), began_s):
                return result
        return await self._run(call, state.begin(call, began_s))  # the rejection proves that nothing was applied

    async def _replaces_token(self, rejected: str | None, began_s: float) -> bool:
        """Return whether a rejected token now has a successor. Raises the login's error."""
        if (keeper := self._state.keeper) is None or rejected is None:
            return False
        return (
            await wait_for_token(keeper, began_s + self._state.config.timeout_s - self._clock(), rejected) != rejected
        )

    async def _run[T](self, call: Call[T], session: CallSession) -> T:
        while True:
            attempt = session.attempt(self._clock())
            if self._sites is not None and self._sites.needs_check(call, attempt.address):
                if (obstacle := await self._sites.check(attempt)) is not None:
                    await self._sleep(session.skip(self._clock(), obstacle))
                    continue
                attempt = session.attempt(self._clock())  # the check took time
            try:
                if self._hedges and call.effect is Effect.READ:
                    response = await self._hedged(call, session, attempt)
                else:
                    response = await self._send(call, attempt)
                    session.succeeded()
            except aio.AioRpcError as problem:
                failure = problem
            else:
                return call.convert(response)
            await self._sleep(session.failed(self._clock(), failure))

    def _send(self, call: Call[Any], attempt: Attempt) -> aio.UnaryUnaryCall[Any, Any]:
        send = self._method(attempt.address, call)
        return send(call.request, timeout=attempt.timeout_s, metadata=attempt.metadata, wait_for_ready=False)

    async def _send_hedge(self, call: Call[Any], hedge: Attempt) -> Any:
        if self._sites is not None and self._sites.needs_check(call, hedge.address) and await self._sites.check(hedge):
            raise aio.AioRpcError(StatusCode.UNAVAILABLE, aio.Metadata(), aio.Metadata())
        return await self._send(call, hedge)

    async def _hedged(self, call: Call[Any], session: CallSession, attempt: Attempt) -> Any:
        """Send a read, hedged to a second node if the first is slow (see `Hedging`). Return the first response."""
        began, wait_s = self._clock(), session.hedge_wait_s()
        first = self._send(call, attempt)
        if wait_s is None:
            response = await first
            session.succeeded(took_s=self._clock() - began)
            return response
        race = _HedgedRead(self._send_hedge, call, session, attempt, first)
        timer = asyncio.get_running_loop().call_later(wait_s, race.start_hedge)
        try:
            response = await first
        except (aio.AioRpcError, asyncio.CancelledError) as problem:
            response = await race.await_hedge(problem)
        finally:
            timer.cancel()
            race.end()
        session.succeeded(hedge=race.overtaken_by, took_s=self._clock() - began)
        return response

    def _watch(self, call: Call[KvEvent]) -> AsyncKvWatch:
        return AsyncKvWatch(self._state, call, self._stream, clock=self._clock, sleep=self._sleep, sites=self._sites)

    def _stream(self, call: Call[Any], attempt: Attempt) -> Any:
        """Start a server-streaming call."""
        self._check_loop()
        return self._connect(attempt.address).unary_stream(
            call.method,
            request_serializer=type(call.request).SerializeToString,
            response_deserializer=call.response.FromString,
        )(call.request, metadata=attempt.metadata, wait_for_ready=False)

    def _method(self, address: str, call: Call[Any]) -> aio.UnaryUnaryMultiCallable[Any, Any]:
        self._check_loop()
        key = (address, self._state.transport(address), call.method)
        if key not in self._methods:
            self._methods[key] = self._connect(address).unary_unary(
                call.method,
                request_serializer=type(call.request).SerializeToString,
                response_deserializer=call.response.FromString,
            )
        return self._methods[key]

    def _check_loop(self) -> None:
        loop = asyncio.get_running_loop()
        if self._loop is None:
            self._loop = loop
        if self._loop is not loop and not self._closed:
            raise RuntimeError("this client belongs to another event loop; create one client per loop or asyncio.run")

    def _connect(self, address: str) -> aio.Channel:
        if self._closed:
            raise RuntimeError("this client is closed; create a new one")
        config = self._state.config
        transport = self._state.transport(address)
        key = address, transport
        if key not in self._channels:
            next_hop, options = channel_arguments(config, address)
            if transport is not Transport.GRPC:
                from holdfast.client.transport.web_channel import CHANNELS
                from holdfast.client.transport.web_channel_aio import AsyncWebChannel

                self._channels[key] = cast("aio.Channel", AsyncWebChannel(CHANNELS[transport](config, address)))
            elif config.uses_tls(address):
                self._channels[key] = aio.secure_channel(next_hop, self._credentials, options)
            else:
                self._channels[key] = aio.insecure_channel(next_hop, options)
        return self._channels[key]


class _HedgedRead:
    """The state of one hedged read."""

    __slots__ = ("_attempt", "_call", "_first", "_second", "_send", "_session", "overtaken_by")

    def __init__(
        self,
        send: Callable[[Call[Any], Attempt], Awaitable[Any]],
        call: Call[Any],
        session: CallSession,
        attempt: Attempt,
        first: aio.UnaryUnaryCall[Any, Any],
    ) -> None:
        self._send = send
        self._call = call
        self._session = session
        self._attempt = attempt
        self._first = first
        self._second: asyncio.Task[Any] | None = None
        self.overtaken_by: Attempt | None = None

    def start_hedge(self) -> None:
        """Send the hedge request, because the first node is slow."""
        if (hedge := self._session.hedge(self._attempt)) is not None:
            self._second = asyncio.get_running_loop().create_task(self._ask(hedge))

    async def _ask(self, hedge: Attempt) -> Any:
        response = await self._send(self._call, hedge)
        self.overtaken_by = hedge
        self._first.cancel()
        return response

    async def await_hedge(self, problem: BaseException) -> Any:
        """Return the hedge's response after the first call failed or was cancelled in its favour.

        Raises `problem` if there is no hedge, or if the hedge fails too.
        """
        if self._second is None or is_cancelling():
            raise problem
        try:
            return await self._second
        except aio.AioRpcError:
            raise problem from None

    def end(self) -> None:
        """Cancel the hedge request."""
        if self._second is not None:
            self._second.cancel()

"""The asyncio client's API: awaitable versions of the blocking methods, with the same signatures and docstrings."""

from __future__ import annotations  # some cannot be evaluated, which would fail a caller's inspect.signature

import functools
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, Concatenate, Protocol, cast

from holdfast.client import api, api_operators
from holdfast.client.api import Results
from holdfast.client.calls import kv
from holdfast.client.calls.call import Call
from holdfast.client.read_batches import Batcher
from holdfast.client.results import KvEvent, KvSecret

if TYPE_CHECKING:
    from holdfast.client.watch_aio import AsyncKvWatch


class RunAsync(Protocol):
    """Executes a call and awaits its result."""

    async def __call__[T](self, call: Call[T], /) -> T: ...


def documented_as[F: Callable[..., Any]](blocking: Callable[..., Any]) -> Callable[[F], F]:
    """Return a decorator that copies the docstring of the blocking method."""

    def decorate(method: F) -> F:
        method.__doc__ = blocking.__doc__
        return method

    return decorate


def awaited[**P, T](
    blocking: Callable[Concatenate[Any, P], T],
) -> Callable[Concatenate[Any, P], Coroutine[Any, Any, T]]:
    """Return an async version of a blocking API method that makes exactly one call."""

    @functools.wraps(blocking)
    async def method(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> T:
        recorded: list[Call[T]] = []
        blocking(SimpleNamespace(_run=recorded.append), *args, **kwargs)
        return cast("T", await self._run(recorded[0]))

    return method


class AsyncKv:
    """The asyncio version of `Kv`. Concurrent `get` calls are batched into one request."""

    def __init__(self, run: RunAsync, watch: Callable[[Call[KvEvent]], AsyncKvWatch] | None = None) -> None:
        self._run = run
        self._watch = watch
        self._batcher = Batcher(run)

    put = awaited(api.Kv.put)
    patch = awaited(api.Kv.patch)

    @documented_as(api.Kv.get)
    async def get(self, path: str, *, version: int = 0, stale: bool = False, mount: str = "secret") -> KvSecret:
        return await self._batcher.get(kv.get(mount, path, version, stale=stale))

    @documented_as(api.Kv.get_many)
    async def get_many(
        self, paths: Iterable[str | tuple[str, int]], *, stale: bool = False, mount: str = "secret"
    ) -> Results:
        return [result for call in kv.get_many(mount, paths, stale=stale) for result in await self._run(call)]

    @documented_as(api.Kv.list)
    async def list(
        self,
        path: str = "",
        *,
        page_size: int = 0,
        stale: bool = False,
        recursive: bool = False,
        filtered: bool = False,
        mount: str = "secret",
    ) -> AsyncIterator[str]:
        token = ""
        while True:
            page = await self._run(
                kv.list_page(mount, path, page_size, token, stale=stale, recursive=recursive, filtered=filtered)
            )
            for key in page.keys:
                yield key
            if not (token := page.next_page_token):
                return

    delete = awaited(api.Kv.delete)
    undelete = awaited(api.Kv.undelete)
    destroy = awaited(api.Kv.destroy)
    get_metadata = awaited(api.Kv.get_metadata)
    put_metadata = awaited(api.Kv.put_metadata)
    delete_metadata = awaited(api.Kv.delete_metadata)

    @documented_as(api.Kv.watch)
    def watch(
        self,
        paths: Iterable[str] = (),
        *,
        folders: Iterable[str] = (),
        since: int = 0,
        heartbeat_s: float = 10.0,
        mount: str = "secret",
    ) -> AsyncKvWatch:
        assert self._watch is not None
        return self._watch(kv.watch(mount, paths, folders, since, heartbeat_s))


class AsyncSys:
    """The asyncio version of `Sys`."""

    def __init__(self, run: RunAsync) -> None:
        self._run = run

    init = awaited(api_operators.Sys.init)
    seal_status = awaited(api_operators.Sys.seal_status)
    unseal = awaited(api_operators.Sys.unseal)
    unseal_cluster = awaited(api_operators.Sys.unseal_cluster)
    seal = awaited(api_operators.Sys.seal)
    health = awaited(api_operators.Sys.health)
    service_status = awaited(api_operators.Sys.service_status)
    leader = awaited(api_operators.Sys.leader)
    step_down = awaited(api_operators.Sys.step_down)


class AsyncRaft:
    """The asyncio version of `Raft`."""

    def __init__(self, run: RunAsync) -> None:
        self._run = run

    join = awaited(api_operators.Raft.join)
    list_peers = awaited(api_operators.Raft.list_peers)
    remove_peer = awaited(api_operators.Raft.remove_peer)
    replica_state = awaited(api_operators.Raft.replica_state)
    autopilot_state = awaited(api_operators.Raft.autopilot_state)
    autopilot_config = awaited(api_operators.Raft.autopilot_config)
    set_autopilot_config = awaited(api_operators.Raft.set_autopilot_config)


class AsyncLogical:
    """The asyncio version of `Logical`."""

    def __init__(self, run: RunAsync) -> None:
        self._run = run

    read = awaited(api.Logical.read)
    list = awaited(api.Logical.list)
    write = awaited(api.Logical.write)
    patch = awaited(api.Logical.patch)
    delete = awaited(api.Logical.delete)

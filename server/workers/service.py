"""The main process's side of the link: what one worker may ask for, and what it is told."""

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any

import msgspec

from holdfast.cluster.raft.consensus import Consensus
from holdfast.common import json_worker
from holdfast.common.clock import elapsed_s
from holdfast.core import response_codec
from holdfast.core.audit.devices import AuditDevices
from holdfast.core.core import Core
from holdfast.core.deadline import EXPIRED
from holdfast.core.pipeline import idempotency
from holdfast.core.pipeline.role import ClusterRole
from holdfast.core.quotas.limiter import RateLimiter
from holdfast.core.quotas.token_buckets import Exhausted, Limit
from holdfast.core.request import Request, Response
from holdfast.gateways.asgi import App
from holdfast.gateways.common.shedding import RETRY_AFTER_MS, WAITING_MAX, Lane
from holdfast.proto.errors import NoLeader, Overloaded, Unavailable
from holdfast.server.members.forwarding import decode_request, pack_outcome
from holdfast.server.workers.link import Link
from holdfast.server.workers.messages import NodeHints
from holdfast.storage.barrier import Barrier
from holdfast.storage.batch import Record
from holdfast.storage.bulk_view import RECORD_BYTES_MAX
from holdfast.storage.keyring import Keyring
from holdfast.storage.transaction import Transaction

_NOTICEABLE_WAIT_S = 1.0
"""A request that waited longer than this for the main process has the wait added to the age of its request id."""

Handle = Callable[[Request], Awaitable[Response | None]]


def _unauthenticated_lane() -> Lane:
    return Lane(
        "handover", waiting_max=WAITING_MAX, has_capacity=lambda: True, clock=time.monotonic, cpu_clock=time.thread_time
    )


@dataclass(frozen=True, kw_only=True)
class NodeParts:
    """The components of the main process that all workers use.

    handle, hand_over: serve a request like `Core.handle` and `Core.handle_for_worker`.
    read: returns a record like `Consensus.get`, without yielding to the event loop.
    barrier: returns the open barrier after checking quorum contact; raises Sealed.
    check_awake: as in `Guards`.
    send_clients: has the leader store a worker's new clients.
    clock_offset_s: returns `ClusterClock.offset_s`.
    explain_purge_hold: as in `Runtime`.
    unauthenticated: paces the requests without a valid token that the workers hand over.
    """

    core: Core
    app: App
    leader_address: Callable[[], str]
    handle: Handle
    hand_over: Handle
    consensus: Consensus
    read: Callable[[bytes], Record | None]
    barrier: Callable[[], Barrier]
    check_awake: Callable[[], None]
    rate_limiter: RateLimiter
    audit: AuditDevices
    send_clients: Callable[[bytes], Awaitable[None]]
    role: Callable[[], ClusterRole]
    clock_offset_s: Callable[[], float | None] = lambda: None
    unauthenticated: Lane = field(default_factory=_unauthenticated_lane)
    explain_purge_hold: Callable[[], str] = str

    def hints(self, *, is_monitored: bool) -> NodeHints:
        """Return what the workers should know about the node now."""
        loggers = logging.root.manager.loggerDict.items()
        role = self.role()
        is_dr_secondary = role.is_secondary and role.primary is None
        return NodeHints(
            accepts_batches=bool(self.consensus.leader_id()) and not is_dr_secondary,
            is_secondary=role.is_secondary,
            leader_address=self.leader_address(),
            log_levels={name: each.level for name, each in loggers if isinstance(each, logging.Logger) and each.level},
            is_monitored=is_monitored,
        )


class WorkerService:
    """Serves one worker. Create it while the node is unsealed, and `close` it when the worker has gone."""

    def __init__(self, link: Link, parts: NodeParts, on_hand_over: Callable[[], None] = lambda: None) -> None:
        self._link, self._parts, self._on_hand_over = link, parts, on_hand_over
        self._barrier = parts.barrier()
        self._sent_keyring: Keyring | None = None
        self._sent: dict[str, object] = {}
        self._chains: dict[str, asyncio.Future[int | None]] = {}
        link.handlers |= {
            "get": parts.read,
            "values": self._values,
            "children": parts.consensus.children,
            "duplicate_of": parts.consensus.duplicate_of,
            "synchronize": self._synchronize,
            "read_barrier": self._read_barrier,
            "refresh_keys": self._refresh_keys,
            "submit": self._submit,
            "handle": partial(self._handle, parts.handle),
            "hand_over": partial(self._handle, parts.hand_over),
            "clients": parts.send_clients,
            "authenticate": partial(self._handle, parts.core.authenticate),
            "take_tokens": self._take_tokens,
            "start_chain": self._start_chain,
            "end_chain": self._end_chain,
            "record": self._record,
        }
        self._unsubscribe = parts.consensus.subscribe(self._applied)
        self._send_keys()
        self._send_time()
        self._send_if_changed("ttls", self._parts.core.ttls_s)

    def clear_caches(self) -> None:
        """Clear the worker's caches."""
        self._link.notify("clear_caches")

    def send_hints(self, *, is_monitored: bool) -> None:
        """Update the worker's `NodeHints`, and what it knows about the delay of read barriers."""
        self._send_if_changed("hints", self._parts.hints(is_monitored=is_monitored))
        consensus = self._parts.consensus
        self._send_if_changed("delays", (consensus.is_far(), consensus.has_slower_disk()))

    def close(self) -> None:
        """Stop sending changes, and record the audit chains that the worker did not end."""
        self._unsubscribe()
        for chain in list(self._chains):
            self._end_chain(chain, None)

    def _applied(self, revision: int, changed: Sequence[bytes]) -> None:
        if changed:
            self._link.notify("applied", revision, changed)

    def _values(self, keys: Sequence[bytes]) -> list[bytes | None]:
        end = RECORD_BYTES_MAX + 1  # enough for the batch to skip the record
        return [None if record is None else record.value[:end] for record in map(self._parts.read, keys)]

    def _send_keys(self) -> None:
        """Send the data keys if they have changed. Raises Sealed, also if the node was unsealed again meanwhile."""
        self._parts.barrier()
        keyring = self._barrier.keyring
        keyring.name_cipher()  # raises Sealed if this barrier is closed
        if keyring is not self._sent_keyring:
            self._link.notify("keys", keyring.export_data_keys(), self._barrier.fence)
            self._sent_keyring = keyring

    def _send_time(self) -> None:
        # The hold comes first, so that the worker never has a doubtful time without it.
        self._send_if_changed("purge_hold", self._parts.explain_purge_hold() or None)
        self._send_if_changed("clock", self._parts.clock_offset_s())

    def _send_if_changed(self, name: str, value: object) -> None:
        if value != self._sent.get(name):
            self._link.notify(name, value)
            self._sent[name] = value

    async def _refresh_keys(self) -> None:
        await self._barrier.refresh()
        self._send_keys()

    def _synchronize(self) -> None:
        """Raise unless this node may serve. The worker receives the result after all changes applied so far."""
        self._send_keys()
        self._send_time()
        self._send_if_changed("ttls", self._parts.core.ttls_s)
        self._parts.core.check_serving()

    def _read_barrier(self, timeout_s: float) -> Coroutine[Any, Any, None] | None:
        try:
            self._synchronize()
        except NoLeader:  # the worker takes this error for a timeout, and would ask again immediately
            return self._wait_until_current(timeout_s)
        return None if self._parts.consensus.current() else self._wait_until_current(timeout_s)

    async def _wait_until_current(self, timeout_s: float) -> None:
        await self._parts.consensus.read_barrier(timeout_s=timeout_s)
        self._synchronize()

    async def _submit(self, submission: bytes, deadline_s: float, is_retried: bool) -> int | bytes | None:  # noqa: FBT001
        self._send_keys()
        self._parts.check_awake()
        link = self._parts.core.leader_link
        return pack_outcome(await link.submit(submission, _remaining_s(deadline_s), is_retried=is_retried))

    async def _handle(self, serve: Handle, payload: bytes, sent_s: float, node_retries: bool) -> bytes:  # noqa: FBT001
        """Serve a request of the worker. node_retries: the field of the request that forwarding does not carry."""
        parts = self._parts
        self._on_hand_over()
        request = await json_worker.parse(payload, lambda: decode_request(payload, forwarded_by=""))
        is_valid = request.token and await parts.core.inspector.knows_token(request.token, request.remote_address)
        if not is_valid and not await self._admit_unauthenticated(request, len(payload)):
            raise Overloaded(
                "this node is overloaded and rejects requests without a valid token first: retry, or use another node",
                retry_after_ms=RETRY_AFTER_MS,
            )
        request_id = request.request_id
        if request_id is not None and (waited_s := elapsed_s() - sent_s) > _NOTICEABLE_WAIT_S:
            request_id = idempotency.aged(request_id, waited_s)
        timeout_s = _remaining_s(sent_s + request.timeout_s)
        request = msgspec.structs.replace(
            request, timeout_s=timeout_s, request_id=request_id, node_retries=node_retries
        )
        return await response_codec.encode_async(await serve(request) or Response())

    async def _admit_unauthenticated(self, request: Request, size: int) -> bool:
        tenant = await self._parts.core.inspector.tenant(request.namespace, request.path)
        return await self._parts.unauthenticated.admit(size, tenant)

    async def _take_tokens(self, buckets: Sequence[Any]) -> Exhausted | None:
        return await self._parts.rate_limiter.take([(tuple(key), Limit(*limit)) for key, limit in buckets])

    async def _start_chain(self, device: str, chain: str) -> None:
        lines = self._chains[chain] = asyncio.get_running_loop().create_future()
        await self._parts.audit.record_worker_chain(self._transaction(), device, chain, lines)

    def _end_chain(self, chain: str, lines: int | None) -> None:
        if (ended := self._chains.pop(chain, None)) is not None:
            ended.set_result(lines)

    async def _record(self, device: str, entries: Sequence[bytes]) -> None:
        await self._parts.audit.record_for_worker(self._transaction(), device, entries)

    def _transaction(self) -> Transaction:
        return Transaction(self._parts.consensus, self._parts.barrier())


def _remaining_s(deadline_s: float) -> float:
    """Return the time until a deadline on the machine's clock. A message waits in the link while this process is
    paused, and a write must not be proposed after its request id has expired.
    """
    if (remaining_s := deadline_s - elapsed_s()) <= 0:
        raise Unavailable(EXPIRED)
    return remaining_s

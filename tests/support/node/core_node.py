"""A Core over a LocalConsensus with the real barrier, for tests of the request path and of engines."""

import asyncio
import secrets
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any, Self

from support.node.audit_lines import entry_of
from support.node.jobs import LeaderJobs
from support.node.local_consensus import LocalConsensus
from support.pytest_plugins import modes

from holdfast.auth.approle import ApproleMethod
from holdfast.auth.userpass import UserpassMethod
from holdfast.cluster.hsm.processes import Hsm
from holdfast.cluster.runtime import Runtime
from holdfast.core.assembly import Guards, Plugins, Settings
from holdfast.core.audit import AuditBroker, AuditEntry, AuditSource
from holdfast.core.audit_search.cluster import ClusterSearch
from holdfast.core.background.garbage_collection import RemovedMounts
from holdfast.core.background.housekeeping import Housekeeper
from holdfast.core.background.periodic import PeriodicWork
from holdfast.core.binary.backends import Backends
from holdfast.core.client_count.recorder import ClientRecorder
from holdfast.core.core import Core
from holdfast.core.fairness.limit import LimitRegistry
from holdfast.core.leases.other_clusters import OtherClusters
from holdfast.core.measurements import Measurements
from holdfast.core.mounts.router import SystemMount
from holdfast.core.network.guard import NetworkGuard
from holdfast.core.pipeline.call import Limits
from holdfast.core.pipeline.role import ClusterRole
from holdfast.core.plugin import Engine
from holdfast.core.plugin.helpers.times import LONGEST_TTL_S
from holdfast.core.policy import Policy
from holdfast.core.quotas.leases import LeaseQuotas
from holdfast.core.quotas.limiter import RateLimiter
from holdfast.core.request import Operation, Request, RequestId, Response
from holdfast.core.vault_mode_setting import store_vault_mode
from holdfast.engines.kv import KvEngine
from holdfast.proto.errors import Sealed, Unavailable
from holdfast.storage.barrier import Barrier
from holdfast.storage.batch import Batch
from holdfast.storage.cache import BUDGET_BYTES
from holdfast.storage.keyring import Keyring
from holdfast.storage.transaction import Transaction

CLIENT = bytes(range(16))


class Unreachable:
    """A Forwarder that records requests and delivers none."""

    def __init__(self) -> None:
        self.forwarded: list[tuple[str, Request]] = []

    async def forward(self, leader_id: str, request: Request) -> Response:
        self.forwarded.append((leader_id, request))
        raise Unavailable("not delivered")


class CoreNode:
    """One node's core and the layers below it.

    Tests may set `time` (Unix seconds), `sealed` and `waited_s` (see Core).
    """

    jobs: LeaderJobs
    """Set by `support.node.engines.engine_node`."""

    def __init__(
        self,
        consensus: LocalConsensus | None = None,
        *,
        keyring: Keyring | None = None,
        forwarder: Any = None,
        engines: Sequence[Engine] = (),
        audit: AuditSource | None = None,
        audit_search: ClusterSearch | None = None,
        system: Sequence[SystemMount] = (),
        policy: Policy | None = None,
        limits: Limits | None = None,
        rate_limiter: RateLimiter | None = None,
        api_url: str = "",
        lease_clock: Callable[[], float] = time.monotonic,
        methods: Sequence[Engine] = (),
        network: NetworkGuard | None = None,
        longest_ttl_s: int = LONGEST_TTL_S,
        default_ttl_s: int = 0,
        cache_bytes: int = BUDGET_BYTES,
        check_disk_space: Callable[[], None] = lambda: None,
        check_fence: Callable[[], None] = lambda: None,
        submitter: Any = None,
        on_clear: Callable[[], object] = lambda: None,
        check_side_effects: Callable[[], None] = lambda: None,
        on_authorized: Callable[..., None] = lambda *_: None,
        on_acme_order: Callable[..., None] = lambda *_: None,
        binary: Backends | None = None,
        measurements: Measurements | None = None,
        hsm: Hsm | None = None,
    ) -> None:
        self.consensus = consensus or LocalConsensus()
        self.barrier = Barrier(keyring or Keyring.generate(secrets.token_bytes), secrets.token_bytes)
        self.time = 1_800_000_000.0
        self.runtime = Runtime(monotonic=lambda: self.time, wall_clock=lambda: self.time)
        self.engines = tuple(engines)
        self.sealed = False
        self.role = ClusterRole()
        self.other_clusters: OtherClusters | None = None
        self.removed_mounts: RemovedMounts | None = None
        self.waited_s = 0.0
        self.token = ""
        self.forwarder = forwarder or Unreachable()
        self.lease_refusals: list[tuple[str, str]] = []
        self.lease_quotas = LeaseQuotas(
            self.consensus,
            barrier=self.open_barrier,
            runtime=Runtime(monotonic=lease_clock),
            on_rejected=lambda *quota: self.lease_refusals.append(quota),
        )
        served: Mapping[str, Engine] = {engine.type: engine for engine in (KvEngine(), *engines)}
        self.client_recorder = ClientRecorder(self.consensus, self.open_barrier, self.runtime)
        self.limit_registry = LimitRegistry()
        self.core = Core(
            node_id=self.consensus.node_id,
            consensus=self.consensus,
            barrier=self.open_barrier,
            runtime=self.runtime,
            audit=audit or AuditBroker(()),
            measurements=measurements,
            plugins=Plugins(
                engines=served,
                methods={method.type: method for method in (UserpassMethod(), ApproleMethod(), *methods)},
                system=system,
                binary=binary,
                audit_search=audit_search,
                hsm=hsm,
            ),
            guards=Guards(
                lease_quotas=self.lease_quotas,
                network=network or NetworkGuard(runtime=self.runtime),
                rate_limiter=rate_limiter,
                limits=self.limit_registry,
                policy=policy,
                role=lambda: self.role,
                check_disk_space=check_disk_space,
                check_fence=check_fence,
                check_side_effects=check_side_effects,
                secondaries_need=lambda mounts, at: bool(
                    self.removed_mounts and self.removed_mounts.still_needed(mounts, at)
                ),
                other_clusters=lambda: self.other_clusters,
                waited_s=lambda: self.waited_s,
            ),
            settings=Settings(
                longest_ttl_s=longest_ttl_s,
                default_ttl_s=default_ttl_s,
                cache_bytes=cache_bytes,
                api_url=api_url,
                limits=limits or Limits(),
            ),
            forwarder=self.forwarder,
            submitter=submitter,
            on_clear=on_clear,
            on_authorized=on_authorized,
            on_acme_order=on_acme_order,
        )

    def set_role(self, role: ClusterRole) -> None:
        """Adopt a replication role, as a node does."""
        before, self.role = self.role, role
        if role.check_serving != before.check_serving:
            self.core.clear_caches()

    def open_barrier(self) -> Barrier:
        if self.sealed:
            raise Sealed("this node is sealed")
        return self.barrier

    async def bootstrap(self) -> Self:
        """Initialize the cluster in the test's mode (`modes.py`), and set `token` to the root token."""
        txn = Transaction(self.consensus, self.barrier)
        self.token = await self.core.bootstrap(txn, replaceable=False)
        if modes.is_vault_mode():
            store_vault_mode(txn, enabled=True)
        await self.consensus.propose(txn.batch(), timeout_s=1)
        self.consensus.proposed.clear()
        return self

    def request(self, operation: str, path: str, data: dict[str, Any] | None = None, **more: Any) -> Request:
        """Build a request, by default with the root token."""
        more.setdefault("token", self.token)
        more.setdefault("vault_api", modes.is_vault_mode())
        if (api := modes.current_api()) is not None:
            more["vault_api"] = api == "vault"
        return Request(operation=Operation(operation), path=path, data=data or {}, **more)

    async def respond(self, operation: str, path: str, data: dict[str, Any] | None = None, **more: Any) -> Response:
        """Handle a request, and return the whole response."""
        return await self.core.handle(self.request(operation, path, data, **more))

    async def ask(self, operation: str, path: str, data: dict[str, Any] | None = None, **more: Any) -> Any:
        """Handle a request, and return the response's data."""
        return (await self.respond(operation, path, data, **more)).data

    async def auth(self, path: str, data: dict[str, Any] | None = None, **more: Any) -> dict[str, Any]:
        """Send a write that creates or renews a token, such as a login, and return the response's `auth`."""
        answer = await self.core.handle(self.request("update", path, data, **more))
        assert answer.auth is not None
        return answer.auth

    async def token_by(self, path: str, data: dict[str, Any] | None = None, **more: Any) -> str:
        """Like `auth`, but return only the client token."""
        return str((await self.auth(path, data, **more))["client_token"])

    def housekeeper(self, **more: Any) -> Housekeeper:
        return Housekeeper(self.consensus, barrier=self.open_barrier, runtime=self.runtime, **more)

    def periodic_work(self, engine: Engine, **more: Any) -> PeriodicWork:
        """Return the runner for the periodic work of one engine or auth method."""
        by_type, known = {engine.type: engine}, {"barrier": self.open_barrier, "runtime": self.runtime, **more}
        return PeriodicWork(self.consensus, engines=by_type, methods=by_type, **known)

    def before_write(self, act: Callable[[], Awaitable[object]], *, each: bool = False) -> None:
        """Run `act` between the evaluation and the proposal of the next write, or of each write."""
        inner = self.consensus.propose

        async def propose(batch: Batch, **more: Any) -> Any:
            self.consensus.propose = inner  # type: ignore[method-assign]
            await act()
            if each:
                self.consensus.propose = propose  # type: ignore[method-assign]
            return await inner(batch, **more)

        self.consensus.propose = propose  # type: ignore[method-assign]

    async def overlap(self, first: Awaitable[object], second: Awaitable[object]) -> None:
        """Run two writes so that `second` is evaluated while `first` is proposed but not yet applied.

        Unlike with `before_write`, `second` is evaluated again only if one of its own preconditions fails.
        """
        consensus, turns = self.consensus, self.consensus.commit_turns
        proposed, consensus.commit_turns, consensus.most_at_once = len(consensus.proposed), 1000, 0
        pending = asyncio.ensure_future(first)
        while len(consensus.proposed) == proposed and not pending.done():  # noqa: ASYNC110
            await asyncio.sleep(0)
        await asyncio.gather(pending, second)
        consensus.commit_turns = turns
        assert consensus.most_at_once == 2, "the writes did not overlap"


async def run_due_work(keeper: Housekeeper) -> None:
    """Run all background work that is due."""
    for _ in range(200):
        if not await keeper.step():
            return
    raise AssertionError("the housekeeper never rests")


class RecordingAuditDevice:
    """An audit device that records its entries, and can be set to fail."""

    def __init__(self, name: str = "recording") -> None:
        self.name = name
        self.entries: list[AuditEntry] = []
        self.failing_from = 1_000_000

    async def record(self, entry: bytes) -> None:
        await asyncio.sleep(0)
        if len(self.entries) >= self.failing_from:
            raise OSError("disk full")
        self.entries.append(entry_of(entry))


def request_id(sequence: int, *, age_ms: int = 0, client: bytes = CLIENT) -> RequestId:
    return RequestId(client, sequence, age_ms)

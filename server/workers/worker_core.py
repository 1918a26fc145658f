"""The request path of a worker process: the same `Core` as in the main process, over proxies."""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import cast

from holdfast.cluster.drill import DRILL_KEY
from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.common.tasks import BackgroundTasks
from holdfast.core.assembly import Guards, Plugins, Settings
from holdfast.core.audit.devices import AuditDevices
from holdfast.core.audit.table import TABLE_PATH
from holdfast.core.audit_search.failures import DeviceFailures
from holdfast.core.client_count.collector import ClientCollector
from holdfast.core.core import Core
from holdfast.core.network.guard import NetworkGuard
from holdfast.core.pipeline.call import Forwarder
from holdfast.core.plugin import Engine
from holdfast.core.quotas.leases import LeaseQuotas
from holdfast.core.reads.read_path import Decline
from holdfast.core.request import Consistency, Request, Response
from holdfast.core.scheduling.suspension import SuspensionDetector
from holdfast.core.tokens.access_keys import Signer
from holdfast.proto.errors import AuditFailed, Fatal, HoldfastError, Sealed
from holdfast.server.audit.settings import DeviceSettings
from holdfast.server.telemetry.metrics import Metrics
from holdfast.server.workers.link import Link
from holdfast.server.workers.proxies import ConsensusProxy, MainProxy, RateLimiterProxy
from holdfast.server.workers.routes import worker_methods
from holdfast.storage.transaction import Transaction


class WorkerCore:
    """Serves requests in a worker. It has no keys until the main process sends them.

    on_audit_outage: called when none of the worker's audit devices has recorded an entry.
    """

    def __init__(
        self,
        link: Link,
        *,
        node_id: str,
        worker: int,
        engines: Mapping[str, Engine],
        metrics: Metrics,
        runtime: Runtime,
        audit: DeviceSettings,
        on_audit_outage: Callable[[], None],
        settings: Settings,
        data_dir: Path | None = None,
    ) -> None:
        failures = DeviceFailures(data_dir, worker=worker)

        def note_failure(device: str, error: str) -> None:
            metrics.audit_failure(device, error)
            failures.note(device, runtime.now())

        self.main = main = MainProxy(link, worker, runtime)
        self.suspension = SuspensionDetector(runtime.monotonic)
        proxy = ConsensusProxy(link)
        self._consensus = cast("Consensus", proxy)  # any other method would raise AttributeError
        self._tasks = BackgroundTasks()
        self._audit = AuditDevices(
            **audit,
            node_id=node_id,
            runtime=runtime,
            on_failure=note_failure,
            on_outage=on_audit_outage,
            measurements=metrics.process.core,
            main=main,
        )
        network = NetworkGuard(
            runtime=runtime, event=lambda name, **data: self._tasks.spawn(self._audit.event(name, data))
        )
        self.clients = clients = ClientCollector(self._consensus, main.barrier, partial(link.call, "clients"))

        def clear_dependent_caches() -> None:
            clients.clear()
            proxy.clear_caches()

        self._core = Core(
            node_id=node_id,
            consensus=self._consensus,
            barrier=main.barrier,
            runtime=runtime,
            audit=self._audit,
            plugins=Plugins(engines=engines, methods=worker_methods()),
            guards=Guards(
                rate_limiter=RateLimiterProxy(link, runtime=runtime, on_rejected=metrics.rate_limit_rejected),
                lease_quotas=LeaseQuotas(self._consensus, barrier=main.barrier, runtime=runtime),
                network=network,
                limits=metrics.limits,
                waited_s=self.suspension.waited_s,
            ),
            settings=settings,
            forwarder=cast("Forwarder", None),  # only the main process contacts other nodes
            main=main,
            on_clear=clear_dependent_caches,
            on_authorized=clients.note,
            measurements=metrics.process.core,
        )
        self.inspector = self._core.inspector
        self._consensus.subscribe(self._applied)
        link.handlers["clear_caches"] = self._core.clear_caches
        link.handlers["ttls"] = self._core.set_ttls

    async def handle(self, request: Request) -> Response:
        """Serve a request like `Core.handle`."""
        # Only the main process has the node's operations, and knows whether a retry's first attempt can be found.
        if request.path.startswith("sys/") or request.is_retry:
            return await self.main.handle(request)
        if "/login" in request.path and "auth/" in request.path and not await self.inspector.route(request):
            return await self.main.handle(request)  # uncounted: only its auth method knows the role for a rate limit
        if request.consistency is Consistency.STALE:
            await self.main.synchronize()  # a paused or sealed node serves nothing, not even stale data
        try:
            return await self._core.handle(request)
        except AuditFailed:
            if not self._audit.is_failing:
                raise
        return await self.main.hand_over(request)  # the node's readiness describes the main process's devices

    async def read_all(self, requests: Sequence[Request]) -> list[Response | HoldfastError]:
        """Serve a batch of reads like `Core.read_all`."""
        if all(request.consistency is Consistency.STALE for request in requests):
            await self.main.synchronize()
        outcomes = await self._core.read_all(requests)
        if self._audit.is_failing:
            return await asyncio.gather(*map(self._hand_over_unaudited, requests, outcomes, strict=True))
        return outcomes

    async def read_batch(
        self, requests: Mapping[int, Request], decline: Decline = lambda _: None
    ) -> dict[int, Response | HoldfastError]:
        """Serve the reads of several clients like `Core.read_batch`."""
        if all(request.consistency is Consistency.STALE for request in requests.values()):
            try:
                await self.main.synchronize()
            except HoldfastError:
                return {}
        outcomes = await self._core.read_batch(requests, decline)
        if not self._audit.is_failing:
            return outcomes
        retries = [self._hand_over_unaudited(requests[index], outcome) for index, outcome in outcomes.items()]
        return dict(zip(outcomes, await asyncio.gather(*retries), strict=True))

    async def _hand_over_unaudited(
        self, request: Request, outcome: Response | HoldfastError
    ) -> Response | HoldfastError:
        if not isinstance(outcome, AuditFailed):
            return outcome
        try:
            return await self.main.hand_over(request)
        except Fatal:
            raise
        except HoldfastError as error:
            return error

    async def signer(self, key_id: str, token: str) -> Signer | None:
        """Return signing credentials like `Core.signer`."""
        if (signer := await self._core.signer(key_id, token)) is not None:
            return signer
        await self.main.synchronize()  # another process may have just created them
        return await self._core.signer(key_id, token)

    def seal(self, reason: str) -> None:
        """Drop the keys and all decrypted data, and end the audit chains."""
        self.main.drop_keys()
        self._core.clear_caches()
        self._audit.sealed(reason)

    async def close(self) -> None:
        """End the audit chains once the entries in flight are written."""
        await self._audit.close()

    def _applied(self, _revision: int, changed: Sequence[bytes]) -> None:
        with suppress(Sealed):
            if self.main.barrier().physical(TABLE_PATH) in changed or DRILL_KEY in changed:
                self._tasks.spawn(self._close_disabled_devices())

    async def _close_disabled_devices(self) -> None:
        """End the chains of disabled devices without waiting for a request: the main process waits for their ends."""
        with suppress(HoldfastError):  # the next request reports it
            await self._audit.current(Transaction(self._consensus, self.main.barrier()))

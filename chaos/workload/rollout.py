"""The deployment workload: many services start simultaneously and must read secrets before they can run.

Each service needs the common secrets and one of its own. A start is recorded as one `start` operation, which succeeds
when the service runs and fails if the deployment is rolled back first. Services on a machine share its connections.

naive: retries each secret at a fixed interval; after several failures the service exits and restarts from scratch.
patient: uses the features of `holdfast.client`: backoff that honours the server's retry delay, with jitter, and a
    per-machine cache that coalesces concurrent reads of the same secret.
"""

import threading
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any, Literal

from holdfast.chaos.history import Entry
from holdfast.chaos.metrics import scrape, total
from holdfast.chaos.world import World
from holdfast.client import CachedKv, Client, errors

Kind = Literal["naive", "patient"]

REJECTIONS = "rate_limit_refusals"
"""The key in the run's recorded facts for the number of requests that the nodes' rate limits rejected."""

PREFIX = "rollout"
_STACK_BYTES = 512 * 1024
_OWN = 100


class Rollout:
    """Starts many services under a rate limit. Times are in real seconds.

    limit: the rate limit, as parameters for `sys/quotas/rate-limit`.
    services: the number of services.
    machines: the number of machines over which the services are evenly spread.
    common: the number of secrets that every service needs.
    retry_s, attempts: a naive service's retry interval, and its attempts before it exits.
    restart_s: the delay before a naive service restarts.
    """

    name = "rollout"

    def __init__(
        self,
        limit: Mapping[str, Any],
        *,
        services: int = 500,
        machines: int = 10,
        common: int = 3,
        retry_s: float = 1.0,
        attempts: int = 3,
        restart_s: float = 1.0,
    ) -> None:
        self.limit = limit
        self.services = services
        self.machines = machines
        self.common = common
        self.retry_s, self.attempts, self.restart_s = retry_s, attempts, restart_s
        self._threads: list[threading.Thread] = []
        self._over = threading.Event()

    def prepare(self, world: World) -> None:
        """Write the secrets, then set the limit."""
        self._threads = []
        with world.cluster.client(timeout_s=30.0) as client:
            for path in {path for number in range(self.services) for path in self._needs(number)}:
                client.kv.put(path, {"for": path})
            client.logical.write("sys/quotas/rate-limit/rollout", dict(self.limit))

    def begin(self, kind: Kind) -> Any:
        """Return a scenario step that starts every simulated service. `kind` selects the services' retry and caching
        strategy.
        """

        def start(world: World) -> Mapping[str, Any]:
            self._over = threading.Event()
            clients = [self._client(world, machine, kind) for machine in range(self.machines)]
            caches = [CachedKv(client, max_age_s=600.0) for client in clients]
            before = threading.stack_size(_STACK_BYTES)
            try:
                self._threads = [
                    threading.Thread(
                        target=self._service,
                        args=(world, number, kind, clients[number % self.machines], caches[number % self.machines]),
                        name=f"service-{number}",
                        daemon=True,
                    )
                    for number in range(self.services)
                ]
                for thread in self._threads:
                    thread.start()
            finally:
                threading.stack_size(before)
            threading.Thread(target=self._close, args=(self._threads, clients), daemon=True).start()
            return {"said": f"{self.services} services with {kind} clients"}

        return start

    def roll_back(self, world: World) -> Mapping[str, Any]:  # noqa: ARG002
        """Abort the services that have not started yet. Use this as a step."""
        waiting = sum(thread.is_alive() for thread in self._threads)
        self._end()
        return {"said": f"{waiting} services had not started and are aborted" if waiting else "not needed: all started"}

    def run(self, world: World, stop: threading.Event) -> None:  # noqa: ARG002
        """Wait for the run to end, then stop the services. Timeline steps start them."""
        stop.wait()
        self._end()

    def finish(self, world: World) -> None:
        """Record the number of rate-limited requests from the nodes' metrics."""
        world.facts[REJECTIONS] = sum(
            int(total(scrape(world, node), "holdfast_rate_limit_refusals_total"))
            for node in world.cluster.nodes.values()
        )

    def _end(self) -> None:
        self._over.set()
        for thread in self._threads:
            thread.join(60.0)

    def _needs(self, number: int) -> Sequence[str]:
        common = [f"{PREFIX}/common-{index}" for index in range(self.common)]
        return [*common, f"{PREFIX}/own-{number // self.machines % _OWN}-{number % self.machines % _OWN}"]

    def _client(self, world: World, machine: int, kind: Kind) -> Client:
        nodes = sorted(world.cluster.nodes)
        order = nodes[machine % len(nodes) :] + nodes[: machine % len(nodes)]
        if kind == "naive":
            return world.cluster.client(*order, timeout_s=5.0, max_retries=0)
        return world.cluster.client(*order, timeout_s=60.0, max_retries=100)

    def _service(self, world: World, number: int, kind: Kind, client: Client, cache: CachedKv) -> None:
        invoke = world.history.invoke(f"service-{number}", "start", key=f"service-{number}")
        error_counts: Counter[str] = Counter()
        if kind == "naive":
            started = self._naive(client, self._needs(number), error_counts)
        else:
            started = self._patient(cache, self._needs(number), error_counts)
        details = {"refused": dict(error_counts)}
        if started:
            world.history.complete(invoke, "ok", details=details)
        else:
            world.history.complete(invoke, "fail", error="RolledBack", details=details)

    def _naive(self, client: Client, paths: Sequence[str], rejected: Counter[str]) -> bool:
        while not self._over.is_set():
            if all(self._retry_read(client, path, rejected) for path in paths):
                return True
            self._over.wait(self.restart_s)
        return False

    def _retry_read(self, client: Client, path: str, rejected: Counter[str]) -> bool:
        for _ in range(self.attempts):
            try:
                client.kv.get(path)
            except errors.HoldfastError as error:
                rejected[type(error).__name__] += 1
                if self._over.wait(self.retry_s):
                    return False
            else:
                return True
        return False

    def _patient(self, cache: CachedKv, paths: Sequence[str], rejected: Counter[str]) -> bool:
        for path in paths:
            while True:
                if self._over.is_set():
                    return False
                try:
                    cache.get(path)
                except errors.HoldfastError as error:
                    rejected[type(error).__name__] += 1
                else:
                    break
        return True

    def _close(self, threads: Sequence[threading.Thread], clients: Sequence[Client]) -> None:
        for thread in threads:
            thread.join()
        for client in clients:
            client.close()


def starts(entries: Sequence[Entry]) -> list[Entry]:
    """Return the completion entries of service starts."""
    return [entry for entry in entries if entry.f == "start" and entry.op is not None]


def all_run_at_ns(entries: Sequence[Entry]) -> int | None:
    """Return the time at which the last service started, or None if any service has not started."""
    began = {entry.key for entry in entries if entry.f == "start" and entry.type == "invoke"}
    run: dict[str, int] = {}
    for entry in starts(entries):
        if entry.type == "ok":
            run.setdefault(entry.key, entry.time_ns)
    return max(run.values()) if began and set(run) == began else None

"""Health checks like those of an operations team.

One check repeatedly reads a canary secret from the applications' network, on a new connection each time. Another
scrapes every node's metrics. A failed check records an alarm and its reason in the history.
"""

import threading
from collections.abc import Mapping
from typing import Any

from holdfast.chaos.history import Entry
from holdfast.chaos.metrics import scrape
from holdfast.chaos.nemesis.contract import FaultError
from holdfast.chaos.workload.recorded_call import record_call
from holdfast.chaos.world import World
from holdfast.client.results import KvSecret

MONITORING = "monitoring"
"""The history process that records alarms, with f = "alarm" and the alarm's name as the value."""

CLIENTS, CERTIFICATE = "clients are not served", "a certificate expires soon"

_EXPIRY = "holdfast_certificate_expiry_timestamp_seconds"
_CANARY = "health/canary"


class HealthChecks:
    """A workload that runs the health checks. All times are in real seconds.

    every_s: the interval between checks.
    failures: the number of consecutive failed reads that raises an alarm.
    certificate_s: raise an alarm if a certificate expires within this time.
    alarms: if false, run the checks but raise no alarms.
    """

    name = "health"

    def __init__(
        self, *, every_s: float = 0.5, failures: int = 2, certificate_s: float = 60.0, alarms: bool = True
    ) -> None:
        self.every_s, self.failures, self.certificate_s, self.alarms = every_s, failures, certificate_s, alarms
        self._raised: dict[str, threading.Event] = {}

    def prepare(self, world: World) -> None:
        """Write the canary secret."""
        self._raised = {CLIENTS: threading.Event(), CERTIFICATE: threading.Event()}
        with world.cluster.client(timeout_s=30.0) as client:
            client.kv.put(_CANARY, {"v": "alive"})

    def run(self, world: World, stop: threading.Event) -> None:
        threads = [threading.Thread(target=check, args=(world, stop)) for check in (self._reads, self._certificates)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()

    def finish(self, world: World) -> None:
        """Do nothing."""

    def expect(self) -> None:
        """Clear the health check alarms raised so far, so that a later step waits for a new alarm."""
        for event in self._raised.values():
            event.clear()

    def waits(self, what: str, timeout_s: float) -> Any:
        """Return an action that waits for an alarm and raises FaultError on timeout."""

        def wait(world: World) -> Mapping[str, Any]:
            began = world.history.elapsed_s()
            if not self._raised[what].wait(timeout_s):
                raise FaultError(f"no alarm within {timeout_s:g} s: {what}")
            alarm = next(e for e in reversed(world.history.entries) if e.f == "alarm" and e.value == what)
            return {"said": f"{what}: {alarm.details['why']}", "waited_s": round(world.history.elapsed_s() - began, 2)}

        return wait

    def _reads(self, world: World, stop: threading.Event) -> None:
        consecutive_failures = 0
        while not stop.wait(self.every_s):
            invoke = world.history.invoke("health", "check", key=_CANARY)
            secret = record_call(world.history, invoke, lambda: _canary(world), writes=False, told=lambda _: {})
            consecutive_failures = 0 if secret is not None else consecutive_failures + 1
            if consecutive_failures >= self.failures:
                self._alarm(world, CLIENTS, _error_of(world, invoke))

    def _certificates(self, world: World, stop: threading.Event) -> None:
        while not stop.wait(self.every_s):
            for node in list(world.cluster.nodes.values()):
                try:
                    metrics = scrape(world, node)
                except OSError:
                    continue
                left_s = (
                    min((v for k, v in metrics.items() if k.startswith(_EXPIRY)), default=1e12) - world.clock.wall_s()
                )
                if left_s < self.certificate_s:
                    self._alarm(world, CERTIFICATE, f"of {node.node_id}, in {left_s:.0f} s", node=node.node_id)

    def _alarm(self, world: World, what: str, why: str, node: str = "") -> None:
        if self.alarms and not self._raised[what].is_set():
            world.history.note(MONITORING, "alarm", node=node, value=what, details={"why": why})
            self._raised[what].set()


def _canary(world: World) -> KvSecret:
    with world.cluster.client(timeout_s=2.0, max_retries=0) as client:
        return client.kv.get(_CANARY)


def _error_of(world: World, invoke: Entry) -> str:
    return next((e.error for e in reversed(world.history.entries) if e.op == invoke.index), "")

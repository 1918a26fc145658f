"""Sends the blocking client's probes."""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from holdfast.client.calls.call import Call
from holdfast.client.session import Attempt, CallSession, ClientState
from holdfast.client.sites.selection import HEALTH, Probe, SiteSelection
from holdfast.client.transport.grpc_errors import Failure
from holdfast.proto.errors import HoldfastError
from holdfast.proto.v1.sys_pb2 import HealthResponse

Run = Callable[[Call[HealthResponse], CallSession], HealthResponse]


class SiteChecker(SiteSelection):
    """Checks an address before it is used. run: executes a call's attempts."""

    def __init__(self, state: ClientState, run: Run, clock: Callable[[], float]) -> None:
        super().__init__(state, clock)
        self._run = run

    def check(self, attempt: Attempt) -> Failure | None:
        """Return why an attempt should not be sent, or None. Takes at most the attempt's timeout."""
        if not self._is_due(attempt.address):
            return self._find_obstacle(attempt.address)
        began_s = self._clock()
        probe = self._begin(attempt)
        own = self._send(probe)
        others = self._plan_comparison(attempt, own, began_s)
        try:
            with ThreadPoolExecutor(len(others) or 1) as pool:
                responses = list(pool.map(self._send, others.values()))
        except RuntimeError:  # no thread can start, as in an exit handler
            responses = list(map(self._send, others.values()))
        self._judge(attempt.address, own, dict(zip(others, responses, strict=True)))
        return probe.timeout or self._find_obstacle(attempt.address)

    def avoids(self, attempt: Attempt) -> bool:
        """Return whether an open stream should move to another address."""
        self.check(attempt)
        return self._find_obstacle(attempt.address) is not None

    def _send(self, probe: Probe) -> HealthResponse | None:
        try:
            return self._run(HEALTH, probe)
        except HoldfastError:
            return None

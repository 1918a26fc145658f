"""Clients that obtain leases while nodes are killed, and a monitor that records periods without a leader."""

import contextlib
import threading
import time
from dataclasses import dataclass, field
from types import TracebackType

from support.processes.running import Running, eventually

from holdfast.client import Client, errors
from holdfast.core.leases.expiration_manager import GAP_S, GRACE_S, TICK_S

THREADS_MIN, THREADS_MAX = 12, 40
ROLES = ("ends", "renewed", "kept", "revoked")


@dataclass
class Given:
    """One lease. before_s, after_s: Unix time around the call that issued or last renewed it."""

    lease_id: str
    number: str
    role: str
    before_s: float
    after_s: float


@dataclass
class Holders:
    """Threads that obtain `count` leases. Every fourth lease is renewed once, for another ttl_s."""

    running: Running
    count: int
    ttl_s: int
    given: list[Given] = field(default_factory=list)
    failures: list[errors.HoldfastError] = field(default_factory=list)
    _left: int = 0
    _lock: threading.Lock = field(default_factory=threading.Lock)
    _threads: list[threading.Thread] = field(default_factory=list)

    def start(self) -> None:
        self._left = self.count
        threads = max(THREADS_MIN, min(THREADS_MAX, self.count // 20))
        self._threads = [threading.Thread(target=self._run, daemon=True) for _ in range(threads)]
        for thread in self._threads:
            thread.start()

    def finished(self) -> bool:
        return not any(thread.is_alive() for thread in self._threads)

    def _take(self) -> bool:
        with self._lock:
            self._left -= 1
            return self._left >= 0

    def _run(self) -> None:
        leader = eventually(self.running.cluster.leader, "a node leads")
        others = [node for node in self.running.cluster.addresses if node != leader.api_address]
        with self.running.client(leader.api_address, *others, timeout_s=60) as client:
            turn = 0
            while self._take():
                role = ROLES[turn % len(ROLES)]
                turn += 1
                try:
                    given = self._give(client, role)
                    if role == "renewed":
                        self._renew(client, given)
                except errors.HoldfastError as problem:
                    self.failures.append(problem)

    def _give(self, client: Client, role: str) -> Given:
        before_s = time.time()
        answer = client.logical.read(f"lease/creds/{role}")
        assert answer.data is not None
        given = Given(answer.lease_id, answer.data["number"], role, before_s, time.time())
        self.given.append(given)
        return given

    def _renew(self, client: Client, given: Given) -> None:
        before_s = time.time()
        try:
            answer = client.logical.write("sys/leases/renew", {"lease_id": given.lease_id, "increment": self.ttl_s})
            assert answer.lease_duration_s == self.ttl_s
            given.before_s = before_s
        finally:
            given.after_s = time.time()  # a renewal whose response was lost may have taken effect


class LeaderWatch:
    """Records when leases could not be revoked: without a leader, during a leader change, and in the grace period."""

    def __init__(self, running: Running) -> None:
        self.absences: list[tuple[float, float]] = []
        self._running = running
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def __enter__(self) -> LeaderWatch:
        self._thread.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._stop.set()
        self._thread.join(timeout=60)

    def away(self, since_s: float) -> None:
        """Record that there was no unsealed leader from the given time until now."""
        self.absences.append((since_s, time.time() + GRACE_S + TICK_S))

    def _run(self) -> None:
        seen_s, seen = time.time(), ("", 0)
        with self._running.client(*self._running.cluster.addresses, timeout_s=5) as client:
            while not self._stop.wait(0.5):
                with contextlib.suppress(errors.HoldfastError):
                    asked_s, found = time.time(), client.sys.leader()
                    if not found.leader_id:
                        continue
                    leader = found.leader_id, found.term
                    if seen[0] and (leader != seen or time.time() - seen_s > GAP_S):
                        self.away(seen_s)
                    seen_s, seen = asked_s, leader

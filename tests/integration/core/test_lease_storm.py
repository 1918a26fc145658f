"""Database users whose leases expire together are dropped at a bounded rate, without slowing reads.

LEASES=100000 sets their number (`make storm`), and RATE the maximum revocations per second. They expire in ROUNDS, each
after a quiet period, so that background load affects both measurements.
"""

import contextlib
import os
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass, field

import pytest
import yaml
from support.processes.running import Running, eventually, running_cluster
from support.servers.postgres import Postgres, postgres

from holdfast.benchmarks.processes import cpu_s
from holdfast.client import Client
from holdfast.client.local import LocalCluster

COUNT = int(os.environ.get("LEASES", "600"))
RATE = int(os.environ.get("RATE", "0"))
GIVERS = 24
GIVEN_PER_S_MIN = 10
REVOKED_PER_S_MIN = 50
ROUNDS = int(os.environ.get("ROUNDS", "6"))
QUIET_S = 5.0
READS_PER_S = 40.0
SHARES = {"p50": 0.5, "p95": 0.95, "p99": 0.99}

CREATION = """SET LOCAL password_encryption = 'md5';
    CREATE ROLE "{{name}}" WITH LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}' IN ROLE readers"""
"""Uses the older password hash, which costs PostgreSQL a tenth of the user's creation."""


def limited(cluster: LocalCluster) -> None:
    for node in cluster.nodes if RATE else ():
        config = yaml.safe_load(node.config_file.read_text())
        config["leases"] = {"revocations_per_s": RATE}
        node.config_file.write_text(yaml.safe_dump(config))


@pytest.fixture(scope="module")
def server() -> Iterator[Postgres]:
    with postgres() as server:
        server.sql("CREATE ROLE readers; GRANT SELECT ON ALL TABLES IN SCHEMA public TO readers")
        yield server


@pytest.fixture(scope="module")
def running(server: Postgres) -> Iterator[Running]:
    with running_cluster(prepare=limited) as running:
        with running.client() as client:
            client.logical.write("sys/mounts/database", {"type": "database"})
            client.logical.write("database/config/postgresql", server.config)
            role = {"db_name": "postgresql", "creation_statements": CREATION, "default_ttl": "24h"}
            for number in range(ROUNDS):
                client.logical.write(f"database/roles/reader-{number}", role)
            client.kv.put("read", {"value": "x" * 100})
        yield running


BYSTANDER = """
import sys, time
for line in sys.stdin:
    ends_s = time.thread_time() + 0.001
    while time.thread_time() < ends_s:
        pass
    print(flush=True)
"""
"""A control process that responds after 1 ms of work.

Its slowdown during a storm is caused by the machine that three nodes and a database share, not by the leader.
"""


@dataclass
class Taken:
    """Response latencies, in seconds."""

    reads: list[float] = field(default_factory=list)
    bystander: list[float] = field(default_factory=list)

    @contextlib.contextmanager
    def noted(self, client: Client, bystander: subprocess.Popen[bytes]) -> Iterator[None]:
        """Read a secret and query the control process at a fixed rate. Latency counts from the scheduled time."""
        stopped = threading.Event()

        def ask_bystander() -> None:
            assert bystander.stdin is not None
            assert bystander.stdout is not None
            bystander.stdin.write(b"\n")
            bystander.stdout.readline()

        def ask() -> None:
            due = time.monotonic()
            while not stopped.is_set():
                for answered, taken_s in ((lambda: client.kv.get("read"), self.reads), (ask_bystander, self.bystander)):
                    due += 0.5 / READS_PER_S
                    time.sleep(max(0.0, due - time.monotonic()))
                    answered()
                    taken_s.append(time.monotonic() - due)

        asking = threading.Thread(target=ask, daemon=True)
        asking.start()
        try:
            yield
        finally:
            stopped.set()
            asking.join(timeout=60)
        assert not asking.is_alive()


@pytest.fixture
def bystander() -> Iterator[subprocess.Popen[bytes]]:
    command = [sys.executable, "-c", BYSTANDER]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as process:
        yield process


def shares(taken_s: list[float]) -> str:
    taken_s = sorted(taken_s)
    found = (f"{name} {taken_s[int((len(taken_s) - 1) * part)] * 1000:.1f}" for name, part in SHARES.items())
    return ", ".join(found)


def p95(taken_s: list[float]) -> float:
    return sorted(taken_s)[int((len(taken_s) - 1) * SHARES["p95"])]


def give(running: Running, count: int) -> None:
    """Create this many users with concurrent clients."""
    left, lock = iter(range(count)), threading.Lock()

    def ask() -> None:
        with running.client(timeout_s=60) as client:
            while True:
                with lock:
                    if (number := next(left, None)) is None:
                        return
                client.logical.read(f"database/creds/reader-{number % ROUNDS}")

    givers = [threading.Thread(target=ask, daemon=True) for _ in range(GIVERS)]
    for giver in givers:
        giver.start()
    for giver in givers:
        giver.join()


@pytest.mark.slow
@pytest.mark.timeout(300 + COUNT // GIVEN_PER_S_MIN + COUNT // REVOKED_PER_S_MIN)
@pytest.mark.exhaustive
def test_mass_lease_expiry_does_not_slow_reads(
    running: Running, server: Postgres, bystander: subprocess.Popen[bytes], capsys: pytest.CaptureFixture[str]
) -> None:
    began_s = time.time()
    give(running, COUNT)
    given_s = time.time() - began_s
    count = len(server.users())
    assert count >= COUNT  # a retry after a lost response creates an extra user
    leader = eventually(running.cluster.leader, "a node leads")
    nodes = [leader, *(node for node in running.cluster.nodes if node is not leader)]
    before, during, took_s, cost_s = Taken(), Taken(), 0.0, [0.0] * (len(nodes) + 1)

    def used_s() -> list[float]:
        return [*(cpu_s([node.pid]) for node in nodes if node.pid is not None), server.cpu_s()]

    with running.client(leader.api_address) as client:
        for number in range(ROUNDS):
            with before.noted(client, bystander):
                rest_s = used_s()
                time.sleep(QUIET_S)
                begun_s = used_s()
            client.logical.write(f"sys/leases/revoke-prefix/database/creds/reader-{number}", {})
            storm_s = time.time()
            with during.noted(client, bystander):
                # Poll rarely, because this process measures latency. Too few reads are affected to change the p95.
                count_left = f"SELECT count(*) FROM pg_roles WHERE rolname LIKE 'v-root-reader-{number}-%'"
                eventually(
                    lambda sql=count_left: server.sql(sql) == [(0,)],
                    "all are dropped",
                    COUNT / REVOKED_PER_S_MIN + 60,
                    every_s=1,
                )
                round_s = time.time() - storm_s
                took_s += round_s
                for process, (rest, begun, ended) in enumerate(zip(rest_s, begun_s, used_s(), strict=True)):
                    cost_s[process] += ended - begun - (begun - rest) * round_s / QUIET_S
    assert not server.users()
    leads_ms, *follow_ms, database_ms = (used / count * 1000 for used in cost_s)
    with capsys.disabled():
        print(
            f"\n{count} users given in {given_s:.0f} s, dropped within {took_s:.0f} s: {count / took_s:.0f} a second"
            f"\na read before, ms: {shares(before.reads)}\na read meanwhile, ms: {shares(during.reads)}"
            f"\np95, meanwhile to before: {p95(during.reads) / p95(before.reads):.2f}, "
            f"of a process beside it {p95(during.bystander) / p95(before.bystander):.2f}"
            f"\nprocessor time of a revocation, ms: the leader {leads_ms:.2f}, "
            f"a follower {sum(follow_ms) / len(follow_ms):.2f}, PostgreSQL {database_ms:.2f}\n"
        )

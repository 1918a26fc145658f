"""Runs only a node's consensus layer, controlled over stdin, for the benchmark runner.

`python -m holdfast.server.consensus_worker --config node.yaml` opens the journal, the state and the peer port and joins
the cluster, without gRPC, a seal or keys. Each line of stdin is a JSON command, and each line of stdout is its
response. The process exits at the end of stdin. The load consists of random bytes and runs in the consensus event loop,
as a real node's gateways do.
"""

import asyncio
import contextlib
import secrets
import sys
import time
from collections.abc import Awaitable, Callable, MutableMapping
from pathlib import Path
from typing import Any

import click
import msgspec
import structlog

from holdfast.cluster.peer.network import PeerNetwork
from holdfast.cluster.peer.tls import PeerTls
from holdfast.cluster.raft.consensus import Applied, Member
from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.raft.timing import Timing
from holdfast.cluster.runtime import Runtime
from holdfast.proto.errors import Fatal, HoldfastError
from holdfast.server.config import NodeConfig, election_timeout_s
from holdfast.server.config_file import load
from holdfast.server.process.event_loop import run_loop
from holdfast.server.process.exits import EXIT_FATAL
from holdfast.server.process.setup import DataFolder, harden, tune_garbage_collector
from holdfast.storage.batch import Batch, Put
from holdfast.storage.keys import KeyClass, frame
from holdfast.storage.rocksdb import RocksStore
from holdfast.storage.rocksdb_home import RocksHome

LINE_BYTES_MAX = 1024 * 1024
TIMEOUT_S = 5.0
"""How long one write or read may take before it counts as failed."""

PROBE_PAUSE_S = 0.001
VALUES = 64
"""The number of distinct values written. They are random, so they do not compress."""


class Order(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A command from the benchmark runner.

    do: status, cpu, write, read, probe or events.
    concurrency: the number of concurrent operations.
    operations, seconds: the run stops at whichever limit is reached first; 0 means no limit.
    keys: the number of distinct keys written.
    front_s: CPU time spent before each operation to simulate a gateway, which spreads operations over loop iterations.
    gone: for a probe, the id of the failed leader.
    """

    do: str
    concurrency: int = 1
    operations: int = 0
    seconds: float = 0.0
    value_bytes: int = 256
    keys: int = 10_000
    front_s: float = 0.0
    gone: str = ""


class Worker:
    """Generates load on a running Raft node. Times are CLOCK_MONOTONIC seconds, comparable between processes."""

    def __init__(self, raft: RaftNode, events: list[tuple[float, str]]) -> None:
        self._raft = raft
        self._events = events
        self._count = 0

    async def obey(self, order: Order) -> dict[str, Any]:
        """Execute one command and return its result."""
        if order.do == "status":
            return msgspec.to_builtins(self._raft.status(), str_keys=True)  # type: ignore[no-any-return]
        if order.do == "cpu":
            return {"cpu_s": time.process_time()}
        if order.do == "write":
            values = [secrets.token_bytes(order.value_bytes) for _ in range(VALUES)]
            return await self._load(order, lambda number: self._write(number % order.keys, values[number % VALUES]))
        if order.do == "read":
            return await self._load(order, lambda _: self._raft.read_barrier(timeout_s=TIMEOUT_S))
        if order.do == "probe":
            return {"acknowledged_at_s": await self._probe(order.seconds, order.gone)}
        if order.do == "events":
            return {"events": self._events}
        raise ValueError(f"unknown benchmark command: {order.do}")

    async def _write(self, number: int, value: bytes) -> None:
        # Each value size has its own keys, so that later writes do not shrink a preloaded state.
        key = KeyClass.SHARED.value + frame(len(value).to_bytes(4, "big") + number.to_bytes(20, "big"))
        outcome = await self._raft.propose(Batch(puts=(Put(key, value),)), timeout_s=TIMEOUT_S)
        assert isinstance(outcome, Applied)

    async def _load(self, order: Order, work: Callable[[int], Awaitable[object]]) -> dict[str, Any]:
        """Run `concurrency` sequential loops concurrently. `samples` has (end time, latency) of each success."""
        samples: list[tuple[float, float]] = []
        failures = 0
        left = order.operations or sys.maxsize
        began = time.monotonic()
        until = began + order.seconds if order.seconds else float("inf")

        async def loop() -> None:
            nonlocal failures, left
            while left > 0 and (not (samples or failures) or time.monotonic() < until):  # a stall must not empty it
                start = time.monotonic()
                left -= 1
                self._count += 1
                if order.front_s:
                    await _front(order.front_s)
                try:
                    await work(self._count)
                    ended = time.monotonic()
                    samples.append((ended, ended - start))
                except HoldfastError:
                    failures += 1
                    await asyncio.sleep(PROBE_PAUSE_S)

        await asyncio.gather(*(loop() for _ in range(order.concurrency)))
        return {"samples": samples, "failures": failures, "wall_s": time.monotonic() - began}

    async def _probe(self, seconds: float, gone: str) -> float | None:
        """Measure a failover: retry a write, and return the time at which this node first acknowledged it.

        Return None if another node replaced the failed leader `gone`, or `seconds` passed.
        """
        value = secrets.token_bytes(64)
        until = time.monotonic() + seconds
        while time.monotonic() < until:
            status = self._raft.status()
            if status.leader_id not in ("", gone, status.node_id):
                return None
            try:
                await self._write(0, value)
                return time.monotonic()
            except HoldfastError:
                await asyncio.sleep(PROBE_PAUSE_S)
        return None


async def _front(seconds: float) -> None:
    await asyncio.sleep(0)
    until = time.thread_time() + seconds
    while time.thread_time() < until:
        pass


async def run(config: NodeConfig) -> int:
    """Join the cluster and execute commands until stdin closes. Return the exit code."""
    events = _remember_events()
    with contextlib.ExitStack() as held:
        data = Path(config.data_dir)
        held.enter_context(DataFolder(data))
        journal = RocksStore.open(data / "journal")
        held.callback(journal.close)
        state = RocksHome.open(data / "state")
        held.callback(state.close)
        tls = config.cluster.tls
        network = PeerNetwork(
            node_id=config.node_id,
            bind=config.cluster.bind,
            tls=PeerTls(Path(tls.cert_file), Path(tls.key_file), Path(tls.ca_file)),
        )
        fatal: asyncio.Future[Fatal] = asyncio.get_running_loop().create_future()
        members = [
            Member(node_id=m.node_id, cluster_address=m.cluster_address, api_address=m.api_address)
            for m in config.cluster.initial_members
        ]
        raft = RaftNode(
            member=next(member for member in members if member.node_id == config.node_id),
            initial_members=members,
            journal_store=journal,
            state=state,
            links=network,
            runtime=Runtime(on_fatal=lambda error: None if fatal.done() else fatal.set_result(error)),
            limits=config.raft.limits,
            timing=Timing().with_election_timeout(election_timeout_s(config)),
        )
        raft.set_eligible(eligible=True)
        await network.start()
        await raft.start()
        tune_garbage_collector()
        serving = asyncio.ensure_future(_serve(Worker(raft, events)))
        waiting: set[asyncio.Future[Any]] = {serving, fatal}
        await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
        if fatal.done():
            return EXIT_FATAL
        serving.result()
        await raft.stop()
        await network.stop()
    return 0


def _remember_events() -> list[tuple[float, str]]:
    """Configure logging to stderr, and return a list that collects (time, event) for snapshot events."""
    events: list[tuple[float, str]] = []

    def remember(_logger: object, _method: str, event: MutableMapping[str, Any]) -> MutableMapping[str, Any]:
        if str(event["event"]).startswith("snapshot_"):
            events.append((time.monotonic(), str(event["event"])))
        return event

    structlog.configure(
        processors=[remember, structlog.processors.JSONRenderer()],
        logger_factory=structlog.PrintLoggerFactory(sys.stderr),
    )
    return events


async def _serve(worker: Worker) -> None:
    orders = asyncio.StreamReader(limit=LINE_BYTES_MAX)
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(orders), sys.stdin)
    _write_response({"ready": True})
    while line := await orders.readline():
        _write_response(await worker.obey(msgspec.json.decode(line, type=Order)))


def _write_response(response: dict[str, Any]) -> None:
    sys.stdout.buffer.write(msgspec.json.encode(response) + b"\n")
    sys.stdout.buffer.flush()


@click.command()
@click.option(
    "--config",
    type=click.Path(dir_okay=False, path_type=Path),
    required=True,
    help="The node's configuration, node.yaml.",
)
def main(config: Path) -> None:
    """Run one node's consensus layer. For benchmarks only."""
    harden()
    sys.exit(run_loop(run(load(config))))


if __name__ == "__main__":
    main()

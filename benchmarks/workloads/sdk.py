"""Read workloads that use the Python SDK, as applications do."""

import asyncio
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from random import Random

from holdfast.benchmarks import sample_secrets
from holdfast.benchmarks.histogram import Histogram
from holdfast.benchmarks.load import LoadResult
from holdfast.benchmarks.servers.contract import Server
from holdfast.benchmarks.wire.contract import WRONG
from holdfast.benchmarks.workloads.contract import SECRETS, Plan, RunLoad, Workload
from holdfast.client import AsyncClient, Auth, CachedKv, Client, ClientConfig, TokenFile, errors

_CACHED = 100


class _Count:
    """Collects the latencies, failures and client CPU time of reads."""

    def __init__(self) -> None:
        self.latencies: list[int] = []
        self.failures: Counter[str] = Counter()
        self._began, self._cpu_began = time.perf_counter(), time.process_time()

    def done(self) -> LoadResult:
        wall_s, cpu_s = time.perf_counter() - self._began, time.process_time() - self._cpu_began
        read = len(self.latencies)
        return LoadResult(read, read, self.failures, wall_s, cpu_s, Histogram.of(self.latencies))


@contextmanager
def _reads(server: Server, plan: Plan, chance: Random) -> Iterator[RunLoad]:
    config = server.sdk()
    yield lambda seconds: asyncio.run(_read(config, plan.in_flight, seconds, chance))


@contextmanager
def _reads_with_auth(server: Server, plan: Plan, chance: Random) -> Iterator[RunLoad]:
    """Use the token of `sdk-get`, so that only the client's work differs."""
    config = server.sdk()
    with tempfile.TemporaryDirectory() as directory:
        (file := Path(directory, "token")).write_text(config.token)
        yield lambda seconds: asyncio.run(_read(config, plan.in_flight, seconds, chance, TokenFile(file)))


async def _read(
    config: ClientConfig, in_flight: int, seconds: float, chance: Random, auth: Auth | None = None
) -> LoadResult:
    async with AsyncClient(config, auth=auth) as client:
        await client.kv.get(sample_secrets.path(0))  # the first call opens the connection
        count = _Count()
        until_ns = time.perf_counter_ns() + int(seconds * 1e9)

        async def reader() -> None:
            while (began := time.perf_counter_ns()) < until_ns:
                number = chance.randrange(SECRETS)
                try:
                    data = (await client.kv.get(sample_secrets.path(number))).data
                except errors.HoldfastError as error:
                    count.failures[type(error).__name__] += 1
                    continue
                if data == sample_secrets.content(number):
                    count.latencies.append(time.perf_counter_ns() - began)
                else:
                    count.failures[WRONG] += 1

        await asyncio.gather(*(reader() for _ in range(in_flight)))
        return count.done()


@contextmanager
def _cached_reads(server: Server, _plan: Plan, chance: Random) -> Iterator[RunLoad]:
    with Client(server.sdk()) as client:
        cache = CachedKv(client, max_age_s=3600)
        numbers = chance.sample(range(SECRETS), _CACHED)
        paths = [sample_secrets.path(number) for number in numbers]
        expected = [sample_secrets.content(number) for number in numbers]
        for path in paths:
            cache.get(path)

        def go(seconds: float) -> LoadResult:
            count = _Count()
            until_ns = time.perf_counter_ns() + int(seconds * 1e9)
            while time.perf_counter_ns() < until_ns:
                for path, content in zip(paths, expected, strict=True):
                    began = time.perf_counter_ns()
                    secret = cache.get(path)
                    took = time.perf_counter_ns() - began
                    if secret.data == content:
                        count.latencies.append(took)
                    else:
                        count.failures[WRONG] += 1
            return count.done()

        yield go


SDK = (
    Workload("sdk-get", "the workload get through the Python SDK (AsyncClient)", _reads),
    Workload("sdk-get-auth", "the workload sdk-get with a client that stays logged in", _reads_with_auth),
    Workload(
        "sdk-cached-get",
        f"read one of {_CACHED} secrets from the SDK's cache (CachedKv), one thread",
        _cached_reads,
        local=True,
    ),
)

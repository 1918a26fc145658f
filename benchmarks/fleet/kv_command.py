"""Runs the command `kv get` against a cluster, and measures the CPU time of the whole command."""

import os
import resource
import subprocess
import sysconfig
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from holdfast.benchmarks.fleet.population import HOT, Fleet
from holdfast.benchmarks.histogram import Histogram
from holdfast.benchmarks.load import RESPONSE_TIMEOUT_S, LoadResult
from holdfast.benchmarks.servers.contract import ServerError
from holdfast.benchmarks.wire.contract import WRONG
from holdfast.benchmarks.workloads.contract import Plan, RunLoad

_ROUND_SHARE = 0.3
"""The share of a round's usual length for which the command is repeated. Its CPU time varies little."""


@contextmanager
def ready(program: str, fleet: Fleet, _plan: Plan) -> Iterator[RunLoad]:
    """Yield a load that runs one command at a time: the installed `program`, or `vault` for Vault's cluster."""
    cluster = fleet.cluster
    executable = "vault" if cluster.kind == "vault" else str(Path(sysconfig.get_path("scripts"), program))
    with tempfile.TemporaryDirectory() as home:
        # Nothing else is inherited, so no proxy or context applies, and the warm-up can cache Python's bytecode.
        environment = {
            "PATH": os.environ["PATH"],
            "HOME": home,
            "VAULT_ADDR": f"https://{cluster.find_leader()}",
            "VAULT_CACERT": str(cluster.started.cluster.ca_file),
            "VAULT_TOKEN": fleet.token,
        }
        yield lambda seconds: _repeat([executable, "kv", "get", f"secret/{HOT}"], environment, seconds * _ROUND_SHARE)


def _repeat(command: list[str], environment: dict[str, str], seconds: float) -> LoadResult:
    began_s = time.perf_counter()
    cpu_before_s = _exited_children_cpu_s()
    latencies_ns: list[int] = []
    failures: Counter[str] = Counter()
    while not (latencies_ns or failures) or time.perf_counter() < began_s + seconds:
        started_ns = time.perf_counter_ns()
        if failure := _run(command, environment):
            failures[failure] += 1
        else:
            latencies_ns.append(time.perf_counter_ns() - started_ns)
    count = len(latencies_ns)
    cpu_s = _exited_children_cpu_s() - cpu_before_s
    return LoadResult(count, count, failures, time.perf_counter() - began_s, cpu_s, Histogram.of(latencies_ns))


def _run(command: list[str], environment: dict[str, str]) -> str:
    """Return "" if the command printed the secret, and otherwise the reason. Raises ServerError."""
    try:
        done = subprocess.run(
            command,
            env=environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=RESPONSE_TIMEOUT_S,
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise ServerError(f"{Path(command[0]).name} could not be run: {error}") from error
    if done.returncode != 0:
        return f"exit code {done.returncode}: {' '.join(done.stderr.split())}"
    return "" if f":{HOT}:" in done.stdout else WRONG


def _exited_children_cpu_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime

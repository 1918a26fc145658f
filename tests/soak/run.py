"""Runs the soak on three nodes, prints its progress and its verdict, and exits with 1 if anything keeps growing."""

import argparse
import contextlib
import http.client
import json
import shutil
import signal
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, TextIO

import yaml

from holdfast.client import errors
from holdfast.client.local import LocalCluster
from holdfast.client.local.node import LocalNode
from soak.node import USAGE_FILE_VARIABLE
from soak.verdict import TOLERANCES, trend
from soak.workload import TIMEOUT_S, RequestFailed, Workload

NODES = 3
ROUND_S = 1.0
SAMPLES = 60
FAILED_ROUNDS_MAX = 0.01
"""The share of the rounds that may fail, for example during an election on an overloaded machine."""

SETTINGS = {
    "vault_mode": False,
    "cache_size": "512KiB",
    "raft": {"log_tail": 500, "election_timeout": "10s"},
    "seal": {"quorum_loss_grace": "10m"},
    "telemetry": {"usage_interval": "1m"},
    "chaos": {"throwaway": True},
}

Sample = dict[str, dict[str, Any]]
"""The usage of each node, by node ID."""


@contextlib.contextmanager
def started_cluster(directory: Path) -> Iterator[tuple[LocalCluster, Workload]]:
    with LocalCluster.create(directory, NODES) as cluster:
        for node in cluster.nodes:
            node.config_file.write_text(yaml.safe_dump(yaml.safe_load(node.config_file.read_text()) | SETTINGS))
            node.daemon = [sys.executable, "-m", "soak.node"]
            node.environment = {
                USAGE_FILE_VARIABLE: str(usage_file(node)),
                "PYTHONPATH": str(Path(__file__).parents[1]),
            }
        cluster.start()
        cluster.wait_listening(5 * TIMEOUT_S)
        keys = cluster.initialize(shares=1, threshold=1)
        for node in cluster.nodes:
            cluster.unseal(node, keys.shares)
        cluster.wait_serving(TIMEOUT_S)
        workload = Workload(cluster, keys.root_token)
        workload.prepare()
        yield cluster, workload


def usage_file(node: LocalNode) -> Path:
    return node.directory / "usage.json"


def measure(node: LocalNode) -> dict[str, Any]:
    file, deadline = usage_file(node), time.monotonic() + TIMEOUT_S
    file.unlink(missing_ok=True)
    node.signal(signal.SIGUSR1)
    while not file.exists():
        if not node.running or time.monotonic() > deadline:
            sys.exit(f"{node.node_id} did not report its usage. Its last log lines:\n{node.log_tail()}")
        time.sleep(0.02)
    return {**json.loads(file.read_text()), "disk_mib": disk_bytes(node.data_dir) / 2**20}


def disk_bytes(directory: Path) -> int:
    total = 0
    for path in directory.rglob("*"):
        with contextlib.suppress(FileNotFoundError):  # removed by a compaction
            total += path.stat().st_size
    return total


def run(cluster: LocalCluster, workload: Workload, rounds: int, output: TextIO) -> tuple[list[Sample], int]:
    """Run the load, and return the samples and the number of failed rounds.

    Samples are spaced by rounds. A slow machine therefore takes longer, but does the same work between two samples.
    """
    samples: list[Sample] = []
    failed, began = 0, time.monotonic()
    due = began
    print(f"The highest value of any node:\n{'round':>11} {'minutes':>7}", *(f"{name:>15}" for name in TOLERANCES))
    for number in range(1, rounds + 1):
        time.sleep(max(0.0, due - time.monotonic()))
        due = max(due + ROUND_S, time.monotonic() - 10 * ROUND_S)  # catch up after a short delay
        try:
            workload.run_round(number)
        except (RequestFailed, OSError, http.client.HTTPException, errors.HoldfastError) as error:
            failed += 1
            print(f"round {number} failed: {error!r}", flush=True)
        if number * SAMPLES // rounds > len(samples):
            sample = {node.node_id: measure(node) for node in cluster.nodes}
            samples.append(sample)
            minutes = (time.monotonic() - began) / 60
            print(json.dumps({"round": number, "minutes": minutes, "nodes": sample}), file=output, flush=True)
            highest = (f"{max(usage[name] for usage in sample.values()):15,.0f}" for name in TOLERANCES)
            print(f"{f'{number}/{rounds}':>11} {minutes:7.1f}", *highest, flush=True)
    return samples, failed


def report(samples: Sequence[Sample]) -> bool:
    """Print the trend of every series, and return whether all have levelled off."""
    level = True
    print("\nThe median of each quarter of the run:")
    for node_id in samples[0]:
        for name, tolerance in TOLERANCES.items():
            quarters, growing = trend([sample[node_id][name] for sample in samples], tolerance)
            print(f"{node_id} {name:15}", *(f"{value:11,.1f}" for value in quarters), "GROWING" if growing else "level")
            if growing and (detail := {"records": "folders", "heap_blocks": "types"}.get(name)):
                growth = Counter(samples[-1][node_id][detail]) - Counter(samples[len(samples) // 2][node_id][detail])
                print("   most growth in the second half:", *(f"{key} +{n}" for key, n in growth.most_common(5)))
            level &= not growing
    return level


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=int, default=60, help="the duration, unless the machine is too slow")
    parser.add_argument("--samples", type=Path, required=True, help="the file for the samples, one JSON object a line")
    options = parser.parse_args()
    if options.minutes < 1:
        parser.error("--minutes must be at least 1")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))
    rounds, directory = round(options.minutes * 60 / ROUND_S), Path(tempfile.mkdtemp(prefix="holdfast-soak-"))
    options.samples.parent.mkdir(parents=True, exist_ok=True)
    print(f"Starting {NODES} nodes in {directory}, which is removed if the soak passes.", flush=True)
    with started_cluster(directory) as (cluster, workload), options.samples.open("w") as output:
        samples, failed = run(cluster, workload, rounds, output)
    passed = report(samples) and failed <= FAILED_ROUNDS_MAX * rounds
    print(f"\n{'Passed' if passed else 'FAILED'}. {failed} of {rounds} rounds failed. Samples: {options.samples}")
    if passed:
        shutil.rmtree(directory)
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main())

"""`holdfast-bench replay`: runs `holdfast migrate replay` with a generated log against a new local cluster."""

import contextlib
import dataclasses
import json
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

import click

from holdfast.benchmarks.machine import describe
from holdfast.benchmarks.processes import cpu_s, peak_resident_mib
from holdfast.benchmarks.replay.estate import Estate
from holdfast.client.local import LocalCluster

_TARGET = "1,000,000 entries in 120 s, with the command under 500 MiB"


@click.command("replay")
@click.option("--entries", type=click.IntRange(2), default=1_000_000, show_default=True, help="Entries in the log.")
@click.option("--tokens", type=click.IntRange(1), default=15_000, show_default=True, help="Tokens in the cluster.")
@click.option("--format", "output_format", type=click.Choice(["text", "json"]), default="text", help="Output format.")
def replay(entries: int, tokens: int, output_format: str) -> None:
    """Measure the time and memory that the replay of an audit log takes.

    The log is generated in Vault's format, and needs about 1.4 kB of temporary disk space for each entry. Three of
    four of its tokens have expired. The replay must decide every request as the log says.
    """
    with tempfile.TemporaryDirectory(prefix="holdfast-bench-") as folder:
        machine, log = describe(Path(folder)), Path(folder, "audit.log")
        with LocalCluster.create(Path(folder, "cluster"), 1) as cluster:
            cluster.start()
            cluster.wait_listening()
            keys = cluster.initialize()
            cluster.unseal(cluster.nodes[0], keys.shares)
            cluster.wait_serving()
            with cluster.client(token=keys.root_token) as client, log.open("w") as file:
                file.writelines(Estate(client, tokens).generate_lines(entries))
            result = {"tokens": tokens, "file_mib": log.stat().st_size / 2**20} | _measure(
                cluster, keys.root_token, log
            )
            result["machine"] = dataclasses.replace(machine, load_after=os.getloadavg()[0]).text()
    click.echo(json.dumps(result) if output_format == "json" else _format(result))


def _measure(cluster: LocalCluster, root_token: str, log: Path) -> dict[str, Any]:
    environment = {name: value for name, value in os.environ.items() if not name.startswith("HOLDFAST_")} | {
        "HOLDFAST_ADDR": ",".join(cluster.addresses),
        "HOLDFAST_CACERT": str(cluster.ca_file),
        "HOLDFAST_TOKEN": root_token,
    }
    command = [sys.executable, "-m", "holdfast.client.cli.main", "migrate", "replay", "-format=json", str(log)]
    pids, output = [node.pid for node in cluster.nodes if node.pid], log.with_name("report.json")
    began, node_cpu_s, own, peak_mib = time.perf_counter(), cpu_s(pids), os.times(), 0.0
    with output.open("w") as file, subprocess.Popen(command, env=environment, stdout=file) as process:
        while process.returncode is None:  # the peak in getrusage would include this process's memory before exec
            with contextlib.suppress(OSError, StopIteration):  # the command has just exited
                peak_mib = max(peak_mib, peak_resident_mib(process.pid))
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(0.2)
    seconds, now = time.perf_counter() - began, os.times()
    if process.returncode:
        raise click.ClickException(f"the replay exited with code {process.returncode}: {output.read_text()[:2000]}")
    report = json.loads(output.read_text())
    return {name: report[name] for name in ("entries", "same", "decisions", "stored_token_requests")} | {
        "seconds": seconds,
        "command_cpu_s": now.children_user + now.children_system - own.children_user - own.children_system,
        "command_peak_mib": peak_mib,
        "node_cpu_s": cpu_s(pids) - node_cpu_s,
        "node_peak_mib": max(map(peak_resident_mib, pids)),
    }


def _format(result: dict[str, Any]) -> str:
    return "\n".join(
        [
            f"Replay of {result['entries']:,} generated entries against a cluster with {result['tokens']:,} tokens",
            f"  input    {result['file_mib']:.0f} MiB; the cluster decided {result['decisions']:,} distinct requests",
            f"  elapsed  {result['seconds']:.1f} s",
            f"  command  {result['command_cpu_s']:.1f} s of CPU, peak memory {result['command_peak_mib']:.0f} MiB",
            f"  node     {result['node_cpu_s']:.1f} s of CPU, peak memory {result['node_peak_mib']:.0f} MiB",
            f"Target: {_TARGET}.",
            result["machine"],
        ]
    )

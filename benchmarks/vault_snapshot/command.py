"""`holdfast-bench vault-snapshot`: runs `holdfast migrate vault-snapshot` against a new local cluster."""

import contextlib
import dataclasses
import hashlib
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import click

from holdfast.benchmarks.machine import describe
from holdfast.benchmarks.processes import cpu_s, peak_resident_mib
from holdfast.benchmarks.servers.contract import ServerError
from holdfast.benchmarks.servers.started_vault import StartedVault
from holdfast.client.local import LocalCluster

_TARGET = "100,000 secrets and 15,000 tokens in 120 s, with the command under 500 MiB"
_SAMPLES = 100


@click.command("vault-snapshot")
@click.option("--secrets", type=click.IntRange(1), default=100_000, show_default=True, help="KV secrets to import.")
@click.option("--tokens", type=click.IntRange(1), default=15_000, show_default=True, help="Service tokens to import.")
@click.option("--nodes", type=click.IntRange(1, 7), default=3, show_default=True, help="Nodes in the cluster.")
@click.option("--verify", is_flag=True, help="Also measure the verification of a cutover. Needs `vault` in PATH.")
@click.option("--format", "output_format", type=click.Choice(["text", "json"]), default="text", help="Output format.")
def vault_snapshot(secrets: int, tokens: int, nodes: int, output_format: str, *, verify: bool) -> None:
    """Measure the time and memory that the import of a Vault snapshot takes.

    The snapshot is generated in Vault's format, because filling a real Vault takes much longer than the import. After
    the import, a sample of the tokens must read a sample of the secrets. With --verify, the generated records are
    restored into a real Vault, whose own snapshot is imported and then verified with `migrate verify -snapshot`.
    """
    with tempfile.TemporaryDirectory(prefix="holdfast-bench-") as folder, contextlib.ExitStack() as stack:
        machine = describe(Path(folder))
        file = Path(folder, "vault.snap")
        try:
            vault = StartedVault(Path(folder, "vault"), 1, bulk_load=True) if verify else None
        except ServerError as error:
            raise click.ClickException(str(error)) from error
        if vault is not None:
            stack.callback(vault.close)
        unseal_key, token_ids = _generate(file, secrets, tokens, vault)
        with LocalCluster.create(Path(folder, "cluster"), nodes) as cluster:
            cluster.start()
            cluster.wait_listening()
            keys = cluster.initialize()
            for node in cluster.nodes:
                cluster.unseal(node, keys.shares)
            cluster.wait_serving()
            result: dict[str, Any] = {"secrets": secrets, "tokens": tokens, "nodes": nodes}
            result["file_mib"] = file.stat().st_size / 2**20
            result |= _measure(cluster, keys.root_token, ["vault-snapshot", str(file)], unseal_key, None)
            if vault is not None:
                arguments = ["verify", f"-snapshot={file}"]
                result["verification"] = _measure(cluster, keys.root_token, arguments, unseal_key, vault)
            result["machine"] = dataclasses.replace(machine, load_after=os.getloadavg()[0]).text()
            _check_samples(cluster, secrets, token_ids)
    click.echo(json.dumps(result) if output_format == "json" else _format(result))


def _generate(file: Path, secrets: int, tokens: int, server: StartedVault | None) -> tuple[str, list[str]]:
    """Write the snapshot, and return its unseal key and its tokens."""
    from holdfast.benchmarks.vault_snapshot.filled_vault import FilledVault
    from holdfast.benchmarks.vault_snapshot.generated_vault import GeneratedVault

    vault = GeneratedVault() if server is None else FilledVault(server)
    for number in range(secrets):
        vault.add_secret(_secret_path(number), [_secret_data(number)])
    token_ids = [vault.add_token() for _ in range(tokens)]
    file.write_bytes(vault.restore(_secret_path(0)) if isinstance(vault, FilledVault) else vault.to_bytes())
    return vault.unseal_key, token_ids


def _secret_path(number: int) -> str:
    return f"team-{number // 1000}/service-{number // 20}/secret-{number}"


def _secret_data(number: int) -> dict[str, str]:
    password = hashlib.sha256(str(number).encode()).hexdigest()
    return {"username": f"user-{number}", "password": password, "host": f"db-{number % 500}.example.net:5432"}


def _measure(
    cluster: LocalCluster, root_token: str, arguments: Sequence[str], unseal_key: str, vault: StartedVault | None
) -> dict[str, float]:
    """Run a subcommand of `holdfast migrate`, and return what it cost."""
    environment = {name: value for name, value in os.environ.items() if not name.startswith("HOLDFAST_")} | {
        "HOLDFAST_ADDR": ",".join(cluster.addresses),
        "HOLDFAST_CACERT": str(cluster.ca_file),
        "HOLDFAST_TOKEN": root_token,
    }
    command = [sys.executable, "-m", "holdfast.client.cli.main", "migrate", *arguments]
    if vault is not None:
        environment |= {"VAULT_ADDR": f"https://{vault.cluster.nodes[0].api_address}", "VAULT_TOKEN": vault.root_token}
        environment["VAULT_CACERT"] = str(vault.cluster.ca_file)
    vault_pids = [] if vault is None else vault.pids()
    vault_cpu_s = cpu_s(vault_pids)
    pids = [node.pid for node in cluster.nodes if node.pid]
    began, nodes_cpu_s, own = time.perf_counter(), cpu_s(pids), os.times()
    peak_mib = 0.0
    with subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stdout=sys.stderr) as process:
        assert process.stdin is not None
        with process.stdin:
            process.stdin.write(unseal_key.encode())
        while process.returncode is None:  # the peak in getrusage would include this process's memory before exec
            with contextlib.suppress(OSError, StopIteration):  # the command has just exited
                peak_mib = max(peak_mib, peak_resident_mib(process.pid))
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(0.2)
    if process.returncode:
        raise click.ClickException(f"`migrate {arguments[0]}` exited with code {process.returncode}")
    now = os.times()
    return {
        "seconds": time.perf_counter() - began,
        "command_cpu_s": now.children_user + now.children_system - own.children_user - own.children_system,
        "command_peak_mib": peak_mib,
        "nodes_cpu_s": cpu_s(pids) - nodes_cpu_s,
        "vault_cpu_s": cpu_s(vault_pids) - vault_cpu_s,
        "node_peak_mib": max(map(peak_resident_mib, pids)),
    }


def _check_samples(cluster: LocalCluster, secrets: int, token_ids: Sequence[str]) -> None:
    for sample in range(_SAMPLES):
        number = (secrets - 1) * sample // (_SAMPLES - 1)
        with cluster.client(token=token_ids[(len(token_ids) - 1) * sample // (_SAMPLES - 1)]) as client:
            if client.kv.get(_secret_path(number)).data != _secret_data(number):
                raise click.ClickException(f"secret {number} has the wrong data after the import")


def _format(result: dict[str, Any]) -> str:
    lines = [
        f"Import of a generated snapshot with {result['secrets']:,} secrets and {result['tokens']:,} tokens",
        f"  input    {result['file_mib']:.0f} MiB compressed; nodes in the cluster: {result['nodes']}",
        *_format_costs(result),
        f"Target: {_TARGET}.",
    ]
    if verification := result.get("verification"):
        vault = f"  Vault    {verification['vault_cpu_s']:.1f} s of CPU"
        lines += ["Verification", *_format_costs(verification), vault, "Target: no longer than the import."]
    return "\n".join([*lines, result["machine"]])


def _format_costs(costs: dict[str, Any]) -> list[str]:
    return [
        f"  elapsed  {costs['seconds']:.1f} s",
        f"  command  {costs['command_cpu_s']:.1f} s of CPU, peak memory {costs['command_peak_mib']:.0f} MiB",
        f"  nodes    {costs['nodes_cpu_s']:.1f} s of CPU in total, highest peak {costs['node_peak_mib']:.0f} MiB",
    ]

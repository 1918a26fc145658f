"""`holdfast-bench browse`: the time to the first results when a user opens a large folder or searches a mount.

It uses Vault's HTTP API, as the web UI does, with a token that has an ordinary policy.
"""

import json
import ssl
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from http.client import HTTPSConnection
from typing import Any
from urllib.parse import urlencode

import click

from holdfast.benchmarks import sample_secrets
from holdfast.benchmarks.processes import cpu_s
from holdfast.benchmarks.runner import open_runner
from holdfast.benchmarks.servers.contract import ServerError
from holdfast.benchmarks.servers.holdfast import StartedHoldfast
from holdfast.client import Client

TARGET_S = 1.0

_IMPORT_BATCH = 250
_POLICY = 'path "secret/metadata/*" { capabilities = ["read", "list"] }'


@dataclass(frozen=True)
class Case:
    """A list or search. has_target: whether its first results are due within TARGET_S."""

    name: str
    folder: str
    parameters: dict[str, Any]
    has_target: bool = True


CASES = (
    Case("first page of a folder of 10,000", sample_secrets.folder(0), {"limit": 200}),
    Case("search: every name matches", "", {"search": "app"}),
    Case("search: 1 name in 100 matches", "", {"search": "42-db"}),
    Case("search: 1 name in 10,000 matches", "", {"search": "4242-db"}),
    Case("search in metadata: 1 secret in 100 matches", "", {"search": "owner=group-42", "search_in": "metadata"}),
    Case("search: no name, and the metadata of 1 secret in 100 matches", "", {"search": "group-42"}),
    Case("search without a match, to the end", "", {"search": "absent"}, has_target=False),
)


@dataclass(frozen=True)
class Timing:
    """The elapsed time, the serving node's CPU time and the requests until the first results or the last page."""

    seconds: float
    cpu_s: float
    requests: int


@click.command()
@click.option(
    "--secrets",
    default=100_000,
    show_default=True,
    type=click.IntRange(sample_secrets.IN_A_FOLDER),
    help="The number of secrets, in folders of 10,000.",
)
@click.option("--nodes", default=3, show_default=True, help="The number of nodes in the cluster.")
def browse(secrets: int, nodes: int) -> None:
    """Measure how soon a folder of 10,000 secrets and a search over all secrets show their first results.

    The nodes are restarted after loading, so the folder is not cached.

    \b
    Example:
      holdfast-bench browse --secrets 100000
    """
    with open_runner() as runner:
        server = runner.start(partial(StartedHoldfast, nodes=nodes))
        token = _load(server, secrets)
        server.restart()
        click.echo("| | first results, s | node CPU, s | requests | target: 1 s |\n" + "|---" * 5 + "|")
        for case in CASES:
            timing = _measure(server, token, case)
            verdict = ("met" if timing.seconds <= TARGET_S else "MISSED") if case.has_target else "-"
            click.echo(f"| {case.name} | {timing.seconds:.2f} | {timing.cpu_s:.2f} | {timing.requests} | {verdict} |")
        click.echo(f"\n{secrets:,} secrets, {nodes} nodes. Machine: {runner.describe_machine().text()}.")


def _load(server: StartedHoldfast, secrets: int) -> str:
    """Import the secrets, each with custom metadata. Return a token that may list them and read their metadata."""

    def entry(number: int) -> dict[str, Any]:
        return {
            "path": f"{sample_secrets.path(number)}-db",
            "versions": [{"version": 1, "data": sample_secrets.content(number)}],
            "custom_metadata": {"owner": f"group-{number % 100:02}"},
        }

    with Client(server.admin) as client, ThreadPoolExecutor(2) as threads:

        def load_batch(start: int) -> None:
            numbers = range(start, min(start + _IMPORT_BATCH, secrets))
            client.logical.write("secret/import", {"secrets": [entry(number) for number in numbers]})

        list(threads.map(load_batch, range(0, secrets, _IMPORT_BATCH)))
        client.logical.write("sys/policies/acl/browse", {"policy": _POLICY})
        return str((client.logical.write("auth/token/create", {"policies": ["browse"]}).auth or {})["client_token"])


def _measure(server: StartedHoldfast, token: str, case: Case) -> Timing:
    pids = server.pids()[:1]
    began, began_cpu_s, requests = time.perf_counter(), cpu_s(pids), 0
    for page in _pages(server, token, case.folder, case.parameters):
        requests += 1
        if page.get("keys") or page.get("matches"):
            break
    else:
        if case.has_target:
            raise ServerError(f'"{case.name}" returned no results, although the loaded secrets match it')
    return Timing(time.perf_counter() - began, cpu_s(pids) - began_cpu_s, requests)


def _pages(server: StartedHoldfast, token: str, folder: str, parameters: dict[str, Any]) -> Iterator[dict[str, Any]]:
    """Yield the pages of a search, or the first page of a list, from the first node."""
    tls = ssl.create_default_context(cafile=str(server.cluster.ca_file))
    with closing(HTTPSConnection(server.cluster.addresses[0], context=tls, timeout=60)) as connection:
        query = {"list": "true", **parameters}
        while True:
            connection.request(
                "GET", f"/v1/secret/metadata/{folder}?{urlencode(query)}", headers={"X-Vault-Token": token}
            )
            response = connection.getresponse()
            body = json.load(response)
            if response.status != 200:
                raise ServerError(f"the request failed with status {response.status}: {body.get('errors')}")
            yield body["data"]
            if not body["data"].get("next"):
                return
            query["after"] = body["data"]["next"]

"""`holdfast-bench agent`: the agent's memory, and the time from a KV change to its file, beside Vault Agent."""

import json
import os
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

import click

from holdfast.benchmarks import results_page
from holdfast.benchmarks.processes import anonymous_mib, others_cpu_s, resident_mib
from holdfast.benchmarks.runner import open_runner, timed
from holdfast.benchmarks.servers.contract import ServerError
from holdfast.benchmarks.servers.holdfast import StartedHoldfast
from holdfast.client import Client

TEMPLATES = 200
SECONDS = 35.0
"""Longer than a request's timeout, so that the hanging input also fails and is retried."""

_POLLING_S = 5
"""Vault Agent's `static_secret_render_interval`. It has no watch, and its default is five minutes."""

_PAUSE_S = 0.25
_WAIT_S = 60.0


@dataclass(frozen=True, kw_only=True)
class _Result:
    resident_mib: float
    anonymous_mib: float
    delays_ms: Sequence[float]

    def format_delays(self) -> str:
        return f"{statistics.median(self.delays_ms):,.0f}; {max(self.delays_ms):,.0f} ({len(self.delays_ms)} changes)"


@click.command(context_settings={"show_default": True})
@click.option("--templates", default=TEMPLATES, type=click.IntRange(1), help="Each has its own KV version 2 secret.")
@click.option("--seconds", default=SECONDS, type=click.FloatRange(0.1), help="How long each agent is measured.")
@click.option(
    "--write", "page_file", type=click.Path(path_type=Path, dir_okay=False), help="Replace this results page's section."
)
def agent(*, templates: int, seconds: float, page_file: Path | None) -> None:
    """Measure the agent's memory and its delay while a database hangs, beside Vault Agent. Needs `vault` in PATH.

    Example: holdfast-bench agent --templates 20 --seconds 5
    """
    with open_runner() as run:
        vault = shutil.which("vault")
        if vault is None:
            raise ServerError("there is no `vault` command in PATH to run Vault Agent from")
        server = run.start(partial(StartedHoldfast, nodes=1, vault_mode=True))
        began_s = time.monotonic()
        others_before_s = others_cpu_s()
        with timed("holdfast agent"):
            own = _measure(server, "holdfast", [sys.executable, "-m", "holdfast.client.cli.main"], templates, seconds)
        with timed("vault agent"):
            baseline = _measure(server, "vault", [vault], templates, seconds)
        other_cores = max(0.0, others_cpu_s() - others_before_s) / (time.monotonic() - began_s)
        machine = replace(run.describe_machine(), other_cores=other_cores)
    share = own.resident_mib / baseline.resident_mib
    rows = [
        "| measure | target | Holdfast | Vault Agent |",
        "|---|---|---|---|",
        f"| resident memory, MiB | under half | {own.resident_mib:.0f} ({share:.0%}) | {baseline.resident_mib:.0f} |",
        f"| the same without mapped files, MiB | | {own.anonymous_mib:.0f} | {baseline.anonymous_mib:.0f} |",
        f"| a write to its file: p50; max, ms | under 1,000 | {own.format_delays()} | {baseline.format_delays()} |",
    ]
    paragraphs = [
        "## Agent",
        results_page.BUSY if machine.shared else "",
        "" if (templates, seconds) == (TEMPLATES, SECONDS) else results_page.OTHER_CONDITIONS,
        (
            f"Written by `holdfast-bench agent`: {templates:,} templates with a KV version 2 secret each, after one"
            f" whose database never responds. Each agent runs for {seconds:g} s against the same Holdfast node. Vault"
            f" Agent polls every {_POLLING_S} s. Times include the write, and memory is the highest sample.\n"
            f"Machine, shared by the node and the agent: {machine.text()}.\n"
            f"Measured {run.began} at commit {run.commit}, once."
        ),
        "\n".join(rows),
    ]
    text = "\n\n".join(filter(None, paragraphs))
    click.echo(text)
    if page_file is not None:
        results_page.write(page_file, text)


def _measure(server: StartedHoldfast, name: str, program: Sequence[str], templates: int, seconds: float) -> _Result:
    with (
        Client(server.admin) as admin,
        socket.create_server(("127.0.0.1", 0)) as silent,
        tempfile.TemporaryDirectory(prefix="holdfast-bench-") as folder,
    ):
        home = Path(folder)
        _mount_database(admin, name, silent.getsockname()[1])
        _configure(admin, name, home, templates)
        with _started(server, program, home) as pid:
            _wait_until(lambda: all((home / str(number)).exists() for number in range(templates)), home)
            delays_ms: list[float] = []
            resident = anonymous = 0.0
            end_s = time.monotonic() + seconds
            while not delays_ms or time.monotonic() < end_s:
                time.sleep(_PAUSE_S)
                delays_ms.append(_time_change(admin, home, len(delays_ms) % templates))
                resident = max(resident, resident_mib([pid]))
                anonymous = max(anonymous, anonymous_mib([pid]))
        silent.settimeout(_WAIT_S)
        try:
            silent.accept()[0].close()
        except TimeoutError:
            raise ServerError("no request reached the hanging database") from None
    return _Result(resident_mib=resident, anonymous_mib=anonymous, delays_ms=delays_ms)


def _mount_database(admin: Client, mount: str, port: int) -> None:
    connection = {
        "plugin_name": "postgresql-database-plugin",
        "connection_url": f"postgresql://bench@127.0.0.1:{port}/postgres?sslmode=disable",
        "allowed_roles": "*",
        "verify_connection": False,
    }
    admin.logical.write(f"sys/mounts/{mount}", {"type": "database"})
    admin.logical.write(f"{mount}/config/silent", connection)
    admin.logical.write(f"{mount}/roles/app", {"db_name": "silent", "creation_statements": ['CREATE ROLE "{{name}}"']})


def _configure(admin: Client, name: str, home: Path, templates: int) -> None:
    policy = "\n".join(f'path "{path}/*" {{ capabilities = ["read"] }}' for path in (name, "secret/data/agent"))
    admin.logical.write(f"sys/policies/acl/{name}", {"policy": policy})
    auth = admin.logical.write("auth/token/create", {"policies": [name]}).auth or {}
    (home / "token").write_text(auth["client_token"])
    blocks = ['auto_auth { method "token_file" { config = { token_file_path = "token" } } }']
    if name == "vault":
        blocks.append(f'template_config {{ static_secret_render_interval = "{_POLLING_S}s" }}')
    contents = {"database": f'{{{{ (secret "{name}/creds/app").Data.password }}}}'}
    for number in range(templates):
        admin.kv.put(f"agent/{number}", {"value": "first"})
        contents[str(number)] = f'{{{{ (secret "secret/data/agent/{number}").Data.data.value }}}}'
    for destination, text in contents.items():
        blocks.append(f'template {{\ndestination = "{destination}"\ncontents = {json.dumps(text)}\n}}')
    (home / "agent.hcl").write_text("\n".join(blocks))


@contextmanager
def _started(server: StartedHoldfast, program: Sequence[str], home: Path) -> Iterator[int]:
    environment = {
        "HOME": str(home),
        "PATH": os.environ["PATH"],
        "CHECKPOINT_DISABLE": "1",
        "VAULT_ADDR": f"https://{server.cluster.addresses[0]}",
        "VAULT_CACERT": str(server.cluster.ca_file.resolve()),
    }
    command = [*program, "agent", "-config=agent.hcl"]
    with (
        (home / "log").open("w") as log,
        subprocess.Popen(command, cwd=home, env=environment, stdout=log, stderr=log) as process,
    ):
        try:
            yield process.pid
        finally:
            process.kill()


def _time_change(admin: Client, home: Path, number: int) -> float:
    began_s = time.monotonic()
    admin.kv.put(f"agent/{number}", {"value": str(began_s)})
    _wait_until(lambda: (home / str(number)).read_text() == str(began_s), home)
    return 1000 * (time.monotonic() - began_s)


def _wait_until(is_written: Callable[[], bool], home: Path) -> None:
    deadline_s = time.monotonic() + _WAIT_S
    while not is_written():
        if time.monotonic() > deadline_s:
            raise ServerError(f"a file was not written within {_WAIT_S:.0f} s: {(home / 'log').read_text()[-1000:]}")
        time.sleep(0.005)

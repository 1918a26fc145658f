"""Runs the tutorials in a private network, and compares each block's output with the `text` block after it.

`<!-- try: NAME -->` before a block selects how it runs: `background`, `repeat` until the output matches, or the name of
a function that replaces it. Exported variables carry over between blocks.
"""

import os
import shlex
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import pytest
from support.moto_server import ENVIRONMENT, moto_server
from support.page_shell import PageShell
from support.pods import private_network
from support.prerequisites import require
from support.running import eventually, eventually_passes
from support.tutorial_steps import check_output, steps

pytestmark = [pytest.mark.slow, pytest.mark.requires("root", "ip")]


class Tutorial:
    """A reader's terminal, and the processes that they started."""

    def __init__(self, home: Path, stack: ExitStack) -> None:
        self.home, self.stack = home, stack
        path = f"{home}/bin:{Path(sys.executable).parent}:{os.environ['PATH']}"
        self.shell = PageShell(home, "", {"HOME": str(home), "PATH": path})
        self.replacements: dict[str, str] = {}
        (home / "exports").touch()
        (home / "bin").mkdir()

    def start(self, command: str) -> subprocess.Popen[bytes]:
        process = subprocess.Popen(["bash", "-c", f"exec {command}"], cwd=self.home, env=self.shell.environment)
        self.stack.callback(process.wait)
        self.stack.callback(process.terminate)
        return process

    def follow(self, page: str, stand_ins: Mapping[str, Callable[[], None]]) -> None:
        for mode, code, expected in steps(page, self.replacements):
            if not mode:
                self.check(code, expected)
            elif mode == "repeat":
                eventually_passes(partial(self.check, code, expected), code)
            elif mode == "background":
                self.start(code)
            else:
                self.shell.run(f"bash -n -c {shlex.quote(code)}")
                stand_ins[mode]()

    def check(self, code: str, expected: str) -> None:
        check_output(self.shell.run(f". ./exports\n{code}\nexport -p > exports"), expected)


@pytest.fixture
def tutorial(tmp_path: Path) -> Iterator[Tutorial]:
    with private_network(), ExitStack() as stack:
        yield Tutorial(tmp_path, stack)


def is_listening(address: str) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((address, 8200)) == 0


@pytest.mark.requires("curl")
def test_first_application_tutorial(tutorial: Tutorial) -> None:
    tutorial.follow("first-application", {})


@pytest.mark.exhaustive
@pytest.mark.requires("curl", "jq")
def test_production_cluster_tutorial(tutorial: Tutorial) -> None:
    home, addresses = tutorial.home, {n: f"10.0.0.{n}" for n in (1, 2, 3)}
    nodes: list[subprocess.Popen[bytes]] = []

    def start_nodes() -> None:
        for node in nodes:
            node.kill()
            node.wait()
        nodes[:] = [tutorial.start(f"holdfastd --config node-{n}/node.yaml") for n in addresses]
        for node in nodes:
            tutorial.stack.callback(node.kill)
        eventually(lambda: all(map(is_listening, addresses.values())), "the nodes listen")

    for address in addresses.values():
        tutorial.shell.run(f"{require('ip')} address add {address}/32 dev lo")
    aws = tutorial.stack.enter_context(moto_server())
    tutorial.shell.environment |= ENVIRONMENT | {"AWS_ENDPOINT_URL": aws.endpoint}
    tutorial.replacements = {
        "/etc/holdfast": f"{home}/node-$n",
        "/var/lib/holdfast": f"{home}/data-$n",
        "/var/log/holdfast": str(home),
    }
    tutorial.follow("production-cluster", {"start-nodes": start_nodes})

    # What the page's last section relies on: the DNS name in the certificates, and the metrics port.
    metrics = "curl -fsS --cacert certs/ca.crt --connect-to ::10.0.0.1: https://$DNS_NAME:8202/metrics"
    tutorial.check(metrics, "holdfast_sealed… 0…")
    # In a new terminal, restore the scheduled snapshot.
    output = tutorial.shell.run("""
        . ./env.sh
        holdfast policy write later - <<< 'path "a" { capabilities = ["read"] }' > /dev/null
        holdfast operator raft snapshot restore -yes scheduled.hfsnap > /dev/null
        holdfast policy list
    """)
    assert {"default", "later"} & set(output.split()) == {"default"}

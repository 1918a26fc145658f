"""Tab completion in a real interactive bash, against a real cluster."""

import os
import pty
import select
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from support.processes.running import Running

DEADLINE_S = 60.0
PRESSED_AGAIN_S = 4.0
"""Completion may time out on a busy machine, so Tab is pressed again after this time."""

BELL = "\a"
"""The shell's output for a failed completion. It appears between the typed text and a later completion."""


class Bash:
    """An interactive shell at the other end of a terminal."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self._shown = ""

    def send(self, text: str) -> None:
        os.write(self._descriptor, text.encode())

    def shows(self, text: str, *, pressing: str = "") -> None:
        """Wait until `text` appears, and discard the earlier output."""
        end = time.monotonic() + DEADLINE_S
        again = time.monotonic() + PRESSED_AGAIN_S
        while text not in self._shown:
            assert time.monotonic() < end, (text, self._shown)
            if select.select([self._descriptor], [], [], 0.1)[0]:
                self._shown += os.read(self._descriptor, 65536).decode().replace(BELL, "")
            elif pressing and time.monotonic() > again:
                self.send(pressing)
                again = time.monotonic() + PRESSED_AGAIN_S
        self._shown = ""

    def completes(self, typed: str, into: str) -> None:
        """Assert that Tab completes the typed text to `into`, then clear the line."""
        self.send(f"{typed}\t")
        self.shows(into, pressing="\t")
        self.send("\x15")


@contextmanager
def bash(environment: dict[str, str]) -> Iterator[Bash]:
    # After pty.fork(), gRPC's fork handlers could crash the child before it runs the shell.
    descriptor, terminal = pty.openpty()
    command = ["setsid", "--ctty", "bash", "--norc", "-i"]
    process = subprocess.Popen(command, env=environment, stdin=terminal, stdout=terminal, stderr=terminal)
    os.close(terminal)
    try:
        yield Bash(descriptor)
    finally:
        process.kill()
        process.wait()
        os.close(descriptor)


def test_tab_completion_queries_cluster(running: Running, tmp_path: Path) -> None:
    with running.client() as client:
        client.kv.put("myapp/db", {"a": "1"})
        client.logical.write("sys/namespaces/completed")
        client.kv.put("our team/it's $5", {"a": "found"})
        client.logical.write("sys/policies/acl/web-app", {"policy": 'path "x" { capabilities = ["read"] }'})
    kept = {name: value for name, value in os.environ.items() if not name.startswith(("HOLDFAST", "VAULT"))}
    environment = kept | {
        "HOME": str(tmp_path),
        "HOLDFAST_ADDR": running.cluster.nodes[0].api_address,
        "HOLDFAST_CACERT": str(running.cluster.ca_file),
        "HOLDFAST_TOKEN": running.token,
        "INPUTRC": "/dev/null",
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
        "PS1": "ready ",
        "TERM": "dumb",
    }
    with bash(environment) as shell:
        shell.send("stty columns 200; source <(holdfast completion bash); echo lo''aded\n")
        shell.shows("loaded")
        shell.completes("holdfast kv ge", "holdfast kv get ")
        shell.completes("holdfast kv get secret/mya", "secret/myapp/")
        shell.completes("holdfast kv get -mount=sec", "-mount=secret ")
        shell.completes("holdfast kv get -namespace=comp", "-namespace=completed ")
        shell.completes("holdfast policy read web", "web-app ")
        shell.completes("holdfast operator raft remove-peer no", "node-")
        shell.completes("holdfast operator raft remove-peer node-2", "node-2 ")
        shell.send("holdfast kv get -field=a secret/our\\ team/\t")
        shell.shows("it\\'s\\ \\$5 ", pressing="\t")
        shell.send("\n")
        shell.shows("found")

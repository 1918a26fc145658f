"""Runs a command of the `vault` program against a node, in the background."""

import contextlib
import subprocess
from collections.abc import Iterator
from pathlib import Path

from support.processes.running import Running
from support.servers.vault_server import vault_command

from holdfast.client.local.node import LocalNode


@contextlib.contextmanager
def run_vault(running: Running, node: LocalNode, home: Path, token: str, *arguments: str) -> Iterator[Path]:
    """Yield the file with the output of a long-running command."""
    environment = {
        "HOME": str(home),
        "VAULT_ADDR": f"https://{node.api_address}",
        "VAULT_CACERT": str(running.cluster.ca_file.resolve()),
        "VAULT_TOKEN": token,
    }
    output = home / "output"
    with output.open("w") as file:
        process = subprocess.Popen([vault_command(), *arguments], env=environment, cwd=home, stdout=file, stderr=file)
    try:
        yield output
    finally:
        process.kill()
        process.wait()

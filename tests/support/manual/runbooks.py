"""Runs the marked shell blocks of the pages in docs/operations, as an operator types them."""

import os
import re
import subprocess
import sys
import textwrap
from pathlib import Path

from support.processes.running import Running

from holdfast.client.local.node import LocalNode

PAGES = Path(__file__).resolve().parents[3] / "docs/operations"


def block(name: str, page: str = "failover") -> str:
    text = (PAGES / f"{page}.md").read_text()
    return textwrap.dedent(re.findall(rf"<!-- try: {name} -->\n *```sh\n(.*?) *```", text, re.DOTALL)[0])


class Terminal:
    """A directory with the files that the pages assume."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder

    def add(self, name: str, running: Running, node: LocalNode, token: str) -> None:
        settings = {"ADDR": node.api_address, "CACERT": running.cluster.ca_file, "TOKEN": token}
        (self.folder / f"{name}.env").write_text("".join(f"export HOLDFAST_{k}={v}\n" for k, v in settings.items()))
        (self.folder / f"{name}-keys.txt").write_text("\n".join(running.shares) + "\n")

    def run(self, lines: str, *, code: int = 0) -> str:
        functions = block("replication", "replication") + block("setup", "operation-token")
        path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        done = subprocess.run(
            ["bash", "-e", "-o", "pipefail", "-c", functions + lines],
            cwd=self.folder,
            env=os.environ | {"PATH": path, "HOME": str(self.folder), "AUDIT_DIR": str(self.folder)},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=300,
            check=False,
        )
        assert done.returncode == code, done.stdout
        return done.stdout

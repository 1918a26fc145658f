"""Runs the examples in docs/reference/python.md verbatim."""

import os
import re
import subprocess
import sys
from pathlib import Path

from support.manual.administrator import administrator
from support.processes.running import Running

PAGE = Path(__file__).resolve().parents[3] / "docs/reference/python.md"


def example(name: str) -> str:
    found = re.search(rf"<!-- try: {name} -->\n```python\n(.*?)```", PAGE.read_text(), re.DOTALL)
    assert found, f"{PAGE.name} has no example '{name}'"
    return found[1]


def test_documented_python_examples_run(running: Running) -> None:
    with running.client() as client, administrator(running) as token:
        environment = {
            **os.environ,
            "HOLDFAST_ADDR": running.cluster.nodes[0].api_address,
            "HOLDFAST_CACERT": str(running.cluster.ca_file),
            "HOLDFAST_TOKEN": token,
        }
        client.kv.put("myapp/db", {"password": "s3cr3t"})
        for name, printed in (("watch", "written myapp/db"), ("cache", "kept=999, asked=1"), ("together", "50")):
            process = subprocess.Popen(
                [sys.executable, "-c", example(name)],
                env=environment,
                text=True,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
            )
            try:
                while process.poll() is None and name == "watch":
                    client.kv.put("myapp/db", {"password": "s3cr3t"})
                output, _ = process.communicate(timeout=60)
            finally:
                process.kill()
            assert process.returncode == 0, output
            assert printed in output

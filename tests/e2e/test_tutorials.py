"""Runs the first tutorial in a private network, and compares each block's output with the `text` block after it.

`<!-- try: NAME -->` before a block selects how it runs: `background`, or `repeat` until the output matches.
Exported variables carry over between blocks.
"""

import os
import subprocess
import sys
from collections.abc import Iterable, Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import pytest
from support.manual.administrator import build_login_script
from support.manual.logins import as_root
from support.manual.page_shell import PageShell
from support.manual.tutorial_steps import check_output, steps
from support.processes.pods import private_network
from support.processes.running import eventually_passes

pytestmark = [pytest.mark.slow, pytest.mark.requires("root", "ip")]

READ_SECRET = 'curl -s -o /dev/null -w "%{http_code}" "$HOLDFAST_ADDR/v1/secret/data/shop/prod" -H "X-Vault-Token: "'


class Tutorial:
    """A reader's terminal, and the processes that they started."""

    def __init__(self, home: Path, stack: ExitStack) -> None:
        self.home, self.stack = home, stack
        path = f"{home}/bin:{Path(sys.executable).parent}:{os.environ['PATH']}"
        self.shell = PageShell(home, "", {"HOME": str(home), "PATH": path})
        (home / "exports").touch()
        (home / "bin").mkdir()

    def start(self, command: str) -> subprocess.Popen[bytes]:
        process = subprocess.Popen(["bash", "-c", f"exec {command}"], cwd=self.home, env=self.shell.environment)
        self.stack.callback(process.wait)
        self.stack.callback(process.terminate)
        return process

    def follow(self, blocks: Iterable[tuple[str, str, str]]) -> None:
        for mode, code, expected in blocks:
            if not mode:
                self.check(code, expected)
            elif mode == "repeat":
                eventually_passes(partial(self.check, code, expected), code)
            else:
                assert mode == "background"
                self.start(code)

    def check(self, code: str, expected: str) -> None:
        check_output(self.shell.run(f". ./exports\n{code}\nexport -p > exports"), expected)


@pytest.fixture
def tutorial(tmp_path: Path) -> Iterator[Tutorial]:
    with private_network(), ExitStack() as stack:
        yield Tutorial(tmp_path, stack)


@pytest.mark.requires("curl")
def test_first_application_tutorial(tutorial: Tutorial) -> None:
    """The reader is an administrator, and the application outlives their login."""
    start, connect, *rest = steps("first-application", {})
    with as_root("getting-started/first-application", "root"):
        tutorial.follow([start, connect])
    tutorial.check(build_login_script(), "…")
    tutorial.follow(rest)
    tutorial.check("holdfast write auth/token/renew-self increment=1s", "…")
    eventually_passes(partial(tutorial.check, READ_SECRET + "$HOLDFAST_TOKEN", "403"), "the login expires")
    tutorial.check("env -u HOLDFAST_TOKEN python3 app.py", "The theme is dark")

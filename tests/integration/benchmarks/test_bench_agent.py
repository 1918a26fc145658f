"""`holdfast-bench agent` on a real node. It checks the files itself, and no time is asserted."""

import os
from pathlib import Path

import pytest
from click.testing import CliRunner
from support.servers.vault_server import vault_command

from holdfast.benchmarks.agent import agent


@pytest.mark.slow
@pytest.mark.exhaustive
def test_both_agents_are_measured(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(Path(vault_command()).parent), prepend=os.pathsep)
    result = CliRunner().invoke(agent, ["--templates", "3", "--seconds", "1"], catch_exceptions=False)
    assert result.exit_code == 0, result.output
    assert result.stdout.count(" changes)") == 2

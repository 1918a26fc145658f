"""`holdfast operator upgrade-check -ask` takes its token from a pipe or a prompt, and from nowhere else."""

import sys
from pathlib import Path

import pytest
from support.processes.command import Holdfast
from support.processes.running import Running
from support.processes.terminal import run_in_terminal

CHECK = "operator upgrade-check -ask"
PASSED = "Nothing that was checked would stop a node from serving."


def test_piped_token_replaces_the_variable(holdfast: Holdfast, running: Running) -> None:
    weak = holdfast("token create -policy=default -field=token")
    assert PASSED in holdfast(CHECK, stdin=f"{running.token}\n", HOLDFAST_TOKEN=weak)
    assert "sudo on sys/feature-level" in holdfast(CHECK, stdin=weak, code=2)


def test_piped_token_replaces_that_of_the_context(running: Running) -> None:
    holdfast = Holdfast(running, HOLDFAST_ADDR="", HOLDFAST_CACERT="", HOLDFAST_TOKEN="")
    holdfast(f"context set local -address={running.cluster.addresses[0]} -ca-cert={running.cluster.ca_file}")
    holdfast("context use local")
    assert PASSED in holdfast(CHECK, stdin=running.token)


@pytest.mark.parametrize("piped", ["", "\n", " \n"])
def test_empty_pipe_selects_no_other_token(holdfast: Holdfast, piped: str) -> None:
    assert "-ask got no token" in holdfast(CHECK, stdin=piped, code=1)


def test_token_flag_is_rejected_beside_it(holdfast: Holdfast, running: Running) -> None:
    assert "not both" in holdfast(CHECK, f"-token={running.token}", stdin=running.token, code=1)


def test_prompt_does_not_show_the_token(running: Running, tmp_path: Path) -> None:
    program = str(Path(sys.executable).with_name("holdfast"))
    target = [f"-address={running.cluster.addresses[0]}", f"-ca-cert={running.cluster.ca_file}"]
    answers = [("Token (will be hidden): ", running.token)]
    code, shown = run_in_terminal([program, *CHECK.split(), *target], {"HOME": str(tmp_path)}, answers)
    assert (code, PASSED in shown, running.token in shown) == (0, True, False), shown

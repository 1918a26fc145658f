"""`holdfast run` preserves a program's signals, file descriptors and exit status.

A child of the agent inherits the agent's ignored signals.
"""

import os
import shlex
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from support.processes.running import Running, eventually
from support.processes.terminal import run_in_terminal

KINDS = pytest.mark.parametrize("kind", [[], ["-on-change=restart"]], ids=["in its place", "below it"])


@pytest.fixture(autouse=True)
def _secrets(running: Running) -> None:
    with running.client() as client:
        client.kv.put("run/like", {"password": "one"})


def environment_of(running: Running, home: Path) -> dict[str, str]:
    return {
        **os.environ,
        "HOME": str(home),
        "HOLDFAST_CACERT": str(running.cluster.ca_file),
        "HOLDFAST_TOKEN": running.token,
        "HOLDFAST_ADDR": ",".join(running.cluster.addresses),
    }


@contextmanager
def started(running: Running, home: Path, *words: str, before: tuple[str, ...] = ()) -> Iterator[subprocess.Popen[str]]:
    command = [*before, sys.executable, "-m", "holdfast.client.cli.main", "run", "-secret=secret/run/like", *words]
    with subprocess.Popen(
        command,
        env=environment_of(running, home),
        text=True,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
    ) as process:
        try:
            yield process
        finally:
            process.kill()


@KINDS
@pytest.mark.parametrize("before", [(), ("nohup",)], ids=["plain", "nohup"])
def test_program_inherits_ignored_signals(
    running: Running, tmp_path: Path, kind: list[str], before: tuple[str, ...]
) -> None:
    plain = [*before, "grep", "SigIgn", "/proc/self/status"]
    expected = subprocess.run(plain, text=True, capture_output=True, check=True, stdin=subprocess.DEVNULL).stdout
    with started(running, tmp_path, *kind, "--", "grep", "SigIgn", "/proc/self/status", before=before) as process:
        assert process.communicate(timeout=60)[0] == expected


@KINDS
def test_program_inherits_file_descriptors(running: Running, tmp_path: Path, kind: list[str]) -> None:
    shell = ("bash", "-c", 'exec "$@" 9< <(echo given)', "-")
    with started(running, tmp_path, *kind, "--", "cat", "/dev/fd/9", before=shell) as process:
        assert process.communicate(timeout=60)[0] == "given\n"


ECHO = """
import os, select, signal
signal.alarm(60)
signal.signal(signal.{0}, lambda *_: os.write(1, b"got it\\n"))  # print raises if it interrupts another print
os.write(1, b"ready\\n")
while not select.select([0], [], [], 0.05)[0]:  # a signal just before a blocking call is handled only when it returns
    pass
"""


@KINDS
@pytest.mark.parametrize("name", ["SIGUSR1", "SIGUSR2", "SIGHUP", "SIGWINCH"])
def test_signals_are_forwarded_to_program(running: Running, tmp_path: Path, kind: list[str], name: str) -> None:
    with started(running, tmp_path, *kind, "--", sys.executable, "-c", ECHO.format(name)) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == "ready\n"
        process.send_signal(getattr(signal, name))
        assert process.stdout.readline() == "got it\n"
        process.communicate("", timeout=60)
        assert process.returncode == 0


@KINDS
def test_run_exits_with_signal_of_program(running: Running, tmp_path: Path, kind: list[str]) -> None:
    with started(running, tmp_path, *kind, "--", "sh", "-c", "kill -TERM $$") as process:
        assert process.wait(60) == -signal.SIGTERM


@KINDS
def test_program_exits_when_run_is_killed(running: Running, tmp_path: Path, kind: list[str]) -> None:
    program = "import os; print(os.getpid(), flush=True)" + ECHO.format("SIGUSR1")
    with started(running, tmp_path, *kind, "--", sys.executable, "-c", program) as process:
        assert process.stdout is not None
        number = int(process.stdout.readline())
        assert process.stdout.readline() == "ready\n"
        process.send_signal(signal.SIGUSR1)  # forwarded only after the program is registered with the watcher
        assert process.stdout.readline() == "got it\n"
        process.kill()
        eventually(lambda: _is_dead(number), "the program ends", 30)  # sooner than its alarm would end it


def _is_dead(number: int) -> bool:
    try:
        return ") Z " in Path(f"/proc/{number}/stat").read_text()
    except FileNotFoundError, ProcessLookupError:
        return True


def test_agent_child_inherits_ignored_signals(running: Running, tmp_path: Path) -> None:
    (tmp_path / "agent.hcl").write_text("""
env_template "A" { contents = "x" }
exec { command = ["grep", "SigIgn", "/proc/self/status"] }
""")
    command = [sys.executable, "-m", "holdfast.client.cli.main", "agent", f"-config={tmp_path}/agent.hcl"]
    done = subprocess.run(
        ["nohup", *command],
        env=environment_of(running, tmp_path),
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=True,
    )
    plain = subprocess.run(["nohup", "grep", "SigIgn", "/proc/self/status"], capture_output=True, text=True, check=True)
    assert done.stdout == plain.stdout


def at_a_shell(
    running: Running, home: Path, kind: list[str], program: list[str], answers: list[tuple[str, str]]
) -> tuple[int, str]:
    """Run a program in an interactive shell whose prompt is "next: ", and return the result."""
    environment = {**environment_of(running, home), "PS1": "next: ", "LC_ALL": "C", "TERM": "dumb"}
    words = ["-m", "holdfast.client.cli.main", "run", "-secret=secret/run/like", *kind, "--", *program]
    shell = ["setsid", "-cw", "bash", "--norc", "--noprofile", "-i"]
    return run_in_terminal(
        shell, environment, [("next: ", shlex.join([sys.executable, *words])), *answers, ("went 2 on", "exit")]
    )


@KINDS
def test_shell_sees_program_suspend_itself(running: Running, tmp_path: Path, kind: list[str]) -> None:
    program = ["sh", "-c", "kill -STOP $$; echo went $((1 + 1)) on"]
    code, shown = at_a_shell(running, tmp_path, kind, program, [("Stopped", "fg")])
    assert (code, "went 2 on" in shown) == (0, True), shown


TIDIES = """
import os, signal, sys, time
def stop(*_):
    print("tidy?", flush=True)
    while sys.stdin.readline() != "tidied\\n":
        pass
    os.kill(os.getpid(), signal.SIGSTOP)
    print("went 2 on", flush=True)
    os._exit(0)
signal.signal(signal.SIGTSTP, stop)
os.write(1, b"ready\\n")  # the handler must not interrupt a print
while True:
    time.sleep(0.05)  # signal.pause() misses a signal that arrives just before it
"""


@KINDS
def test_program_owns_terminal_until_it_stops(running: Running, tmp_path: Path, kind: list[str]) -> None:
    (tmp_path / "tidies.py").write_text(TIDIES)
    program = [sys.executable, str(tmp_path / "tidies.py")]
    answers = [("ready", "\x1a"), ("tidy?", "tidied"), ("Stopped", "fg")]
    code, shown = at_a_shell(running, tmp_path, kind, program, answers)
    assert (code, "went 2 on" in shown) == (0, True), shown

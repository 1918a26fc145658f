"""The agent under faults: cluster outages, full disks, signals, child processes and file encodings."""

import errno
import logging
import os
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import pytest
from support.processes.running import eventually
from support.processes.signals import signal_to_another_thread
from support.virtual.virtual_agent import without_login

from holdfast.client.agent import files, program
from holdfast.client.agent.agent import Agent
from holdfast.client.agent.change_signal import ChangeSignal
from holdfast.client.agent.program import Child, run_template_command
from holdfast.client.agent.settings import Program, TemplateSettings, read
from holdfast.client.cli.app import App
from holdfast.client.cli.main import run
from holdfast.client.config import ClientConfig
from holdfast.client.local_errors import LocalError


def template(path: Path, contents: str, **more: str) -> str:
    said = "".join(f' {name} = "{value}"' for name, value in more.items())
    return f'template {{ contents = {contents!r} destination = "{path}"{said} }}\n'.replace("'", '"')


@pytest.fixture
def _signals() -> Iterator[None]:
    names = [signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2]
    before = [(name, signal.getsignal(name)) for name in names]
    yield
    for name, handler in before:
        signal.signal(name, handler)


@pytest.mark.usefixtures("_signals")
@pytest.mark.parametrize(("setting", "code"), [("", 0), ("exit_after_auth = true", 128 + signal.SIGTERM)])
def test_agent_stops_immediately_during_outage(tmp_path: Path, setting: str, code: int) -> None:
    settings = read(template(tmp_path / "a", "{{ secret `db/creds` }}") + setting)
    with socket.create_server(("127.0.0.1", 0)) as silent:

        def end_it() -> None:
            silent.accept()[0].close()
            connection, _ = silent.accept()
            os.kill(os.getpid(), signal.SIGTERM)
            connection.close()

        threading.Thread(target=end_it, daemon=True).start()
        config = ClientConfig(f"127.0.0.1:{silent.getsockname()[1]}", token="hfs.t", timeout_s=3600, max_retries=1000)
        assert Agent(settings, config, {}).run() == code


@pytest.mark.usefixtures("_signals")
def test_a_signal_is_forwarded_whichever_thread_receives_it() -> None:
    settings = read('env_template "A" { contents = "x" }\nexec { command = ["sleep", "30"] }')
    agent = Agent(settings, ClientConfig(token="hfs.t"), os.environ)
    without_login(agent)
    with signal_to_another_thread(signal.SIGUSR1, lambda: agent._child._process is not None):
        assert agent.run() == 128 + signal.SIGUSR1


def test_a_signal_that_arrives_while_the_program_starts_is_forwarded(monkeypatch: pytest.MonkeyPatch) -> None:
    child, start = Child(Program(["sleep", "30"]), os.environ, lambda: None), subprocess.Popen

    def interrupted(*arguments, **options):
        process = start(*arguments, **options)
        child.signal(signal.SIGUSR1)
        return process

    monkeypatch.setattr(subprocess, "Popen", interrupted)
    child.have({})
    assert child._process.wait() == -signal.SIGUSR1


def test_full_disk_preserves_previous_file_content(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = tmp_path / "app.env"
    for text in ("first", "second"):
        files.write(path, text, backup=True)
    monkeypatch.setattr(os, "fsync", mock.Mock(side_effect=OSError(errno.ENOSPC, "No space left on device")))
    with pytest.raises(LocalError, match="No space left"):
        files.write(path, "third", backup=True)
    assert {one.name: one.read_text() for one in tmp_path.iterdir()} == {"app.env": "second", "app.env.bak": "first"}


def test_shell_command_children_are_terminated_with_it(tmp_path: Path) -> None:
    line = f"sleep 600 & echo $! > {tmp_path}/pid; wait; true"
    child = Child(Program(["/bin/sh", "-c", line], grouped=True), os.environ, lambda: None)
    child.have({})
    pid = int(eventually(lambda: (tmp_path / "pid").exists() and (tmp_path / "pid").read_text(), "it runs"))
    child.stop()
    assert not _runs(pid)
    other = tmp_path / "other"
    for command_s in (0.5, 5, 50):  # on a busy machine the shell may be killed before it starts a child
        run_template_command(
            TemplateSettings(destination="x", command=f"sleep 600 & echo $! > {other}; wait", command_s=command_s)
        )
        if other.exists() and other.read_text():
            break
    eventually(lambda: not _runs(int(other.read_text())), "the command's programs have ended")
    child.begin_shutdown(signal.SIGTERM)
    child._process = None
    child.have({"A": "1"})
    assert child.exit_code is None
    assert child._process is None


def _runs(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False


@pytest.mark.parametrize(
    ("service_host", "group", "mode"), [("", "", 0o600), ("", str(os.getgid()), 0o640), ("10.0.0.1", "", 0o644)]
)
def test_new_file_is_private_outside_a_pod(
    service_host: str, group: str, mode: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", service_host)
    files.write(tmp_path / "new", "secret", group=group)
    assert (tmp_path / "new").stat().st_mode & 0o777 == mode


def test_world_readable_file_is_reported_once(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    tmp_path.chmod(0o755)
    (tmp_path / "open").touch()
    (tmp_path / "open").chmod(0o644)
    text = template(tmp_path / "open", "{{ env `A` }}") + template(tmp_path / "closed", "{{ env `A` }}", perms="0600")
    environment = {"A": "1"}
    agent = Agent(read(text), ClientConfig(token="hfs.t"), environment)
    for environment["A"] in "12":
        agent._outputs.check_all()
        agent._render()
    warned = [record.getMessage() for record in caplog.records if record.levelno == logging.WARNING]
    assert len(warned) == 1
    assert "is world-readable" in warned[0]
    assert f"{tmp_path}/open" in warned[0]
    tmp_path.chmod(0o700)
    assert not files.is_public(tmp_path / "open")


def test_template_line_endings_are_preserved(tmp_path: Path) -> None:
    (tmp_path / "t").write_bytes(f"\ufeffa\r\n{{{{ file `{tmp_path}/i` -}}}}\r\n\r\nb\r\n".encode())
    (tmp_path / "i").write_bytes(b"c\r\n")
    agent = Agent(
        read(f'template {{ source = "{tmp_path}/t" destination = "{tmp_path}/o" }}'), ClientConfig(token="t"), {}
    )
    agent._render()
    assert (tmp_path / "o").read_bytes() == b"a\r\nc\r\nb\r\n"


def test_config_is_read_as_notepad_saves_it(tmp_path: Path) -> None:
    text = 'pid_file = "x"\r\ntemplate {\r\n  contents = <<EOT\r\na\r\nEOT\r\n  destination = "ä"\r\n}\r\n'
    (tmp_path / "agent.hcl").write_bytes(text.encode("utf-8-sig"))
    assert run(["agent", f"-config={tmp_path}/agent.hcl", "-check"], App({"HOLDFAST_TOKEN": "t"}, home=tmp_path)) == 0


def test_sighup_reloads_the_listeners(tmp_path: Path) -> None:
    agent = Agent(read(template(tmp_path / "a", "a")), ClientConfig(token="t"), {})
    agent._proxy = mock.Mock()
    without_login(agent)
    agent._signalled(signal.SIGHUP, None)
    agent._run_once()
    agent._proxy.reload.assert_called_once_with()


@pytest.mark.usefixtures("_signals")
def test_a_wait_ends_if_its_timeout_expires_while_it_is_interrupted() -> None:
    news = ChangeSignal()
    signal.signal(signal.SIGUSR1, lambda *_: time.sleep(0.3))
    interrupt = threading.Timer(0.05, signal.pthread_kill, (threading.get_ident(), signal.SIGUSR1))
    rescue = threading.Timer(60, news.set)
    interrupt.start()
    rescue.start()
    news.wait(0.2)
    interrupt.join()
    rescued = not rescue.is_alive() or rescue.finished.is_set()
    rescue.cancel()
    assert not rescued


def test_signal_is_handled_at_any_point() -> None:
    """A signal handler can wake the waiter between any two of its lines."""
    news = ChangeSignal()

    def interrupted(_frame: object, _event: str, _argument: object) -> object:
        sys.settrace(None)  # a handler is not interrupted by itself
        news.set()
        sys.settrace(interrupted)
        return interrupted

    def waits() -> None:
        sys.settrace(interrupted)
        for _ in range(3):
            news.clear()
            news.wait(0.01)
        sys.settrace(None)

    thread = threading.Thread(target=waits, daemon=True)
    thread.start()
    thread.join(30)
    assert not thread.is_alive()


@pytest.mark.parametrize(
    ("in_front", "grouped", "number", "sent"),
    [
        (True, False, signal.SIGINT, False),
        (False, False, signal.SIGINT, True),
        (True, True, signal.SIGINT, True),
        (True, False, signal.SIGTERM, True),
    ],
)
def test_terminal_signal_is_not_forwarded_twice(
    monkeypatch: pytest.MonkeyPatch, *, in_front: bool, grouped: bool, number: int, sent: bool
) -> None:
    monkeypatch.setattr(program.signals, "is_in_foreground", lambda: in_front)
    monkeypatch.setattr(program.programs, "group_is_running", lambda _: False)
    child = Child(Program(["x"], grouped=grouped), {}, lambda: None)
    child._process = mock.Mock()
    monkeypatch.setattr(child, "signal", told := mock.Mock())
    child.begin_shutdown(number)
    child.stop()
    assert told.called is sent


IGNORES = "import signal, sys; signal.signal(signal.SIGTERM, signal.SIG_IGN); open(sys.argv[1], 'w'); signal.pause()"


@pytest.mark.parametrize("grouped", [True, False])
def test_program_that_ignores_signals_is_killed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, grouped: bool
) -> None:
    monkeypatch.setattr(program, "STOP_S", 0.2)
    ready = tmp_path / "ready"
    shell = ["/bin/sh", "-c", f"trap '' TERM; sleep 600 & echo > {ready}; wait"]
    command = shell if grouped else [sys.executable, "-S", "-c", IGNORES, str(ready)]
    child = Child(Program(command, grouped=grouped), os.environ, lambda: None)
    child.have({})
    eventually(ready.exists, "it runs")
    assert child._process is not None
    group = child._process.pid
    child.stop()
    assert child.exit_code == 128 + signal.SIGKILL
    if grouped:
        eventually(lambda: not program.programs.group_is_running(group), "nothing of it is left")

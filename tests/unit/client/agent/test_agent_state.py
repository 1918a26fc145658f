"""The agent's delayed writes, persistent cache, log file and choice of cluster."""

import logging
import math
import subprocess
import sys
from dataclasses import replace
from pathlib import Path
from unittest import mock

import pytest

from holdfast.client.agent.agent import Agent
from holdfast.client.agent.log_output import RotatingFile, configure
from holdfast.client.agent.persistence import FILE_NAME, PersistentCache
from holdfast.client.agent.proxy.settings import PersistSettings
from holdfast.client.agent.quiescence import Quiescence
from holdfast.client.agent.settings import LogSettings, read
from holdfast.client.cli.app import App
from holdfast.client.cli.commands.agent import _client_config
from holdfast.client.config import ClientConfig
from holdfast.client.local_errors import LocalError

TEMPLATE = 'template { contents = "x" destination = "out" %s }\n'


@pytest.mark.parametrize(
    ("outputs", "written"),
    [
        ("abbbbb", "a..bbb"),
        ("abcdefg", "a....f."),  # the maximum
        ("abaaaa", "a.aaaa"),  # the change is reverted
        ("abbccc", "a....c"),
    ],
)
def test_rendering_is_debounced_between_min_and_max_wait(outputs: str, written: str) -> None:
    wait = Quiescence(min_s=2, max_s=4)
    assert "".join(output if wait.admits(output, now) else "." for now, output in enumerate(outputs)) == written


@pytest.mark.parametrize(
    ("setting", "wait_s"),
    [('wait = "2s:3s"', (2, 3)), ('wait = "2s"', (2, 8)), ('wait = { min = "1s" }', (1, 4)), ("wait {}", None)],
)
def test_wait_setting_is_parsed_in_every_format(setting: str, wait_s: tuple[int, int] | None) -> None:
    assert read(TEMPLATE % setting).templates[0].wait_s == wait_s


def test_the_cache_opens_only_with_the_same_service_account_token(tmp_path: Path) -> None:
    settings = PersistSettings(str(tmp_path), str(tmp_path / "jwt"), keep_after_import=True)
    (tmp_path / "jwt").write_text("one")
    PersistentCache(settings).save({"token": "t"})
    cache = PersistentCache(settings)
    assert cache.load() == {"token": "t"}
    cache.imported()
    assert (tmp_path / FILE_NAME).exists()
    (tmp_path / "jwt").write_text("another")
    assert PersistentCache(settings).load() is None
    with pytest.raises(LocalError, match="another service account token"):
        PersistentCache(replace(settings, exits=True)).load()


def test_a_saved_token_is_not_sent_to_another_cluster() -> None:
    settings = read(TEMPLATE % "" + 'cache { persist "kubernetes" { path = "p" } }')
    agents = [Agent(settings, ClientConfig(address, token="t"), {}) for address in ("127.0.0.1:1", "127.0.0.1:2")]
    for agent in agents:
        agent._inherited = {"owner": agents[0]._owner(), "token": "t"}
        with mock.patch.object(agent, "_adopt_token", return_value=False) as adopt:
            agent._take_over()
        assert adopt.called is (agent is agents[0])


@pytest.mark.parametrize(("max_files", "rotated"), [(0, 3), (2, 2), (-1, 0)])
def test_the_log_file_rotates_and_old_files_are_deleted(tmp_path: Path, max_files: int, rotated: int) -> None:
    handler = RotatingFile(LogSettings(file=f"{tmp_path}/", rotate_bytes=1, max_files=max_files), "agent.log")
    for message in "abcd":
        handler.emit(logging.makeLogRecord({"msg": message}))
    handler.close()
    assert "".join(path.read_text()[0] for path in sorted(tmp_path.iterdir())) == "abcd"[3 - rotated :]


@pytest.mark.parametrize(
    ("variables", "target"),
    [
        ({}, "file:443"),
        ({"VAULT_ADDR": "http://variable"}, "variable:80"),
        ({"VAULT_ADDR": "https://variable:8200"}, "variable:8200"),
        ({"HOLDFAST_ADDR": "https://variable"}, "variable:8200"),
    ],
)
def test_variables_override_the_vault_block(variables: dict[str, str], target: str, tmp_path: Path) -> None:
    app, settings = App(variables, home=tmp_path), read(TEMPLATE % "" + 'vault { address = "https://file" }')
    assert _client_config(app, settings).targets == (target,)


def test_an_agent_that_only_proxies_sleeps() -> None:
    agent = Agent(read('listener "tcp" { tls_disable = true }'), ClientConfig(), {}, clock=lambda: 5.0)
    assert 5 < agent._next_s() < math.inf


def test_debug_log_omits_the_messages_of_libraries(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    root = logging.getLogger()
    level = root.level
    monkeypatch.setattr(root, "handlers", [])
    try:
        configure(LogSettings(level="debug"), "agent.log")
        logging.getLogger("library.parsers").debug("Response body: s3cr3t")
        logging.getLogger("holdfast.agent").debug("own")
    finally:
        root.setLevel(level)
    assert [line.partition(" DEBUG ")[2] for line in capsys.readouterr().err.splitlines()] == ["own"]


FAILING_AGENT = """
import asyncio, logging, threading, warnings
from holdfast.client.agent.agent import Agent
from holdfast.client.cli.main import main

def fail():
    raise ValueError("s3cr3t")

class Faulty:
    def __del__(self):
        fail()

async def leave_failures():
    async def task():
        fail()
    asyncio.create_task(task())
    await asyncio.sleep(0)
    asyncio.get_running_loop().call_soon(int, "s3cr3t")
    await asyncio.sleep(0)

def run(agent):
    asyncio.run(leave_failures())
    thread = threading.Thread(target=fail)
    thread.start()
    thread.join()
    Faulty()
    warnings.warn("s3cr3t")
    try:
        fail()
    except ValueError:
        logging.getLogger("library").exception("a library failed")
    fail()

Agent.run = run
main()
"""


def run_failing_agent(tmp_path: Path, flag: str) -> subprocess.CompletedProcess[str]:
    config = tmp_path / "agent.hcl"
    config.write_text('vault { address = "https://127.0.0.1:1" }\n' + TEMPLATE % "")
    command = [sys.executable, "-P", "-c", FAILING_AGENT, "agent", f"-config={config}", flag]
    environment = {"HOME": str(tmp_path), "HOLDFAST_TOKEN": "unused"}
    return subprocess.run(command, capture_output=True, text=True, check=False, cwd=tmp_path, env=environment)


def test_a_full_log_file_is_reported_without_the_messages_of_exceptions(tmp_path: Path) -> None:
    result = run_failing_agent(tmp_path, "-log-file=/dev/full")
    assert "cannot write the log file /dev/full: No space left on device" in result.stderr
    assert "s3cr3t" not in result.stderr


@pytest.mark.parametrize("log_format", ["standard", "json"])
def test_log_names_exceptions_and_warnings_without_their_messages(tmp_path: Path, log_format: str) -> None:
    result = run_failing_agent(tmp_path, f"-log-format={log_format}")
    expected = [
        "Task exception was never retrieved: ValueError",
        "Exception in callback: ValueError",
        "unexpected exception in a thread: ValueError",
        "unexpected exception in a finalizer: ValueError",
        "UserWarning at <string>:",
        "a library failed: ValueError",
        "unexpected exception: ValueError",
    ]
    assert "s3cr3t" not in result.stderr
    assert all(text in line for text, line in zip(expected, result.stderr.splitlines(), strict=True)), result.stderr
    assert result.returncode == 1

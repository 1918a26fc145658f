"""`holdfast-chaos` end to end: a run writes its report and cleans up, however it ends."""

import contextlib
import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from support.processes.leftovers import processes_of
from support.processes.running import eventually

from holdfast.chaos import history, outcome
from holdfast.chaos.hosts import selection
from holdfast.chaos.hosts.contract import HostError, Link, LinkState
from holdfast.chaos.hosts.proxy import ProxyHost
from holdfast.chaos.hosts.sandbox import command

CHAOS = [sys.executable, "-m", "holdfast.chaos.cli"]
NETWORK = pytest.mark.requires("namespaces", "ip", "nft")

ECHO = """
import socket, sys
server = socket.create_server(("0.0.0.0", 9000))
while True:
    connection, _ = server.accept()
    connection.sendall(b"here")
    connection.close()
"""

DIAL = """
import socket, sys
try:
    print(socket.create_connection((sys.argv[1], 9000), timeout=0.7).recv(4).decode())
except OSError as problem:
    print(type(problem).__name__)
"""

LINKS = """
import subprocess, sys, time
from pathlib import Path
from holdfast.chaos.hosts.selection import create_host
from holdfast.chaos.hosts.contract import CLIENTS, Link, LinkState, LinkImpairment
name, folder, echo, dial = sys.argv[1:]
host = create_host(name, Path(folder), seed=1, names=False)
host.open(["a", "b", "c"])
for node in "abc":
    subprocess.Popen([*host.command(node), sys.executable, "-c", echo])
def reaches(source, target):
    place = () if source == CLIENTS else host.command(source)
    argv = [*place, sys.executable, "-c", dial, host.address(target)]
    return subprocess.run(argv, capture_output=True, text=True).stdout.strip() == "here"
def open_to(source, target):
    "On a busy machine an answer may come too late for who dials."
    return any(reaches(source, target) for _ in range(20))
while not all(reaches(CLIENTS, node) for node in "abc"):
    time.sleep(0.1)
host.apply(LinkState(frozenset({Link("a", "b")})))
assert not reaches("a", "b"), "one direction is enough to make a session impossible"
assert open_to("a", "c") and open_to("c", "b") and open_to(CLIENTS, "b")
host.apply(LinkState(frozenset({Link(CLIENTS, "b")})))
assert not reaches(CLIENTS, "b")
assert open_to("a", "b") and open_to(CLIENTS, "a")
if name == "vswitch":
    host.apply(LinkState(quality={Link("a", "b"): LinkImpairment(loss=1)}))
    assert not reaches("a", "b")
    assert open_to("c", "b")
    host.apply(LinkState(quality={Link("a", "b"): LinkImpairment(delay_ms=1500)}))
    assert not reaches("a", "b"), "the delay is more than the dialler waits"
    poor = LinkImpairment(delay_ms=20, jitter_ms=20, reorder=0.3, duplicate=0.3)
    host.apply(LinkState(quality={Link("a", "b"): poor}))
    assert open_to("a", "b")
host.apply(LinkState())
assert all(open_to(x, y) for x in "abc" for y in "abc" if x != y)
before = host.capture.read_bytes().count(b"here")
assert open_to("a", "b") and open_to(CLIENTS, "c")
while host.capture.read_bytes().count(b"here") < before + 2:
    time.sleep(0.1)
print("as it should be")
"""


@NETWORK
@pytest.mark.parametrize("name", ["netns", "vswitch", "proxy"])
def test_every_host_type_is_available(name: str) -> None:
    assert selection.host_unavailable_reason(name) == ""


@pytest.mark.exhaustive
@NETWORK
@pytest.mark.slow
@pytest.mark.parametrize("name", ["netns", "vswitch"])
def test_link_faults_affect_only_requested_direction(name: str, tmp_path: Path) -> None:
    argv = command([sys.executable, "-c", LINKS, name, str(tmp_path / "hosts"), ECHO, DIAL])
    done = subprocess.run(argv, capture_output=True, text=True, timeout=120, check=False)
    assert (done.returncode, done.stdout.strip()) == (0, "as it should be"), done.stderr


def test_proxy_rejects_link_cuts_for_unattributable_connections(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    def closed(_: str) -> list[str]:
        raise PermissionError

    with contextlib.closing(ProxyHost(tmp_path / "hosts")) as host:
        host.open(["a", "b"])
        host.started("a", os.getpid())
        cut = LinkState(frozenset({Link("a", "b")}))
        host.apply(cut)
        monkeypatch.setattr(os, "listdir", closed)
        with pytest.raises(HostError, match="identify the connections of a"):
            host.apply(cut)
        host.apply(LinkState())


@pytest.mark.requires("namespaces", "ip")
def test_sandboxed_command_returns_status_receives_signals_and_is_isolated() -> None:
    assert subprocess.run(command(["sh", "-c", "exit 7"]), check=False).returncode == 7
    seen = subprocess.run(command(["sh", "-c", "echo $$; ls /proc | grep -c '^[0-9]'"]), capture_output=True, text=True)
    assert seen.stdout.split()[0] == "1"
    assert int(seen.stdout.split()[1]) < 6
    script = """
import signal, sys, time
signal.signal(signal.SIGTERM, lambda *_: sys.exit(9))
print("up", flush=True)
while True:
    time.sleep(0.05)  # signal.pause() misses a signal that arrives just before it
"""
    process = subprocess.Popen(command([sys.executable, "-c", script]), stdout=subprocess.PIPE)
    assert process.stdout is not None
    assert process.stdout.readline() == b"up\n"
    process.terminate()
    assert process.wait(30) == 9
    process.stdout.close()


@pytest.mark.exhaustive
@NETWORK
@pytest.mark.slow
def test_passing_run_writes_report_without_secrets(tmp_path: Path) -> None:
    argv = [*CHAOS, "run", "kill-leader", "--seed", "7", "--minutes", "0.15", "--out", str(tmp_path)]
    done = subprocess.run(argv, capture_output=True, text=True, timeout=200, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    folder = tmp_path / "kill-leader-7"
    assert {path.name for path in folder.iterdir()} == {
        "history.jsonl",
        "verdict.json",
        "REPORT.md",
        "timeline.png",
        "logs",
    }
    made = outcome.read(folder)
    assert made.result is outcome.Result.PASS
    assert made.measures["operations"] > 50
    entries = history.read(folder / "history.jsonl")
    assert [entry.value for entry in entries if entry.f == "inject"] == ["kill -9 leader"]
    text = (folder / "history.jsonl").read_text() + (folder / "verdict.json").read_text()
    assert "hvs." not in text
    assert "PRIVATE KEY" not in text
    shown = subprocess.run([*CHAOS, "report", str(folder)], capture_output=True, text=True, check=True).stdout
    assert shown.splitlines()[2].startswith("| kill-leader |")
    assert shown.splitlines()[2].endswith("| PASS    |")
    assert not processes_of(tmp_path)


@pytest.mark.exhaustive
@NETWORK
@pytest.mark.slow
@pytest.mark.parametrize("host", ["netns", "proxy"])
def test_sigkill_of_harness_leaves_no_resources(host: str, tmp_path: Path) -> None:
    argv = [*CHAOS, "run", "kill-leader", "--host", host, "--seed", "3", "--out", str(tmp_path)]
    process = subprocess.Popen(argv, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        nodes = [tmp_path / "kill-leader-3" / "nodes" / f"node-{number}" for number in (1, 2, 3)]
        # The pid file is written after the node is registered with the watcher that kills it.
        eventually(
            lambda: all((node / "pid").exists() and processes_of(node) for node in nodes), "three nodes run", 200
        )
    finally:
        process.kill()
        process.wait()
    eventually(lambda: not processes_of(tmp_path), "every process has ended")


@NETWORK
@pytest.mark.slow
@pytest.mark.exhaustive
def test_terminated_run_heals_all_faults_and_fails(tmp_path: Path) -> None:
    argv = [*CHAOS, "run", "kill-leader", "--seed", "5", "--out", str(tmp_path)]
    process = subprocess.Popen(argv, stdout=subprocess.PIPE, text=True)
    assert process.stdout is not None
    for line in process.stdout:
        if "kill -9 leader (" in line:
            break
    process.send_signal(signal.SIGTERM)
    rest = process.stdout.read()
    assert process.wait(120) == 128 + signal.SIGTERM, rest
    process.stdout.close()
    made = outcome.read(tmp_path / "kill-leader-5")
    assert made.result is outcome.Result.FAIL
    assert "the run was interrupted" in made.problems
    assert not processes_of(tmp_path)


def test_scenario_with_unmet_requirements_does_not_pass(tmp_path: Path) -> None:
    argv = [*CHAOS, "run", "partition-majority", "--host", "proxy", "--seed", "1", "--out", str(tmp_path)]
    environment = {**os.environ, "PATH": str(tmp_path)}
    argv[argv.index("proxy")] = "netns"
    done = subprocess.run(argv, capture_output=True, text=True, env=environment, timeout=60, check=False)
    assert done.returncode == 1, done.stdout + done.stderr
    made = json.loads((tmp_path / "partition-majority-1" / "verdict.json").read_text())
    assert made["result"] == "NOT RUN"
    assert "is not installed" in made["problems"][0]


def test_upgrade_scenario_requires_a_different_installation(tmp_path: Path) -> None:
    argv = [*CHAOS, "run", "rolling-upgrade", "--seed", "1", "--out", str(tmp_path)]
    done = subprocess.run(argv, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 1, done.stdout + done.stderr
    made = outcome.read(tmp_path / "rolling-upgrade-1")
    assert made.result is outcome.Result.NOT_RUN
    assert "--from" in made.problems[0]
    done = subprocess.run([*argv, "--from", sys.executable], capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 1
    assert "is the installation that runs now" in done.stderr


@NETWORK
@pytest.mark.slow
@pytest.mark.exhaustive
def test_parallel_runs_stop_together_and_are_reported(tmp_path: Path) -> None:
    argv = [*CHAOS, "run", "kill-leader", "brief", "pause-all", "--jobs", "2", "--seed", "5", "--out", str(tmp_path)]
    process = subprocess.Popen(argv, stdout=subprocess.PIPE, text=True)
    assert process.stdout is not None
    folders = [tmp_path / "kill-leader-5", tmp_path / "brief-5"]

    def both_have_nodes() -> bool:
        return sum(bool(processes_of(folder / "nodes")) for folder in [*folders, tmp_path / "pause-all-5"]) == 2

    eventually(both_have_nodes, "two runs have started nodes", 200)
    process.send_signal(signal.SIGINT)
    said = process.stdout.read()
    assert process.wait(120) == 128 + signal.SIGINT, said
    process.stdout.close()
    assert not processes_of(tmp_path)
    campaign = json.loads((tmp_path / "campaign.json").read_text())
    assert len(campaign["folders"]) == 2, "the third was never begun"
    for name in campaign["folders"]:
        assert outcome.read(tmp_path / name).result is outcome.Result.FAIL
        assert (tmp_path / name / "run.log").exists()

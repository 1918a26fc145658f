"""Operator drills: the command log, reports, and isolation from other clusters."""

import os
import shlex
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from support.processes.running import eventually

from holdfast.chaos.drills.command import DrillApp, modifies_machine, words
from holdfast.chaos.drills.contract import DrillObservation, DrillSettings, LoggedCommand, NodeObservation
from holdfast.chaos.drills.folder import FOLDER, Folder
from holdfast.chaos.drills.incidents import INCIDENTS
from holdfast.chaos.drills.report import Record, facts, hint, text
from holdfast.client import LocalError

FOREIGN = {"HOLDFAST_ADDR": "prod:8200", "HOLDFAST_NAMESPACE": "team", "VAULT_TOKEN": "hvs.real", "VAULT_ADDR": "x:1"}


@pytest.fixture
def folder(tmp_path: Path) -> Folder:
    made = Folder(tmp_path)
    made.write_environment(
        {"HOLDFAST_ADDR": "127.0.0.1:12001", "HOLDFAST_TOKEN": "hvs.of-the-drill", "NODE_1": "127.0.0.1:12001"},
        ["127.0.0.1:12001"],
    )
    return made


@pytest.mark.parametrize(
    ("line", "written"),
    [
        ("operator unseal hfs1.secret", "operator unseal"),
        ("operator unseal -cluster -address=host:1 -", "operator unseal -cluster -address"),
        ("kv put secret/app password=s3cret -mount kv", "kv put -mount"),
        ("login hvs.token", "login"),
        ("kv put -pasword=s3cret secret/app", "kv put"),
        ("hvs.token", ""),
    ],
)
def test_command_log_records_only_names(line: str, written: str) -> None:
    assert words(line.split()) == written


@pytest.mark.parametrize(
    ("line", "refused"),
    [
        ("operator raft recover apply -data-dir=/var/lib/holdfast node-5.json", True),
        ("operator raft recover inspect -data-dir=/var/lib/holdfast", False),
        ("operator raft join node-4 a:1 a:2 -join-token=@file", True),
        ("operator raft join node-4 a:1 a:2", False),
        ("server -config=/etc/holdfast/node.yaml", True),
    ],
)
def test_commands_that_change_the_machine_are_rejected_in_a_drill(folder: Folder, line: str, refused: bool) -> None:
    assert modifies_machine(words(line.split())) is refused
    if refused:
        done = subprocess.run(
            [sys.executable, "-m", "holdfast.chaos.drills.command", *line.split()],
            env=folder.environment(),
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == 1
        assert "changes this machine" in done.stderr
        (typed,) = folder.typed()
        assert (typed.exit_code, "Nothing was done" in typed.error) == (1, True)


@pytest.mark.parametrize(("configured", "here"), [("manual", "manual"), ("peers", "peers"), ("auto", "manual")])
def test_manual_unseal_replaces_seal_provider(configured: str, here: str) -> None:
    """A drill has no provider, and a node with `auto` and without one does not start."""
    assert DrillSettings(on_quorum_return=configured).node_config()["seal"]["on_quorum_return"] == here


def test_times_are_taken_from_the_alert_and_mistakes_are_reported() -> None:
    record = Record(INCIDENTS["seal"], alert_s=100.0)
    sealed = {"node-1": NodeObservation(sealed=True), "node-2": NodeObservation(sealed=True)}
    before = LoggedCommand("status", 90.0, 91.0, 0)
    assert record.observe(DrillObservation([before], sealed), 101.0) == []

    mistyped = LoggedCommand("operator unseal", 110.0, 112.0, 2, "this is not a share")
    assert [step.name for step in record.observe(DrillObservation([before, mistyped], sealed), 112.5)] == [
        "the operator investigates"
    ]
    assert "the first share is given" in hint(record)

    given = {**sealed, "node-1": NodeObservation(sealed=True, progress=1)}
    assert [step.name for step in record.observe(DrillObservation([mistyped], given), 130.0)] == [
        "the first share is given"
    ]
    half = facts(record, DrillSettings(), rehearsed=False)
    assert (half["done"], half["total_s"]) == (False, None)
    assert half["not_reached"] == ["every node is unsealed", "applications are served again"]

    opened = {"node-1": NodeObservation(sealed=False), "node-2": NodeObservation(sealed=False)}
    record.observe(DrillObservation([mistyped], opened, served=True), 160.0)
    made = facts(record, DrillSettings(), rehearsed=False)
    assert [(step["at_s"], step["took_s"]) for step in made["steps"]] == [(10, 10), (30, 20), (60, 30), (60, 0)]
    assert (made["done"], made["total_s"]) == (True, 60.0)
    assert made["commands"] == [
        {"command": "operator unseal", "at_s": 10, "took_s": 2, "exit_code": 2, "error": "this is not a share"}
    ]
    assert "Failed commands:\n  0:10  operator unseal: this is not a share" in text(record)


def test_the_commands_of_each_runbook_exist() -> None:
    for incident in INCIDENTS.values():
        assert incident.runbook, incident.name  # test_documents.py checks that the pages exist
        for line in [*incident.prepare, *incident.fault_commands, *(step.command for step in incident.steps)]:
            commands = [part.split()[1:] for part in line.replace(" do ", ";").split(";") if "holdfast" in part]
            assert commands
            assert all(words(command) for command in commands), line


@pytest.mark.parametrize("shell", ["sh", "bash"])
def test_drill_terminal_clears_other_cluster_settings(folder: Folder, shell: str) -> None:
    line = f". {shlex.quote(str(folder.environment_file))}; env"
    told = subprocess.run(
        [shell, "-c", line], env={**os.environ, **FOREIGN}, capture_output=True, text=True, check=True
    )
    names = dict(entry.split("=", 1) for entry in told.stdout.splitlines() if entry.startswith(("HOLDFAST_", "VAULT_")))
    assert names == {"HOLDFAST_ADDR": "127.0.0.1:12001", "HOLDFAST_TOKEN": "hvs.of-the-drill", FOLDER: str(folder.path)}


def test_drill_shell_has_no_other_cluster_settings(folder: Folder, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in FOREIGN.items():
        monkeypatch.setenv(name, value)
    made = folder.environment()
    assert made["HOLDFAST_ADDR"] == "127.0.0.1:12001"
    assert not [name for name in made if name.startswith("VAULT_") or name == "HOLDFAST_NAMESPACE"]


def test_drill_command_rejects_nodes_outside_drill(folder: Folder) -> None:
    app = DrillApp(environment=folder.environment(), home=folder.home)
    assert app.config().targets == ("127.0.0.1:12001",)
    app.settings["addresses"] = "127.0.0.1:12001,vault.example.org:8200"
    with pytest.raises(LocalError, match=r"vault\.example\.org:8200 is not a node of this drill"):
        app.config()


def test_harness_does_not_start_if_another_cluster_is_configured() -> None:
    done = subprocess.run(
        [sys.executable, "-m", "holdfast.chaos.drills.main", "seal"],
        env={**os.environ, "VAULT_TOKEN": "hvs.real"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 1
    assert "VAULT_TOKEN may point to a real cluster" in done.stderr
    assert "hvs.real" not in done.stderr


def test_the_folder_is_removed_although_the_drill_is_killed() -> None:
    program = (
        "import time; from holdfast.chaos.drills.folder import TemporaryFolder\n"
        "with TemporaryFolder() as folder:\n"
        "    (folder.path / 'share').write_text('x'); print(folder.path, flush=True)\n"
        "    time.sleep(60)"
    )
    with subprocess.Popen([sys.executable, "-c", program], stdout=subprocess.PIPE, text=True) as drill:
        assert drill.stdout is not None
        path = Path(drill.stdout.readline().strip())
        assert (path / "share").exists()
        drill.send_signal(signal.SIGKILL)
    eventually(lambda: not path.exists(), "the folder is removed")

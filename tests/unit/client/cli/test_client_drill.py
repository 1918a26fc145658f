"""`holdfast operator drill` passes only the configured cluster's size to the harness."""

import json
import threading
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import pytest
from support.fakes.fake_server import TOKEN, FakeNode

from holdfast import installation
from holdfast.chaos.drills.folder import Folder
from holdfast.client.cli.app import App
from holdfast.client.cli.main import run
from holdfast.client.cli.operator import drill as operator_drill

Drill = Callable[..., tuple[int, str]]


@pytest.fixture
def handed_over(monkeypatch: pytest.MonkeyPatch) -> list[tuple[list[str], Mapping[str, str]]]:
    """The arguments and environments that the harness was started with."""
    given: list[tuple[list[str], Mapping[str, str]]] = []
    monkeypatch.setattr(operator_drill.os, "execve", lambda _path, argv, env: given.append((argv[3:], env)))
    return given


@pytest.fixture
def drill(node: FakeNode, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> Drill:
    base = {
        "HOLDFAST_ADDR": node.address,
        "HOLDFAST_CACERT": str(node.ca_file),
        "HOLDFAST_TOKEN": TOKEN,
        "TERM": "xterm",
    }

    def drill(*arguments: str, **environment: str) -> tuple[int, str]:
        code = run(["operator", "drill", *arguments], App(environment=base | environment, home=tmp_path))
        return code, capsys.readouterr().err

    return drill


def test_drill_reads_only_cluster_size(drill: Drill, node: FakeNode, handed_over: list[Any]) -> None:
    assert drill("seal", VAULT_ADDR="other:8200") == (0, "")
    ((arguments, environment),) = handed_over
    assert arguments == ["--format", "table", "--nodes=3", "--shares=5", "--threshold=3", "--", "seal"]
    assert environment == {"TERM": "xterm", "PYTHONSAFEPATH": "1"}
    assert set(node.cluster.methods()) == {"SealStatus", "ListPeers"}
    assert node.address not in json.dumps(handed_over)


def test_existing_cluster_is_rejected_as_drill_target(drill: Drill, node: FakeNode, handed_over: list[Any]) -> None:
    code, told = drill("seal", node.address)
    assert code == 1
    assert f"a drill runs only on a cluster that it creates, never on {node.address}" in told
    assert (handed_over, node.cluster.calls) == ([], [])


def test_seal_settings_come_from_config_unless_overridden(drill: Drill, tmp_path: Path, handed_over: list[Any]) -> None:
    file = tmp_path / "node.yaml"
    file.write_text(
        "cluster: {initial_members: [{node_id: a}, {node_id: b}, {node_id: c}, {node_id: d}, {node_id: e}]}\n"
        "seal: {quorum_loss_grace: 10m, on_quorum_return: peers, providers: {kms: {type: awskms, profile: real}}}\n"
    )
    assert drill("seal", f"-config={file}", "-n=1", "-t=1")[0] == 0
    arguments = handed_over[0][0]
    assert sorted(arguments[2:-2]) == [
        "--grace-s=15.0",
        "--nodes=5",
        "--on-quorum-return=peers",
        "--shares=1",
        "--threshold=1",
    ]
    file.write_text("- nothing")
    code, told = drill("seal", f"-config={file}")
    assert (code, "is not a valid node configuration" in told) == (1, True)


def test_unreachable_cluster_error_has_hint(drill: Drill, node: FakeNode, handed_over: list[Any]) -> None:
    node.stop()
    code, told = drill("seal", "-timeout=2s")
    assert (code, "-nodes=3 -key-shares=5 -key-threshold=3" in told, handed_over) == (1, True, [])
    assert drill("seal", "-nodes=3", "-key-shares=5", "-key-threshold=3")[0] == 0


def test_missing_server_package_is_named(drill: Drill, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(installation, "NODE", ("no_such_library",))
    code, told = drill()
    assert code == 1
    assert "holdfast-secrets[server]" in told


def test_hints_require_drill_terminal(drill: Drill, tmp_path: Path) -> None:
    assert "no drill is running" in drill("-hint")[1]
    assert "has ended" in drill("-hint", HOLDFAST_DRILL=str(tmp_path / "gone"))[1]
    assert "`exit` ends it" in drill("seal", HOLDFAST_DRILL=str(tmp_path))[1]


def test_hint_waits_for_earlier_commands(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    folder, hint = Folder(tmp_path), ["operator", "drill", "-hint"]
    app = App(environment={"HOLDFAST_DRILL": str(tmp_path)}, home=tmp_path)
    folder.write_next_step("holdfast status\n", time.monotonic())
    sees = threading.Timer(0.2, lambda: folder.write_next_step("holdfast operator unseal\n", time.monotonic()))
    sees.start()
    assert (run(hint, app), capsys.readouterr().out) == (0, "holdfast operator unseal\n")
    sees.join()
    monkeypatch.setattr(operator_drill, "LOOK_S_MAX", 0.1)  # a drill that sees nothing more
    assert (run(hint, app), capsys.readouterr().out) == (0, "holdfast operator unseal\n")

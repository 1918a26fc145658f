"""An operator drill from the command line to its report, without disturbing the configured cluster."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from support.fakes.fake_server import TOKEN, FakeNode

from holdfast.chaos.clock import Clock
from holdfast.chaos.drills.contract import DrillSettings
from holdfast.chaos.drills.drill import Drill
from holdfast.chaos.drills.folder import Folder
from holdfast.chaos.drills.incidents import INCIDENTS
from holdfast.chaos.world import World

HOLDFAST = [sys.executable, "-m", "holdfast.client.cli.main"]


@pytest.fixture
def production(tmp_path: Path) -> Iterator[FakeNode]:
    """The cluster that the operator's terminal is configured for."""
    with FakeNode(tmp_path / "ca") as node:
        yield node


def hold(production: FakeNode, tmp_path: Path, *arguments: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
    environment = {
        **os.environ,
        "TMPDIR": str(tmp_path),
        "HOME": str(tmp_path),
        "HOLDFAST_ADDR": production.address,
        "HOLDFAST_CACERT": str(production.ca_file),
        "HOLDFAST_TOKEN": TOKEN,
    }
    return subprocess.run(
        [*HOLDFAST, "operator", "drill", *arguments, "-format=json"],
        env=environment,
        input=stdin,
        capture_output=True,
        text=True,
        timeout=240,
        check=False,
    )


@pytest.mark.slow
@pytest.mark.exhaustive
def test_operator_resolves_drill_without_reaching_configured_cluster(production: FakeNode, tmp_path: Path) -> None:
    plain = " ".join(HOLDFAST)  # the drill's own command would fail before sending a request
    script = f"""
        holdfast status
        holdfast operator drill -hint
        holdfast kv put -address={production.address} secret/shop/orders stolen=1
        {plain} kv put -address={production.address} secret/shop/orders stolen=1 || echo "plain client: $?"
        env | grep -e {TOKEN} -e {production.address} && echo "KNOWN"
        holdfast network-rule report
        holdfast network-rule remove -yes batch
    """
    done = hold(production, tmp_path, "isolation", stdin=script)
    assert done.returncode == 0, done.stderr
    assert "plain client: 2" in done.stderr
    assert "presented a certificate that the configured CA did not sign" in done.stderr
    assert "KNOWN" not in done.stderr
    assert "Until the rejecting rule is identified:\n\n  holdfast network-rule report" in done.stderr

    report = json.loads(done.stdout)
    assert report["done"]
    assert [step["name"] for step in report["steps"]] == [
        "the operator investigates",
        "the rejecting rule is identified",
        "applications are served again",
    ]
    (refused,) = [command for command in report["commands"] if command["error"]]
    assert refused["command"] == "kv put -address"
    assert f"{production.address} is not a node of this drill" in refused["error"]

    assert set(production.cluster.methods()) == {"SealStatus", "ListPeers"}
    assert not list(tmp_path.glob("holdfast-drill-*"))


@pytest.mark.slow
def test_rehearsal_follows_runbook(production: FakeNode, tmp_path: Path) -> None:
    config = tmp_path / "node.yaml"
    config.write_text("seal: {quorum_loss_grace: 4s, on_quorum_return: manual}\n")
    done = hold(production, tmp_path, "seal", "-rehearse", f"-config={config}")
    assert done.returncode == 0, done.stderr
    report = json.loads(done.stdout)
    assert (report["rehearsed"], report["done"], report["not_reached"]) == (True, True, [])
    assert [command["command"] for command in report["commands"]] == [
        "status",
        *["operator unseal -cluster -address"] * report["key_threshold"],
    ]
    assert not list(tmp_path.glob("holdfast-drill-*"))


@pytest.mark.exhaustive
def test_drill_waits_for_election_in_progress(tmp_path: Path) -> None:
    answers = iter((False, True))
    watch: Any = SimpleNamespace(observe=lambda: SimpleNamespace(served=next(answers)))
    cluster: Any = SimpleNamespace(nodes={})
    nothing: Any = None
    world = World(cluster, nothing, nothing, nothing, Clock(), 0, tmp_path)
    incident = replace(INCIDENTS["node"], inject=lambda _world, _shape: {})
    Drill(incident, DrillSettings(), Folder(tmp_path), lambda _: None, None)._break(world, cluster, watch)
    assert not list(answers)

"""The systemd unit: systemd takes it, and its commands start and reload a node."""

import configparser
import shlex
import subprocess
import sys
from pathlib import Path

import pytest
from support.running import eventually, started_cluster

from holdfast.client.local import LocalCluster

UNIT = Path(__file__).resolve().parents[2] / "packaging/systemd/holdfast.service"
PROGRAMS = Path(sys.executable).parent


@pytest.fixture(scope="module")
def service() -> configparser.SectionProxy:
    unit = configparser.ConfigParser(interpolation=None, strict=False)
    unit.optionxform = str  # type: ignore[assignment, method-assign]  # systemd's names have capital letters
    unit.read(UNIT)
    return unit["Service"]


@pytest.mark.requires("systemd-analyze")
def test_systemd_takes_the_unit(tmp_path: Path) -> None:
    here = tmp_path / UNIT.name
    here.write_text(UNIT.read_text().replace("/opt/holdfast/bin", str(PROGRAMS)))
    checked = subprocess.run(
        ["systemd-analyze", "verify", "--man=no", here], capture_output=True, text=True, check=False
    )
    said = [
        line for line in checked.stderr.splitlines() if not line.startswith(("/lib/", "/usr/lib/"))
    ]  # others' units
    assert (checked.returncode, said) == (0, [])


@pytest.mark.requires("pidof", "/bin/kill")
def test_its_commands_start_and_reload_a_node(service: configparser.SectionProxy) -> None:
    program, *arguments = shlex.split(service["ExecStart"])
    assert arguments == ["--config", "/etc/holdfast/node.yaml"]

    def prepare(cluster: LocalCluster) -> None:
        cluster.nodes[0].daemon = [str(PROGRAMS / Path(program).name)]

    with started_cluster(1, prepare) as cluster:
        (node,) = cluster.nodes
        running = subprocess.run(["pidof", "-x", "holdfastd"], capture_output=True, text=True, check=False).stdout
        assert str(node.pid) in running.split(), "docs/operations/configure.md finds it so"
        subprocess.run(shlex.split(service["ExecReload"].replace("$MAINPID", str(node.pid))), check=True)
        eventually(lambda: "certificates_reloaded" in node.log_file.read_text(), "the node reads its certificates anew")
        assert node.stop() == 0

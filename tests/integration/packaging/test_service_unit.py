"""The systemd unit: systemd accepts it, and its commands start and reload a node."""

import configparser
import os
import shlex
import socket
import subprocess
import sys
import time
from pathlib import Path

import pytest
from support.processes.running import eventually, started_cluster

from holdfast.client.local import LocalCluster
from holdfast.common.systemd import ServiceManager

UNIT = Path(__file__).resolve().parents[3] / "packaging/systemd/holdfast.service"
PROGRAMS = Path(sys.executable).parent


@pytest.fixture(scope="module")
def service() -> configparser.SectionProxy:
    unit = configparser.ConfigParser(interpolation=None, strict=False)
    unit.optionxform = str  # type: ignore[assignment, method-assign]  # systemd's names have capital letters
    unit.read(UNIT)
    return unit["Service"]


@pytest.mark.requires("systemd-analyze")
def test_systemd_accepts_unit_file(tmp_path: Path) -> None:
    here = tmp_path / UNIT.name
    here.write_text(UNIT.read_text().replace("/opt/holdfast/bin", str(PROGRAMS)))
    checked = subprocess.run(
        ["systemd-analyze", "verify", "--man=no", here], capture_output=True, text=True, check=False
    )
    said = [
        line for line in checked.stderr.splitlines() if not line.startswith(("/lib/", "/usr/lib/"))
    ]  # others' units
    assert (checked.returncode, said) == (0, [])


def test_node_is_not_stopped_when_the_kernel_kills_one_of_its_workers(service: configparser.SectionProxy) -> None:
    assert service["OOMPolicy"] == "continue"


@pytest.mark.requires("pidof", "/bin/kill")
def test_unit_commands_start_and_reload_node_with_sd_notify(service: configparser.SectionProxy) -> None:
    program, *arguments = shlex.split(service["ExecStart"])
    assert arguments == ["--config", "/etc/holdfast/node.yaml"]
    assert service["Type"] == "notify"
    systemd, address = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM), f"holdfast-test-{os.getpid()}"
    systemd.bind(f"\0{address}")
    systemd.settimeout(60)

    def prepare(cluster: LocalCluster) -> None:
        cluster.nodes[0].daemon = [str(PROGRAMS / Path(program).name)]
        cluster.nodes[0].environment["NOTIFY_SOCKET"] = f"@{address}"

    with systemd, started_cluster(1, prepare) as cluster:
        (node,) = cluster.nodes
        assert systemd.recv(100) == b"READY=1"
        began_us = time.monotonic_ns() // 1000
        running = subprocess.run(["pidof", "-x", "holdfastd"], capture_output=True, text=True, check=False).stdout
        assert str(node.pid) in running.split(), "docs/operations/configure.md finds it so"
        subprocess.run(shlex.split(service["ExecReload"].replace("$MAINPID", str(node.pid))), check=True)
        eventually(lambda: "certificates_reloaded" in node.log_file.read_text(), "the node reloads its certificates")
        state, _, reloaded_us = systemd.recv(100).partition(b"\nMONOTONIC_USEC=")
        assert state == b"RELOADING=1"
        assert began_us <= int(reloaded_us) <= time.monotonic_ns() // 1000
        assert systemd.recv(100) == b"READY=1"
        assert node.stop() == 0
        assert systemd.recv(100) == b"STOPPING=1"


def test_a_missing_notification_socket_is_tolerated_and_not_inherited(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "absent"))
    ServiceManager.from_environment().notify_ready()
    assert "NOTIFY_SOCKET" not in os.environ


@pytest.mark.parametrize("prefixes", [["<6>", "<4>", "<3>"], ["", "", ""]], ids=["journal", "redirected"])
def test_log_lines_have_a_priority_only_in_the_journal(tmp_path: Path, prefixes: list[str]) -> None:
    program = """if True:
        import logging
        from holdfast.server.config import LogConfig
        from holdfast.server.telemetry.logging import configure
        configure(LogConfig(format="json"), node_id="a")
        for log in (logging.info, logging.warning, logging.error):
            log("event")
    """
    file = tmp_path / "stderr"
    with file.open("w") as stream:
        journal = (file if any(prefixes) else tmp_path).stat()
        environment = {**os.environ, "JOURNAL_STREAM": f"{journal.st_dev}:{journal.st_ino}"}
        subprocess.run([sys.executable, "-P", "-c", program], stderr=stream, env=environment, check=True)
    assert [line.partition("{")[0] for line in file.read_text().splitlines()] == prefixes

"""`holdfast monitor` and `vault monitor` on a real node."""

import contextlib
import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.processes.command import Holdfast
from support.processes.running import Running, eventually, own_cluster
from support.processes.vault_process import run_vault

from holdfast.client.local import free_ports

running = own_cluster(1)


def create_token(running: Running) -> str:
    holdfast = Holdfast(running)
    holdfast("policy write monitor -", stdin='path "sys/monitor" { capabilities = ["read"] }')
    return holdfast("token create -policy=monitor -field=token")


def log_until_printed(running: Running, output: Path) -> None:
    holdfast = Holdfast(running)

    def is_printed() -> bool:
        holdfast("secrets enable -path=logged kv")
        holdfast("kv put logged/db password=not-for-the-log")
        holdfast("secrets disable logged")
        return "mount_dropped" in output.read_text()

    eventually(is_printed, "it prints the event", every_s=0.5)


@contextlib.contextmanager
def monitoring(running: Running, token: str, output: Path, *flags: str) -> Iterator[subprocess.Popen[str]]:
    """Run the command with a closed port as its first address, until it has printed a line."""
    environment = {
        "HOME": str(output.parent),
        "HOLDFAST_ADDR": f"127.0.0.1:{free_ports(1)[0]},{running.cluster.nodes[0].api_address}",
        "HOLDFAST_CACERT": str(running.cluster.ca_file.resolve()),
        "HOLDFAST_TOKEN": token,
    }
    command = [Path(sys.executable).with_name("holdfast"), "monitor", *flags]
    with (
        output.open("w") as file,
        subprocess.Popen(command, env=environment, stdout=file, stderr=subprocess.PIPE, text=True) as process,
    ):
        try:
            log_until_printed(running, output)
            yield process
        finally:
            process.kill()


def test_lines_are_printed_until_the_token_is_revoked(running: Running, tmp_path: Path) -> None:
    token = create_token(running)
    with monitoring(running, token, tmp_path / "output", "-log-format=json", "-log-level=INFO") as process:
        Holdfast(running)("token revoke", token)
        assert "invalid token" in process.communicate(timeout=60)[1]
    assert process.returncode == 2
    printed = (tmp_path / "output").read_text()
    assert "mount_dropped" in [json.loads(line)["event"] for line in printed.splitlines()]
    assert not [secret for secret in (token, running.token, "not-for-the-log") if secret in printed]


def test_token_without_the_right_is_denied(running: Running) -> None:
    holdfast = Holdfast(running)
    token = holdfast("token create -policy=default -field=token")
    assert "permission denied" in holdfast("monitor", code=2, HOLDFAST_TOKEN=token)


@pytest.mark.requires("vault")
def test_vault_command_prints_lines(running: Running, tmp_path: Path) -> None:
    with run_vault(running, running.cluster.nodes[0], tmp_path, create_token(running), "monitor") as output:
        log_until_printed(running, output)


def test_sealing_is_printed_and_ends_the_command(running: Running, tmp_path: Path) -> None:
    with monitoring(running, running.token, tmp_path / "output") as process:
        Holdfast(running)("operator seal")
        assert "sealed" in process.communicate(timeout=60)[1]
    running.unseal(running.cluster.nodes[0])
    assert process.returncode == 2
    assert " sealed" in (tmp_path / "output").read_text()

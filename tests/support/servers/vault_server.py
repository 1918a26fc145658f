"""A real Vault dev server on loopback, with an empty home directory."""

import contextlib
import json
import os
import re
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

import hvac
import requests
from support.pytest_plugins.prerequisites import require

from holdfast.client.local.node import LOOPBACK, free_ports

TOKEN = "root-of-the-source"


@dataclass(frozen=True)
class VaultServer:
    """client: has the root token. environment: the variables for Vault's clients."""

    address: str
    client: hvac.Client = field(repr=False)
    output: Path = Path()

    @property
    def unseal_key(self) -> str:
        """Vault prints it shortly after it has begun to serve."""
        end = time.monotonic() + 60
        while not (match := re.search(r"Unseal Key: (\S+)\n", self.output.read_text())):
            assert time.monotonic() < end, "vault has printed no unseal key"
            time.sleep(0.1)
        return match[1]

    @property
    def environment(self) -> dict[str, str]:
        return {"VAULT_ADDR": self.address, "VAULT_TOKEN": TOKEN}


def vault_command() -> str:
    """The path of the Vault binary. Skips the test if it is absent."""
    return require("vault")


@contextlib.contextmanager
def vault_server(
    plugin_directory: Path | None = None,
    command: str = "",
    variables: Mapping[str, str] | None = None,
    configuration: Mapping[str, object] | None = None,
) -> Iterator[VaultServer]:
    """Run a server until the block ends.

    command: the binary of another version. variables: for its environment. configuration: added to the dev server's.
    """
    (port,) = free_ports(1)
    # Vault also listens on port + 1, which belongs to another test process. So each server has its own IP address.
    address = f"127.82.{port // 256}.{port % 256}:{port}"
    with (
        socket.socket() as reservation,
        tempfile.TemporaryDirectory(prefix="holdfast-test-") as home,
        Path(home, "output").open("w") as output,
    ):
        reservation.bind((LOOPBACK, port))  # or the port would look free, and a later test could get this server
        environment = {"HOME": home, "PATH": os.environ["PATH"], "CHECKPOINT_DISABLE": "1"}
        # Without credentials, the cloud SDKs in Vault would ask the machine's metadata service for some.
        environment |= {"AWS_EC2_METADATA_DISABLED": "true", "GCE_METADATA_HOST": address}
        # Any other request to a remote host fails at this proxy address. Go sends loopback requests directly.
        environment |= dict.fromkeys(("HTTP_PROXY", "HTTPS_PROXY"), f"http://{LOOPBACK}:1")
        environment |= variables or {}
        flags = ["-dev", f"-dev-root-token-id={TOKEN}", f"-dev-listen-address={address}", "-dev-no-store-token"]
        flags += [f"-dev-plugin-dir={plugin_directory}"] if plugin_directory else []
        if configuration:
            Path(home, "vault.json").write_text(json.dumps(configuration))
            flags.append("-config=vault.json")
        process = subprocess.Popen(
            [command or vault_command(), "server", *flags],
            env=environment,
            cwd=home,
            stdout=output,
            stderr=subprocess.DEVNULL,
        )
        try:
            client = hvac.Client(url=f"http://{address}", token=TOKEN)
            end = time.monotonic() + 180
            while True:
                with contextlib.suppress(requests.ConnectionError, requests.Timeout, hvac.exceptions.VaultError):
                    if "secret/" in client.sys.list_mounted_secrets_engines()["data"]:
                        break
                assert process.poll() is None, "vault ended"
                assert time.monotonic() < end, "vault does not answer"
                time.sleep(0.1)
            yield VaultServer(f"http://{address}", client, Path(output.name))
        finally:
            kill_with_plugins(process)


def kill_with_plugins(process: subprocess.Popen[bytes]) -> None:
    """Kill Vault and its child processes, which would outlive it."""
    if process.poll() is None:
        # Once stopped, it can neither restart a plugin nor release a child's process ID.
        os.kill(process.pid, signal.SIGSTOP)
        os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
        for thread in Path(f"/proc/{process.pid}/task").glob("*/children"):
            for child in thread.read_text().split():
                os.kill(int(child), signal.SIGKILL)
    process.kill()
    process.wait()

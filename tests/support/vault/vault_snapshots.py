"""A real Vault or OpenBao with Raft storage on loopback, and one HTTP client for it and for Holdfast."""

import contextlib
import os
import re
import subprocess
import tempfile
import time
from collections.abc import Iterator, Mapping
from datetime import datetime
from pathlib import Path
from typing import Any

import requests
from support.processes.running import Running, eventually
from support.servers.vault_server import kill_with_plugins, vault_command

from holdfast.client.local.node import LOOPBACK, free_ports

_TIDY_PERIOD_S = 60
_TIDY_MARGIN_S = 4
_TIDY_TIMER_START = re.compile(r"^(\S+) .*starting rollback manager$", re.MULTILINE)


class Api:
    """Vault's HTTP API. `token` is the root token; pass `token=""` to `request` to send none."""

    def __init__(self, url: str, token: str = "", ca_file: Path | None = None) -> None:
        self.url, self.token = url, token
        self._http = requests.Session()
        self._http.trust_env, self._http.verify = False, str(ca_file) if ca_file else True

    @classmethod
    def of_cluster(cls, running: Running) -> Api:
        return cls(f"https://{running.cluster.nodes[0].api_address}", running.token, running.cluster.ca_file)

    def close(self) -> None:
        self._http.close()

    def request(
        self,
        method: str,
        path: str,
        body: Any = None,
        *,
        token: str | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> requests.Response:
        """Send a request and return the response, whatever its status."""
        token = self.token if token is None else token
        sent = {**({"X-Vault-Token": token} if token else {}), **(headers or {})}
        return self._http.request(method, f"{self.url}/v1/{path}", json=body, headers=sent, timeout=120)

    def call(self, method: str, path: str, body: Any = None, **options: Any) -> Any:
        """Send a request that must succeed, and return the whole JSON response."""
        response = self.request(method, path, body, **options)
        assert response.ok, (method, path, response.status_code, response.text)
        return response.json() if response.content else {}

    def write(self, path: str, /, **body: Any) -> Any:
        """Write with the root token, and return the whole JSON response."""
        return self.call("POST", path, body)

    def read(self, path: str, **options: Any) -> Any:
        """Return the `data` of a path."""
        return self.call("GET", path, **options)["data"]

    def list(self, path: str, **options: Any) -> Any:
        """Return the keys under a path."""
        return self.call("LIST", path, **options)["data"]["keys"]


class RaftVault(Api):
    """One Vault node. `keys` are its three unseal keys in base64, of which two are needed, or its recovery keys."""

    def __init__(self, directory: Path, seal: str, storage: str, settings: str = "") -> None:
        self._ports = free_ports(2)
        super().__init__(f"http://{LOOPBACK}:{self._ports[0]}")
        self.directory = directory
        self.config_file = directory / "vault.hcl"
        self.keys: list[str] = []
        self._seal, self._settings = seal, settings
        self._process: subprocess.Popen[bytes] | None = None
        self.configure(storage)

    def request(self, method: str, path: str, body: Any = None, **options: Any) -> requests.Response:
        if method == "POST" and path.endswith(("/secret-id", "/custom-secret-id")):
            self._avoid_tidy()
        return super().request(method, path, body, **options)

    def storage_settings(self, storage: str) -> str:
        """Return the body of the storage stanza for "raft" or "file"."""
        (self.directory / storage).mkdir(exist_ok=True)
        return f'{{ path = "{self.directory / storage}"\n performance_multiplier = 1 }}'

    def configure(self, storage: str) -> None:
        """Write the configuration for the next start."""
        port, cluster_port = self._ports
        self.config_file.write_text(f"""
            disable_mlock = true
            raw_storage_endpoint = true
            {self._settings}
            api_addr = "{self.url}"
            cluster_addr = "https://{LOOPBACK}:{cluster_port}"
            storage "{storage}" {self.storage_settings(storage)}
            listener "tcp" {{
              address = "{LOOPBACK}:{port}"
              cluster_address = "{LOOPBACK}:{cluster_port}"
              tls_disable = true
            }}
            {self._seal}
        """)

    def launch(self, program: str, *flags: str, probe: str = "sys/seal-status") -> None:
        """Start a program on the data directory, and wait until it listens."""
        environment = {"HOME": str(self.directory), "PATH": os.environ["PATH"], "CHECKPOINT_DISABLE": "1"}
        environment["TZ"] = "UTC"  # Vault evaluates rotation schedules in local time
        # As in `vault_server`, nothing may reach a metadata service or a remote host.
        environment |= {"AWS_EC2_METADATA_DISABLED": "true", "GCE_METADATA_HOST": f"{LOOPBACK}:1"}
        environment |= dict.fromkeys(("HTTP_PROXY", "HTTPS_PROXY"), f"http://{LOOPBACK}:1")
        with (self.directory / "log").open("ab") as log:
            command = [program, "server", f"-config={self.config_file}", *flags]
            self._process = subprocess.Popen(command, env=environment, cwd=self.directory, stdout=log, stderr=log)
        eventually(lambda: self._status(probe) == 200, "Vault listens")

    def start(self, program: str) -> None:
        """Start a program on the data directory, initialize it the first time, and wait until it serves."""
        self.launch(program)
        if not self.keys:
            kind = "recovery" if self._seal else "secret"
            created = self.write("sys/init", **{f"{kind}_shares": 3, f"{kind}_threshold": 2})
            self.token = created["root_token"]
            self.keys = created["recovery_keys_base64" if self._seal else "keys_base64"]
        for key in [] if self._seal else self.keys[:2]:
            self.write("sys/unseal", key=key)
        eventually(lambda: self._status("sys/mounts") == 200, "Vault is active")

    def stop(self) -> None:
        if self._process is not None:
            kill_with_plugins(self._process)

    def save_snapshot(self, file: Path) -> Path:
        response = self.request("GET", "sys/storage/raft/snapshot")
        assert response.ok, response.text
        file.write_bytes(response.content)
        return file

    def _avoid_tidy(self) -> None:
        """Wait if AppRole's periodic tidy is about to run, or has just begun.

        Vault 1.21 stores a secret ID's accessor before the secret ID. A tidy that runs between the two writes deletes
        the accessor, and Vault then rejects the secret ID that it has issued. The tidy cannot be turned off.
        """
        started = datetime.fromisoformat(_TIDY_TIMER_START.findall((self.directory / "log").read_text())[-1])
        periods, elapsed_s = divmod(time.time() - started.timestamp() + _TIDY_MARGIN_S, _TIDY_PERIOD_S)
        if periods:
            time.sleep(max(0, 2 * _TIDY_MARGIN_S - elapsed_s))

    def _status(self, path: str) -> int:
        assert self._process is not None
        assert self._process.poll() is None, (self.directory / "log").read_text()
        try:
            return self.request("GET", path).status_code
        except requests.ConnectionError:
            return 0


@contextlib.contextmanager
def raft_vault(program: str = "", seal: str = "", storage: str = "raft", settings: str = "") -> Iterator[RaftVault]:
    """Yield an initialized and unsealed Vault. `seal` is a seal stanza for auto-unseal; `settings` is more HCL."""
    program = program or vault_command()
    with tempfile.TemporaryDirectory(prefix="holdfast-test-") as directory:
        vault = RaftVault(Path(directory), seal, storage, settings)
        try:
            vault.start(program)
            yield vault
        finally:
            vault.stop()
            vault.close()

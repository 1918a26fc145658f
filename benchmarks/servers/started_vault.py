"""HashiCorp Vault, started from the `vault` command: nodes with integrated storage, TLS and a file audit device."""

import json
import os
import shutil
import ssl
import subprocess
import time
import urllib.request
from pathlib import Path
from typing import Any

from holdfast.benchmarks.servers.contract import ServerError
from holdfast.benchmarks.servers.network import Network
from holdfast.benchmarks.servers.plugin import install_plugin
from holdfast.benchmarks.servers.vault_http import VaultHttp
from holdfast.client.local import LocalCluster
from holdfast.client.local.node import LocalNode

_COMMAND = "vault"
_START_S = 60.0
_STOP_S = 10.0


class StartedVault(VaultHttp):
    """A loopback Vault cluster that is stopped after the benchmark."""

    def __init__(
        self,
        folder: Path,
        nodes: int,
        *,
        bulk_load: bool = False,
        plugin: Path | None = None,
        network: Network | None = None,
    ) -> None:
        """Start the nodes. bulk_load: only the first node serves until the caller calls `finish_setup`.

        plugin: a binary plugin to install in the plugin directory.
        """
        program = shutil.which(_COMMAND)
        if program is None:
            raise ServerError(f"there is no `{_COMMAND}` command in PATH to start a server from")
        self.cluster = LocalCluster.create(folder, nodes)  # only for certificates, ports and folders
        if network is not None:
            network.route(self.cluster)
        self._plugin_settings = install_plugin(plugin, folder) if plugin else {}
        self._processes: list[subprocess.Popen[bytes]] = []
        trust = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=str(self.cluster.ca_file)))
        self._direct = urllib.request.build_opener(urllib.request.ProxyHandler({}), trust)
        try:
            for node in self.cluster.nodes:
                self._start(program, node)
                if network is not None:
                    network.started(node.node_id, self._processes[-1].pid)
            self.root_token = token = self._initialize()
            if not bulk_load:
                self.finish_setup()
            first = f"https://{self.cluster.nodes[0].api_address}"
            super().__init__(_COMMAND, first, token, self.cluster.ca_file, [process.pid for process in self._processes])
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        """Stop the nodes."""
        for process in self._processes:
            process.terminate()
        for process in self._processes:
            try:
                process.wait(_STOP_S)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()

    def finish_setup(self) -> None:
        """Join the other nodes and enable a file audit device. Both would slow down a bulk load."""
        first, *others = self.cluster.nodes
        leader = {"leader_api_addr": f"https://{first.api_address}", "leader_ca_cert": self.cluster.ca_file.read_text()}
        for node in others:
            self._done(node, "sys/storage/raft/join", leader)
            self._done(node, "sys/unseal", self._share)  # returns before the node is unsealed
        for node in others:
            while self._done(node, "sys/seal-status")["sealed"]:
                time.sleep(0.1)
        device = {"type": "file", "options": {"file_path": "audit.log"}}
        self._done(first, "sys/audit/file", device, self.root_token)

    def _start(self, program: str, node: LocalNode) -> None:
        certificate = self.cluster.certs_dir.resolve() / node.node_id
        config = {
            "storage": {"raft": {"path": str(node.data_dir.resolve()), "node_id": node.node_id}},
            "listener": {
                "tcp": {
                    "address": node.api_address,
                    "cluster_address": node.cluster_bind,
                    "tls_cert_file": f"{certificate}.crt",
                    "tls_key_file": f"{certificate}.key",
                }
            },
            "api_addr": f"https://{node.api_address}",
            "cluster_addr": f"https://{node.cluster_address}",
            "disable_mlock": True,
            "log_level": "error",
            **self._plugin_settings,
        }
        node.data_dir.mkdir(exist_ok=True)
        (node.directory / "vault.json").write_text(json.dumps(config))
        with node.log_file.open("wb") as log:
            self._processes.append(
                subprocess.Popen(
                    [program, "server", "-config=vault.json"],
                    cwd=node.directory,  # the audit device has one relative path, the same on all nodes
                    env={"PATH": os.environ["PATH"], "HOME": str(node.directory.resolve()), "CHECKPOINT_DISABLE": "1"},
                    stdin=subprocess.DEVNULL,
                    stdout=log,
                    stderr=log,
                )
            )

    def _initialize(self) -> str:
        """Initialize and unseal the first node, and return the root token."""
        first = self.cluster.nodes[0]
        keys = self._done(first, "sys/init", {"secret_shares": 1, "secret_threshold": 1})
        self._share = {"key": keys["keys"][0]}
        self.unseal_key = bytes.fromhex(keys["keys"][0])
        self._done(first, "sys/unseal", self._share)
        self._done(first, "sys/mounts", token=keys["root_token"])  # waits until the first node is active
        return str(keys["root_token"])

    def _done(self, node: LocalNode, path: str, body: dict[str, Any] | None = None, token: str = "") -> dict[str, Any]:
        """Retry a request until it succeeds. A node returns errors during startup, joining and elections."""
        headers = {"X-Vault-Token": token} if token else {}
        url, deadline = f"https://{node.api_address}/v1/{path}", time.monotonic() + _START_S
        request = urllib.request.Request(
            url, json.dumps(body).encode() if body else None, headers, method="PUT" if body else "GET"
        )
        while True:
            try:
                with self._direct.open(request, timeout=_START_S) as response:
                    return dict(json.loads(response.read() or b"{}"))
            except OSError as error:  # includes HTTP errors
                if time.monotonic() > deadline or any(process.poll() is not None for process in self._processes):
                    raise ServerError(f"{_COMMAND} did not start, {path}: {error}; {node.log_tail()}") from None
            time.sleep(0.1)

"""Processes of Holdfast and Vault, with proxy variables, behind one interface."""

import asyncio
import itertools
import json
import os
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

from support.network_matrix.network import DIRECT, LOOPBACK, PROXY_PORT, Network
from support.pytest_plugins.prerequisites import require

from holdfast.common import http
from holdfast.common.tls import client_context
from holdfast.server.certificates.pki import issue_node

HOLDFAST = "Holdfast"
VAULT = "Vault"
START_S = 180

_ports = itertools.count(5000, 2)


class CallFailed(Exception):
    """A product did not do what it was asked."""


async def retry(call: Callable[[], Awaitable[Any]], timeout_s: float, pause_s: float = 0.5) -> Any:
    """Repeat a call until it succeeds."""
    expires_s = time.monotonic() + timeout_s
    while True:
        try:
            return await call()
        except CallFailed:
            if time.monotonic() > expires_s:
                raise
        await asyncio.sleep(pause_s)


class Node:
    """One server. host: the name at which other nodes reach it. The cluster port follows `port`."""

    def __init__(self, product: str, network: Network, root: Path, host: str = LOOPBACK) -> None:
        self.product = product
        self.host = host
        self.port = next(_ports)
        self.name = f"node-{self.port}"
        self.directory = root / self.name
        self.directory.mkdir(0o700)
        self.certificates = root / "cluster-ca"
        self.url = f"{'http' if product == VAULT else 'https'}://{LOOPBACK}:{self.port}"
        self.token = ""
        self.key = ""
        self._tls = client_context(cafile=str(self.certificates / "ca.crt"))
        trust = ("SSL_CERT_FILE", "AWS_CA_BUNDLE", "GRPC_DEFAULT_SSL_ROOTS_FILE_PATH")
        self.environment = dict.fromkeys(trust, network.system_ca.file) | {
            "PATH": os.environ["PATH"],
            "HOME": str(self.directory),
            "HTTPS_PROXY": f"http://{LOOPBACK}:{PROXY_PORT}",
            "NO_PROXY": DIRECT,
            "AWS_EC2_METADATA_DISABLED": "true",
            "AWS_ACCESS_KEY_ID": "a",
            "AWS_SECRET_ACCESS_KEY": "s",
        }

    @property
    def time(self) -> float:
        return time.time()

    async def start(self, *members: Node, joins: Node | None = None, **settings: Any) -> None:
        """Start the process. members: all nodes, if there are several. joins: for Holdfast's retry_join."""
        if self.product == VAULT:
            command = [require("vault"), "server", "-config"]
            settings |= self._vault_settings(members)
        else:
            command = [f"{sys.prefix}/bin/holdfastd", "--config"]
            settings |= self._holdfast_settings(members or (joins or self,))
            if joins:
                settings["cluster"] |= {"initial_members": [], "retry_join": [f"{joins.host}:{joins.port + 1}"]}
        file = self.directory / ("vault.json" if self.product == VAULT else "node.yaml")
        file.touch(0o600)
        file.write_text(json.dumps(settings))
        await self._launch([*command, file])

    async def restart(self) -> None:
        self.process.kill()
        await asyncio.to_thread(self.process.wait)
        await self._launch(self.process.args)
        await retry(self.unseal, START_S)

    async def _launch(self, command: Any) -> None:
        with (self.directory / "log").open("a") as log:
            # Linux may share the processors by session, and a busy machine would then starve all nodes together.
            self.process = subprocess.Popen(  # noqa: ASYNC220
                command, env=self.environment, stdout=log, stderr=log, start_new_session=True
            )

        async def settle() -> None:
            if self.process.poll() is None:
                await self.ask("read", "sys/seal-status")

        await retry(settle, START_S)
        if self.process.poll() is not None:
            raise CallFailed((self.directory / "log").read_text()[-500:])

    async def initialize(self, *others: Node) -> None:
        shares = {"secret_shares": 1, "secret_threshold": 1}
        keys = await retry(lambda: self.ask("update", "sys/init", shares), START_S)
        for node in (self, *others):
            node.token = keys["root_token"]
            node.key = keys["keys_base64"][0]
            await retry(node.unseal, START_S)
        await retry(self.write_policy, START_S)

    async def unseal(self) -> None:
        if (await self.ask("update", "sys/unseal", {"key": self.key}))["sealed"]:
            raise CallFailed("the node is sealed")

    async def write_policy(self) -> None:
        await self.write("sys/policies/acl/probe", policy=f'path "{self.time}" {{ capabilities = ["read"] }}')

    async def send(self, operation: str, path: str, data: Any = None, token: str | None = None) -> http.Response:
        token = self.token if token is None else token
        headers = {"X-Vault-Token": token} if token else {"Content-Type": "application/jose+json"}
        if data and "authorization" in data:  # Vault reads a Kerberos ticket only from the header
            headers["Authorization"] = data["authorization"]
        try:
            return await asyncio.to_thread(
                http.request,
                {"read": "GET", "update": "POST", "delete": "DELETE"}[operation],
                f"{self.url}/v1/{path}",
                limits=http.Limits(40, 2**20),
                body=None if data is None else json.dumps(data).encode(),
                headers=headers,
                tls=self._tls,
            )
        except http.HttpError as error:
            raise CallFailed(f"{path}: {error}") from None

    async def ask(self, operation: str, path: str, data: Any = None, token: str | None = None, **_: Any) -> Any:
        """Like `CoreNode.ask`, so that the cases of `support.network.integrations` work."""
        response = await self.send(operation, path, data, token)
        if response.status >= 300:
            raise CallFailed(f"{path}: {response.status} {response.body.decode()}")
        document = json.loads(response.body or "{}")
        return document.get("data") or document

    async def auth(self, path: str, data: Any, **_: Any) -> None:
        await self.ask("update", path, data, token="")

    async def write(self, path: str, /, **data: Any) -> Any:
        return await self.ask("update", path, data)

    def _vault_settings(self, members: tuple[Node, ...]) -> dict[str, Any]:
        joins = [{"leader_api_addr": member.url} for member in members]
        raft = {"path": str(self.directory), "node_id": self.name, "retry_join": json.dumps(joins)}
        return {
            "disable_mlock": True,
            "api_addr": self.url,
            "cluster_addr": f"https://{self.host}:{self.port + 1}",
            "listener": {"tcp": {"address": f"{LOOPBACK}:{self.port}", "tls_disable": True}},
            "storage": {"raft": raft} if members else {"inmem": {}},
        }

    def _holdfast_settings(self, members: tuple[Node, ...]) -> dict[str, Any]:
        files = issue_node(self.certificates, self.name, sorted({self.host} - {LOOPBACK}), [LOOPBACK])
        tls = {"cert_file": str(files.cert_file), "key_file": str(files.key_file)}
        tls["ca_file"] = str(self.certificates / "ca.crt")
        api, cluster = (
            {"bind": f"{LOOPBACK}:{port}", "advertise": f"{self.host}:{port}", "tls": tls}
            for port in (self.port, self.port + 1)
        )
        cluster["initial_members"] = [
            {
                "node_id": one.name,
                "api_address": f"{one.host}:{one.port}",
                "cluster_address": f"{one.host}:{one.port + 1}",
            }
            for one in members
        ]
        names = {"node_id": self.name, "cluster_name": members[0].name, "data_dir": str(self.directory / "data")}
        return names | {"vault_mode": True, "api": api, "cluster": cluster}

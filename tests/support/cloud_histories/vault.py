"""Real Vault as the subject of a history."""

import asyncio
import http.client
import json
import re
import ssl
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

from support.cloud_histories.product import Reply
from support.fakes.google_cloud import GoogleCloud
from support.fakes.stub_http_server import ReceivedRequest, stub_http_server
from support.network.connect_proxy import connect_proxy
from support.servers.vault_server import TOKEN, VaultServer, vault_server

from holdfast.server.certificates.pki import create_ca, issue_node

_METHODS = {"read": "GET", "update": "POST", "delete": "DELETE"}
_OPT_INS = ("vault_matching", "vault_session_names")
"""The parameters with which a role in Holdfast follows Vault."""
_SERVICES = "www oauth2 iam iamcredentials cloudresourcemanager compute storage pubsub bigquery artifactregistry"
_HOSTS = [f"{service}.googleapis.com" for service in _SERVICES.split()]


class Vault:
    """Implements `Product`. Its GCP engine has no endpoint setting, so a proxy leads Google's names to the mock."""

    name = "Vault"
    server: VaultServer
    google: GoogleCloud

    def __init__(self) -> None:
        self._written_at: dict[str, int] = {}

    def now(self) -> float:
        return time.time()

    def connect(self, cloud: GoogleCloud, config: dict[str, Any]) -> dict[str, Any]:
        self.google = cloud
        return {"credentials": config["credentials"]}

    async def send(self, operation: str, path: str, data: dict[str, Any], token: str | None = None) -> Reply:
        data = {name: value for name, value in data.items() if name not in _OPT_INS}
        roleset = re.fullmatch(r"(.*/roleset/\w+)(/rotate)?", path)
        if roleset is None or operation != "update":
            return self._request(operation, path, data, token)
        # Vault names a roleset's account after the current second, so two writes in one second would collide.
        await asyncio.sleep(self._written_at.get(roleset[1], 0) + 1 - time.time())
        reply = self._request(operation, path, data, token)
        self._written_at[roleset[1]] = int(time.time())
        return reply

    def _request(self, operation: str, path: str, data: dict[str, Any], token: str | None) -> Reply:
        headers = {"X-Vault-Token": TOKEN if token is None else token}
        with closing(http.client.HTTPConnection(self.server.address.removeprefix("http://"), timeout=120)) as server:
            server.request(_METHODS[operation], f"/v1/{path}", json.dumps(data) if data else None, headers)
            response = server.getresponse()
            body = json.loads(response.read() or "{}")
        if response.status >= 400:
            return Reply(error=f"{response.status} {body.get('errors')}")
        return Reply(
            data=body.get("data") or {},
            auth=body.get("auth") or {},
            lease_id=body.get("lease_id", ""),
            warnings=tuple(body.get("warnings") or ()),
        )

    async def restart(self) -> None:
        """Sealing discards the plugins and the leases in memory, and is much faster than a new process."""
        assert await self.send("update", "sys/seal", {})
        assert await self.send("update", "sys/unseal", {"key": self.server.unseal_key})

    async def wait(self, seconds: float) -> None:
        """Vault does the work of the compared steps within their requests."""


@contextmanager
def proxy_to_google(directory: Path, serve: Callable[[ReceivedRequest], tuple[int, bytes]]) -> Iterator[dict[str, str]]:
    """Yield the variables with which Vault reaches a mock under Google's names, and trusts only its certificate."""
    ca = create_ca(directory, "google")
    files = issue_node(directory, "google", _HOSTS)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(files.cert_file, files.key_file)
    with (
        stub_http_server(serve, "application/json", tls=tls) as url,
        connect_proxy({f"{host}:443": int(url.rpartition(":")[2]) for host in _HOSTS}) as proxy,
    ):
        yield {"HTTPS_PROXY": proxy.url, "SSL_CERT_FILE": str(ca.cert_file)}


@contextmanager
def start_vault(directory: Path) -> Iterator[Vault]:
    """Run a server that reaches the mock of Google Cloud."""
    vault = Vault()
    with (
        proxy_to_google(directory, lambda request: vault.google.serve(request)) as variables,
        vault_server(variables=variables) as vault.server,
    ):
        yield vault

"""A real Kubernetes API server with etcd on loopback, to issue and review tokens. No other component runs."""

import base64
import json
import ssl
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from support.pytest_plugins.prerequisites import require

from holdfast.client.local import free_ports

ADMIN = "admin-of-the-cluster"


@dataclass(frozen=True)
class KubeServer:
    """ca_pem: the CA that verifies the server."""

    url: str
    ca_pem: str = field(repr=False)

    def ask(self, path: str, body: dict[str, Any] | None = None, token: str = ADMIN) -> dict[str, Any]:
        """Send a request, by default with the administrator's token."""
        return dict(json.loads(self.read(path, body, token)))

    def read(self, path: str, body: dict[str, Any] | None = None, token: str = ADMIN, method: str = "") -> bytes:
        """Like `ask`, but return the response body unparsed. The method PATCH sends a merge patch."""
        media_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {token}", "Content-Type": media_type}
        request = urllib.request.Request(
            f"{self.url}{path}", None if body is None else json.dumps(body).encode(), headers, method=method or None
        )
        trust = ssl.create_default_context(cadata=self.ca_pem)
        with urllib.request.urlopen(request, context=trust, timeout=30) as answer:
            return bytes(answer.read())

    def write_kubeconfig(self, file: Path, token: str = ADMIN) -> Path:
        """Write a kubeconfig, by default the administrator's, and return its path."""
        cluster = {"server": self.url, "certificate-authority-data": base64.b64encode(self.ca_pem.encode()).decode()}
        kubeconfig = {
            "current-context": "test",
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": token}}],
        }
        file.write_text(json.dumps(kubeconfig))
        return file

    def token(self, account: str, audience: str = "", namespace: str = "default") -> str:
        """Create a service account unless it exists, and return a token for it."""
        accounts = f"/api/v1/namespaces/{namespace}/serviceaccounts"
        try:
            self.ask(accounts, {"metadata": {"name": account}})
        except urllib.error.HTTPError as error:
            error.close()
            if error.code != 409:  # it already exists
                raise
        spec = {"audiences": [audience]} if audience else {}
        made = self.ask(f"{accounts}/{account}/token", {"spec": spec})
        return str(made["status"]["token"])


@contextmanager
def kube_server(folder: Path) -> Iterator[KubeServer]:
    """Run a server until the block ends."""
    etcd, apiserver = require("etcd"), require("kube-apiserver")
    client, peer, port = free_ports(3)
    subprocess.run(["openssl", "genrsa", "-out", folder / "accounts.key", "2048"], check=True, capture_output=True)
    (folder / "tokens.csv").write_text(f"{ADMIN},admin,admin,system:masters\n")
    urls = {name: f"http://127.0.0.1:{number}" for name, number in (("client", client), ("peer", peer))}
    at, between, key = urls["client"], urls["peer"], f"{folder}/accounts.key"
    commands = [
        [
            etcd, f"--data-dir={folder}/etcd", f"--listen-client-urls={at}", f"--advertise-client-urls={at}",
            f"--listen-peer-urls={between}", f"--initial-advertise-peer-urls={between}",
            f"--initial-cluster=default={between}",
        ],
        [
            apiserver, f"--etcd-servers={at}", "--bind-address=127.0.0.1", "--advertise-address=127.0.0.1",
            f"--secure-port={port}", f"--cert-dir={folder}/certs", f"--token-auth-file={folder}/tokens.csv",
            "--service-account-issuer=https://kubernetes.example.com", f"--service-account-key-file={key}",
            f"--service-account-signing-key-file={key}", "--api-audiences=kubernetes,holdfast",
            "--authorization-mode=RBAC", "--service-cluster-ip-range=10.0.0.0/24",
            "--disable-admission-plugins=ServiceAccount",
        ],
    ]  # fmt: skip
    with ExitStack() as stack:
        for number, command in enumerate(commands):
            log = stack.enter_context((folder / f"{number}.log").open("wb"))
            process = subprocess.Popen(command, stdout=log, stderr=log, cwd=folder)
            stack.callback(process.wait)
            stack.callback(process.kill)  # a graceful shutdown of the API server may take a minute
        certificate, end = folder / "certs/apiserver.crt", time.monotonic() + 240
        while True:
            assert process.poll() is None, (folder / "1.log").read_text()[-2000:]
            assert time.monotonic() < end, "the API server does not answer"
            if certificate.exists():
                server = KubeServer(f"https://127.0.0.1:{port}", certificate.read_text())
                try:
                    server.ask("/api/v1/namespaces/default")
                    server.read("/readyz")  # the built-in roles are created after the server starts to respond
                    break
                except urllib.error.HTTPError as error:
                    error.close()
                except OSError:
                    pass
            time.sleep(0.2)
        yield server

"""Runs the programs in tests/clients/azure against real nodes. They reach only the vault and a managed identity's mock.

For each input line `NAME WRAPPED_KEY`, an application creates a secret and a key called NAME. It then prints the value
and the version of the secret `db`, the unwrapped key, the certificate `web`, and the new secret as its managed identity
reads it. Bytes are hexadecimal. It creates its clients once, adds no retries, and exits at the first error.
"""

import base64
import contextlib
import os
import socket
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import requests
from support.fakes.managed_identity import Issuer, identity_endpoint
from support.network.relay import RecordingRelay
from support.processes.fork_server import extend_election_timeouts
from support.processes.running import Running, eventually, running_cluster
from support.pytest_plugins.prerequisites import ROOT, require

from holdfast.client.local import LocalCluster
from holdfast.client.local.node import LocalNode
from holdfast.client.replication import change, finish_copy, finish_promotion, operation_token
from holdfast.server.certificates.pki import issue_node

PROGRAMS = ROOT / "tests/clients/azure"

HOST = "production-kv.vault.example.com"
PORT = 8200
URL = f"https://{HOST}:{PORT}"
AUDIENCE = f"https://vault.example.com:{PORT}"

FAILOVERS = [(kind, cause) for kind in ("dr", "performance") for cause in ("planned", "outage")]

_POLICY = "\n".join(
    f'path "{path}/*" {{ capabilities = ["create", "read", "update", "delete", "list"] }}'
    for path in ("secret", "transit", "pki/managed")
)


class Deployment:
    """A vault with spare clusters, behind one host name. stack: stops everything."""

    def __init__(self, stack: contextlib.ExitStack, folder: Path, *, nodes: int, spares: int) -> None:
        self.folder = folder
        self._stack = stack
        self.clusters = [stack.enter_context(running_cluster(size, _prepare)) for size in (nodes, *[1] * spares)]
        self.primary, *self._spares = self.clusters
        self._relays: list[RecordingRelay] = []
        self._node = self.primary.cluster.wait_serving()
        ca_file = folder / "ca.crt"
        ca_file.write_text("".join(running.cluster.ca_file.read_text() for running in self.clusters))
        (folder / "hosts").write_text(f"127.0.0.1 localhost {HOST} {socket.gethostname()}\n")
        issuer = Issuer()
        self.environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(folder),
            "VAULT_URL": URL,
            "AZURE_AUTHORITY_HOST": URL,
            "AZURE_TENANT_ID": "adfs",
            "REQUESTS_CA_BUNDLE": str(ca_file),
            "NODE_EXTRA_CA_CERTS": str(ca_file),
            **self._create_vault(issuer),
            **stack.enter_context(identity_endpoint(issuer)),
        }

    def start(self, command: Sequence[str]) -> subprocess.Popen[str]:
        """Start a program in its own network, with pipes for its input and output."""
        require("namespaces")
        identity_port = urlsplit(self.environment["IDENTITY_ENDPOINT"]).port
        ours, theirs = socket.socketpair()
        isolated = [require("unshare"), "--map-root-user", "--net", "--pid", "--kill-child", "--mount-proc"]
        isolated += [sys.executable, "-I", str(Path(__file__).parents[1] / "processes/loopback_only.py"), require("ip")]
        isolated += [str(self.folder / "hosts"), str(theirs.fileno()), f"{PORT},{identity_port}"]
        with theirs:
            process = subprocess.Popen(
                [*isolated, *command],
                env=self.environment,
                cwd=self.folder,
                pass_fds=[theirs.fileno()],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
            )
        self._stack.callback(self._stack.enter_context(process).kill)
        with ours:
            vault, identity = socket.recv_fds(ours, 1, 2)[1]
        self._relays.append(self._relay(vault, self._node.api_port))
        self._relay(identity, identity_port)
        return process

    def call(self, method: str, path: str, **body: Any) -> Any:
        """Send a request to Azure's API with the root token."""
        response = requests.request(
            method,
            f"https://{self._node.api_address}/{path}?api-version=7.6",
            json=body or None,
            headers={"Authorization": f"Bearer {self.primary.token}"},
            verify=str(self.primary.cluster.ca_file),
            timeout=60,
        )
        assert response.ok, response.text
        return response.json()

    def save_snapshot(self) -> None:
        with self.primary.client() as client:
            client.snapshots.save(self.folder / "snapshot")

    def restore_snapshot(self) -> None:
        with self.primary.client() as client:
            client.snapshots.restore(self.folder / "snapshot")
        self._direct_clients(self.primary.cluster.wait_serving())

    def kill_leader(self) -> None:
        leader = self.primary.cluster.wait_serving()
        leader.kill()
        self._direct_clients(next(node for node in self.primary.cluster.nodes if node is not leader))

    def fail_over(self, kind: str, cause: str) -> None:
        """Make a spare cluster a secondary, promote it, and stop the former primary."""
        base = f"sys/replication/{kind}"
        former = self.primary
        secondary = self._spares.pop()
        with former.client() as client:
            if client.logical.read(f"{base}/status").data["mode"] != "primary":
                client.logical.write(f"{base}/primary/enable", {})
            invitation = client.logical.write(f"{base}/primary/secondary-token", {"id": f"{kind}-{cause}"})
        with secondary.client() as client:
            change(client, "secondary/enable", {"token": invitation.data["token"]}, base=base)
            finish_copy(client)
            parameters: dict[str, Any] = {"async": True}
            if kind == "dr":
                parameters["dr_operation_token"] = operation_token(client, secondary.shares)
                secondary.token = former.token
            if cause == "outage":
                _kill(former)
                parameters["force"] = True
            finish_promotion(client, change(client, "secondary/promote", parameters, base=base), base=base)
        _kill(former)
        self.primary = secondary
        self._direct_clients(secondary.cluster.nodes[0])

    def _direct_clients(self, node: LocalNode) -> None:
        """Send new connections to a node as soon as it serves, as a load balancer does."""
        with self.primary.client(node.api_address) as client:
            eventually(lambda: client.kv.put("health", {}), "the node accepts writes")
        self._node = node
        for relay in self._relays:
            relay.target_port = node.api_port

    def _relay(self, descriptor: int, port: int) -> RecordingRelay:
        relay = RecordingRelay(port, Path(os.devnull), socket.socket(fileno=descriptor))
        return self._stack.enter_context(contextlib.closing(relay))

    def _create_vault(self, issuer: Issuer) -> dict[str, str]:
        """Return the variables with the client secret."""
        with self.primary.client() as client:
            write = client.logical.write
            write("sys/mounts/transit", {"type": "transit"})
            write("sys/mounts/pki", {"type": "pki", "config": {"max_lease_ttl": "87600h"}})
            write("sys/policies/acl/shop", {"policy": _POLICY})
            write("sys/auth/jwt", {"type": "jwt"})
            write("auth/jwt/config", issuer.config)
            write("auth/jwt/role/shop", issuer.role(AUDIENCE, ["shop"]))
            write("auth/jwt/config/bearer", {"roles": ["shop"]})
            write("sys/auth/approle", {"type": "approle"})
            write("auth/approle/role/shop", {"token_policies": ["shop"], "role_id": "shop"})
            secret_id = write("auth/approle/role/shop/secret-id", {}).data["secret_id"]
        return {"AZURE_CLIENT_ID": "shop", "AZURE_CLIENT_SECRET": secret_id}


def check_continuity(vault: Deployment, command: Sequence[str], failovers: Sequence[tuple[str, str]]) -> None:
    """Assert that one process gets the same results after a restore, the loss of the leader and each failover."""
    version = vault.call("PUT", "secrets/db", value="password")["id"].rpartition("/")[2]
    vault.call("POST", "keys/wrapping/create", kty="RSA")
    data_key = base64.urlsafe_b64encode(b"data-key").decode()
    wrapped = vault.call("POST", "keys/wrapping//wrapkey", alg="RSA-OAEP-256", value=data_key)["value"]
    policy = {"issuer": {"name": "Self"}, "x509_props": {"subject": "CN=web"}}
    vault.call("POST", "certificates/web/create", policy=policy)
    certificate = base64.b64decode(vault.call("GET", "certificates/web")["cer"]).hex()
    vault.save_snapshot()  # before the application's login, so the restore invalidates its token
    application = vault.start(command)

    def check(name: str) -> None:
        print(name, base64.urlsafe_b64decode(f"{wrapped}==").hex(), file=application.stdin, flush=True)
        output = application.stdout.readline().split()
        assert output == ["password", version, "data-key", certificate, name], f"{name}: {output}"
        assert vault.call("GET", f"keys/{name}")["key"]["e"] == "AQAB"

    check("start")
    vault.restore_snapshot()
    check("restore")
    vault.kill_leader()
    check("new-leader")
    for kind, cause in failovers:
        vault.fail_over(kind, cause)
        check(f"{kind}-{cause}")


def _prepare(cluster: LocalCluster) -> None:
    extend_election_timeouts(cluster.nodes if len(cluster.nodes) > 1 else ())
    for node in cluster.nodes:
        for file in cluster.certs_dir.glob(f"{node.node_id}.*"):
            file.unlink()
        issue_node(cluster.certs_dir, node.node_id, [*node.dns_names, HOST], [node.host])


def _kill(running: Running) -> None:
    for node in running.cluster.nodes:
        node.kill()

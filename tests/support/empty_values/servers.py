"""Starts the compared servers, and sends them requests through HTTP and gRPC."""

import contextlib
import http.client
import json
import ssl
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlencode

import grpc
import yaml
from support.cloud_histories.vault import proxy_to_google
from support.differential.comparison import Response
from support.empty_values.scenarios import INSIDE, Step
from support.fakes.google_cloud import GoogleCloud
from support.inputs.client_certificates import CertificateWithKey
from support.processes.fork_server import extend_election_timeouts
from support.processes.running import configure, eventually, running_cluster
from support.servers.vault_server import TOKEN, vault_server

from holdfast.client.local import LocalCluster, free_ports
from holdfast.proto.v1 import logical_pb2, logical_pb2_grpc
from holdfast.server.certificates.pki import create_ca, issue_node

_TIMEOUT_S = 120
_OPERATIONS = {
    "GET": logical_pb2.OPERATION_READ,
    "POST": logical_pb2.OPERATION_WRITE,
    "PATCH": logical_pb2.OPERATION_PATCH,
    "DELETE": logical_pb2.OPERATION_DELETE,
    "LIST": logical_pb2.OPERATION_LIST,
}
_STATUSES = {grpc.StatusCode.INTERNAL: 500, grpc.StatusCode.UNKNOWN: 500, grpc.StatusCode.RESOURCE_EXHAUSTED: 429}


@dataclass(frozen=True, kw_only=True)
class Endpoint:
    """Where a server listens. certificate_address: the port that asks for client certificates."""

    address: str
    certificate_address: str
    ca_file: Path
    has_tls: bool
    root_token: str


def _within_rate_limit(send: Callable[[Step], Response], step: Step) -> Response:
    """Repeat a request until it is served, so that the limit on key ceremonies does not pass for a rejection."""

    def attempt() -> Response | None:
        response = send(step)
        return None if response.status == 429 else response

    return eventually(attempt, f"{step.name} is served", _TIMEOUT_S, every_s=1)


class Server:
    """A client of one server's HTTP API. It keeps its connections, because handshakes would cost most of the time."""

    def __init__(self, name: str, endpoint: Endpoint, folder: Path) -> None:
        self.name = name
        self.endpoint = endpoint
        self._folder = folder
        self._connections: dict[tuple[str, CertificateWithKey | None], http.client.HTTPConnection] = {}

    def send(self, step: Step) -> Response:
        """Send a step whose variables have been replaced. If the server drops the connection, the status is 500."""
        return _within_rate_limit(self._send, step)

    def _send(self, step: Step) -> Response:
        headers = {"X-Vault-Token": self.endpoint.root_token if step.token is None else step.token, **step.headers}
        if step.method == "PATCH":
            headers["Content-Type"] = "application/merge-patch+json"
        url, body = f"/v1/{quote(step.path)}", None
        if step.method in ("POST", "PATCH") or (step.method == "DELETE" and step.body):
            body = json.dumps(step.body)
        elif step.body:
            url += f"?{urlencode({name: value or '' for name, value in step.body.items()}, doseq=True)}"
        connection = self._connect(step.address, step.certificate)
        for _ in range(2):  # the server may have closed an idle connection
            try:
                connection.request(step.method, url, body, headers)
                response = connection.getresponse()
            except ConnectionError, ssl.SSLEOFError:
                connection.close()
                continue
            content = response.read()
            is_json = content and "json" in response.getheader("Content-Type", "")
            return Response(response.status, json.loads(content) if is_json else {})
        return Response(500, {"errors": ["the connection was closed"]})

    def require(self, step: Step) -> Any:
        """Return the body of a response that must be a success."""
        response = self.send(step)
        assert response.status < 300, f"{self.name}: {step.name}: {response}"
        return response.body

    def close(self) -> None:
        for connection in self._connections.values():
            connection.close()

    def _connect(self, source: str, certificate: CertificateWithKey | None) -> http.client.HTTPConnection:
        if (source, certificate) not in self._connections:
            options: Any = {"source_address": (source, 0), "timeout": _TIMEOUT_S}
            if certificate or self.endpoint.has_tls:
                address = self.endpoint.certificate_address if certificate else self.endpoint.address
                connection: Any = http.client.HTTPSConnection(address, context=self._tls(certificate), **options)
            else:
                connection = http.client.HTTPConnection(self.endpoint.address, **options)
            self._connections[source, certificate] = connection
        return self._connections[source, certificate]

    def _tls(self, certificate: CertificateWithKey | None) -> ssl.SSLContext:
        context = ssl.create_default_context(cafile=self.endpoint.ca_file)
        if certificate:
            file = self._folder / "client.pem"
            file.write_text(certificate.pem + certificate.key_pem)
            context.load_cert_chain(file)
        return context


class Node(Server):
    """A Holdfast node, which also serves gRPC."""

    def __init__(self, endpoint: Endpoint, folder: Path, *, vault_mode: bool) -> None:
        super().__init__(f"Vault mode {'on' if vault_mode else 'off'}", endpoint, folder)
        self.vault_mode = vault_mode
        self.channel = grpc.secure_channel(
            endpoint.address, grpc.ssl_channel_credentials(endpoint.ca_file.read_bytes())
        )
        self._logical = logical_pb2_grpc.LogicalServiceStub(self.channel)

    def execute(self, step: Step) -> Response:
        """Like `send`, but through gRPC's generic call."""
        return _within_rate_limit(self._execute, step)

    def _execute(self, step: Step) -> Response:
        assert (step.address, step.certificate) == (INSIDE, None)
        token = self.endpoint.root_token if step.token is None else step.token
        request = logical_pb2.ExecuteRequest(
            operation=_OPERATIONS[step.method], path=step.path, data=json.dumps(step.body).encode()
        )
        try:
            reply = self._logical.Execute(request, _TIMEOUT_S, [("x-holdfast-token", token)] if token else [])
        except grpc.RpcError as error:
            return Response(_STATUSES.get(error.code(), 400), {"errors": [error.details()]})
        body = {name: json.loads(getattr(reply, name) or "null") for name in ("data", "auth", "wrap_info")}
        if (body["data"] or {}).keys() == {"content_type", "body"}:  # the OIDC provider's, without its status
            raw = json.loads(body["data"]["body"])
            return Response(400 if "error" in raw else 200, raw)
        return Response(
            200, (body["data"] or {}) | body | {"lease_id": reply.lease_id, "lease_duration": reply.lease_duration_s}
        )

    def close(self) -> None:
        self.channel.close()
        super().close()


@contextlib.contextmanager
def start_node(folder: Path, *, vault_mode: bool) -> Iterator[Node]:
    """Run a node whose longest TTL is Vault's."""
    certificate_address = f"{INSIDE}:{free_ports(1)[0]}"

    def prepare(cluster: LocalCluster) -> None:
        extend_election_timeouts(cluster.nodes)
        api = yaml.safe_load(cluster.nodes[0].config_file.read_text())["api"]
        api["certificate_bind"] = certificate_address
        configure(cluster.nodes[0], api=api, vault_mode=vault_mode, max_lease_ttl="768h")

    with running_cluster(1, prepare) as running:
        endpoint = Endpoint(
            address=running.cluster.nodes[0].api_address,
            certificate_address=certificate_address,
            ca_file=running.cluster.ca_file,
            has_tls=True,
            root_token=running.token,
        )
        with contextlib.closing(Node(endpoint, folder, vault_mode=vault_mode)) as node:
            yield node


@contextlib.contextmanager
def start_vault(folder: Path, google: GoogleCloud) -> Iterator[Server]:
    """Run Vault with a second listener, for client certificates."""
    ca = create_ca(folder, "vault")
    files = issue_node(folder, "vault", ip_addresses=[INSIDE])
    certificate_address, cluster_address = (f"{INSIDE}:{port}" for port in free_ports(2))
    listener = {
        "address": certificate_address,
        "cluster_address": cluster_address,
        "tls_cert_file": str(files.cert_file),
        "tls_key_file": str(files.key_file),
    }
    (proxy_folder := folder / "google").mkdir(0o700)
    with (
        proxy_to_google(proxy_folder, google.serve) as variables,
        vault_server(variables=variables, configuration={"listener": [{"tcp": listener}]}) as vault,
    ):
        endpoint = Endpoint(
            address=vault.address.removeprefix("http://"),
            certificate_address=certificate_address,
            ca_file=ca.cert_file,
            has_tls=False,
            root_token=TOKEN,
        )
        with contextlib.closing(Server("Vault", endpoint, folder)) as server:
            yield server

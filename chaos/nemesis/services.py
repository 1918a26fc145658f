"""External services that the harness runs and can make stop, hang or fail.

There are an unseal provider (the encrypt and decrypt endpoints of Vault's transit engine), an audit receiver and a
Kubernetes API. All serve HTTPS with certificates from the cluster's CA. A scenario creates the service, lists its
`setup`, and uses its methods as faults:

    PROVIDER = UnsealProvider()
    Scenario(..., setup=[PROVIDER.setup], timeline=[at(1, do("add", PROVIDER.add)), at(5, PROVIDER.gone())])
"""

import base64
import contextlib
import json
import secrets
import socket
import ssl
import subprocess
import threading
from collections.abc import Mapping
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, Literal

import yaml

from holdfast.chaos.hosts.contract import Capability
from holdfast.chaos.nemesis.contract import Fault, FaultError, Injection, format_argument
from holdfast.chaos.nemesis.targets import Target, resolve
from holdfast.chaos.world import AUDIT_FILES, World
from holdfast.client.local.node import daemon_command, free_ports

Mode = Literal["serving", "hanging", "failing", "gone"]
"""hanging: accepts requests and never responds. failing: returns 503. gone: the port is closed."""

HANG_S = 600.0

_BODY_BYTES_MAX = 32 * 1024 * 1024


class Service:
    """An HTTPS server in the harness process. Subclasses implement `answer`."""

    what = ""

    def __init__(self) -> None:
        self._mode: Mode = "serving"
        self._to: frozenset[str] | None = None
        self._changed = threading.Event()
        self._server: ThreadingHTTPServer | None = None
        self._context: ssl.SSLContext | None = None
        self._host = ""
        self._port = 0
        self.requests = 0

    def setup(self, world: World) -> None:
        """Issue a certificate and start listening. Use this in a scenario's `setup`. Raises FaultError."""
        self.close()
        self._mode = "serving"
        self._host = _own_address(world)
        certs = certs_dir(world)
        files = certs / f"{self.what}.crt", certs / f"{self.what}.key"
        if not files[0].exists():
            holdfastd("certs", "issue", str(certs), self.what, "--ip", self._host)
        self._context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self._context.load_cert_chain(*files)
        [self._port] = free_ports(1)  # a port that no outgoing connection takes while the server is down
        self._listen()

    @property
    def address(self) -> str:
        """The URL that nodes connect to."""
        return f"https://{self._host}:{self._port}"

    def set_mode(self, mode: Mode, *, to: frozenset[str] | None = None) -> None:
        """Set the service's mode. `to` limits hanging to these client addresses; None means all clients."""
        self._mode, self._to = mode, to
        self._changed.set()  # wakes hanging requests
        self._changed = threading.Event()
        if mode == "gone":
            self.close()
        elif self._server is None:
            self._listen()

    def close(self) -> None:
        """Stop listening. Idempotent."""
        if self._server is not None:
            self._server.shutdown()
            self._server.server_close()
            self._server = None

    def gone(self) -> Fault:
        """Return a fault that closes the port."""
        return self._bad("gone", "gone")

    def hanging(self, target: Target = "all") -> Fault:
        """Return a fault that makes requests hang. Targeting specific nodes requires a separate address per node."""
        if target == "all":
            return self._bad("hanging", "hangs")
        return self._bad("hanging", f"hangs for {format_argument(target)}", target, Capability.NETNS)

    def failing(self) -> Fault:
        """Return a fault that makes requests fail with 503."""
        return self._bad("failing", "fails")

    def _bad(self, mode: Mode, does: str, target: Target = "all", *needs: str) -> Fault:
        """Return a fault that puts the service in `mode` until it is healed.

        does: the verb in the fault's name.
        target: the nodes whose requests are affected.
        needs: the host capabilities that the fault requires.
        """

        def inject(world: World) -> Injection:
            targets = resolve(world, target)
            hosts = {world.cluster.nodes[node_id].api_bind.rpartition(":")[0] for node_id in targets}
            self.set_mode(mode, to=None if target == "all" else frozenset(hosts))
            return Injection(targets, lambda: self.set_mode("serving"))

        return Fault(f"{self.what} {does}", inject, frozenset(needs))

    def answer(self, path: str, body: bytes) -> tuple[int, object]:
        """Handle a request and return the response's status and JSON body."""
        raise NotImplementedError

    def _listen(self) -> None:
        assert self._context is not None, "setup comes first"
        server = ThreadingHTTPServer((self._host, self._port), self._handler())
        server.daemon_threads = True
        server.socket.listen(socket.SOMAXCONN)
        server.socket = self._context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
        self._server = server
        threading.Thread(target=server.serve_forever, name=self.what, daemon=True).start()

    def _handler(self) -> type[BaseHTTPRequestHandler]:
        service = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"
            timeout = 60

            def do_POST(self) -> None:
                body = self.rfile.read(min(int(self.headers.get("Content-Length", 0)), _BODY_BYTES_MAX))
                self.close_connection = service._mode == "gone"
                status, response = service._respond(self.path, body, str(self.client_address[0]))
                if status == 0:
                    self.close_connection = True
                    return
                text = json.dumps(response).encode()
                self.send_response(status)
                self.send_header("Content-Length", str(len(text)))
                self.end_headers()
                self.wfile.write(text)

            def handle(self) -> None:
                with contextlib.suppress(OSError):  # the client disconnected or does not use TLS
                    super().handle()

            def finish(self) -> None:
                with contextlib.suppress(OSError):
                    super().finish()

            def log_message(self, format: str, *args: Any) -> None:  # noqa: A002
                """Suppress request logging."""

        return Handler

    def _respond(self, path: str, body: bytes, host: str) -> tuple[int, object]:
        """Like `answer`, but apply the current mode. Status 0 closes the connection. `host` is the client's address."""
        self.requests += 1
        changed = self._changed  # read before the mode, so that no wakeup is missed
        while self._mode == "hanging" and (self._to is None or host in self._to):
            changed.wait(HANG_S)
            changed = self._changed
        if self._mode == "gone":
            return 0, None
        return (503, {"errors": ["out of order"]}) if self._mode == "failing" else self.answer(path, body)


class UnsealProvider(Service):
    """A fake transit engine with one key.

    A ciphertext is a handle to plaintext in this process's memory; nothing is encrypted or persisted.
    """

    what = "chaos-transit"
    PROVIDER = "chaos"

    def __init__(self) -> None:
        super().__init__()
        self._kept: dict[str, tuple[str, str]] = {}

    def setup(self, world: World) -> None:
        """Start the service and configure it on every node. Nodes can auto-unseal with it after `add`."""
        super().setup(world)
        token_file = world.folder / "transit-token"
        token_file.touch(mode=0o600)
        token_file.write_text("chaos\n")
        for node in world.cluster.nodes.values():
            config = yaml.safe_load(node.config_file.read_text())
            seal = config.setdefault("seal", {})
            seal.setdefault("on_quorum_return", "auto")
            seal.setdefault("provider_check_interval", "2s")
            seal.setdefault("providers", {})[self.PROVIDER] = {
                "type": "transit",
                "token_file": str(token_file.resolve()),
                "ca_file": str((certs_dir(world) / "ca.crt").resolve()),
            }
            node.config_file.write_text(yaml.safe_dump(config, sort_keys=False))

    def add(self, world: World) -> Mapping[str, Any]:
        """Add this seal provider, so that it also wraps the root key. Use this as an operator step."""
        with world.cluster.client(timeout_s=30.0) as client:
            client.seal_providers.add(
                self.PROVIDER, type="transit", priority=1, parameters={"address": self.address, "key": "holdfast"}
            )
        return {"provider": self.PROVIDER}

    def answer(self, path: str, body: bytes) -> tuple[int, object]:
        request = json.loads(body)
        aad = request.get("associated_data", "")
        if path == "/v1/transit/encrypt/holdfast":
            name = secrets.token_urlsafe(24)
            self._kept[name] = request["plaintext"], aad
            return 200, {"data": {"ciphertext": f"vault:v1:{base64.b64encode(name.encode()).decode()}"}}
        if path == "/v1/transit/decrypt/holdfast":
            name = base64.b64decode(request["ciphertext"].rpartition(":")[2]).decode()
            plaintext, bound = self._kept.get(name, ("", ""))
            if plaintext and bound == aad:
                return 200, {"data": {"plaintext": plaintext}}
            return 400, {"errors": ["invalid ciphertext"]}
        return 404, {"errors": ["no handler for route"]}


class AuditReceiver(Service):
    """Appends received audit entries to a file that checkers use as evidence."""

    what = "chaos-audit"

    def __init__(self) -> None:
        super().__init__()
        self._file = Path()
        self._lock = threading.Lock()

    def setup(self, world: World) -> None:
        super().setup(world)
        self._file = world.folder / "audit-received.jsonl"
        self._file.touch(mode=0o600)
        files = world.facts.setdefault(AUDIT_FILES, [])
        if str(self._file) not in files:
            files.append(str(self._file))

    def enable(self, world: World) -> Mapping[str, Any]:
        """Enable an HTTP audit device that sends to this receiver. Use this as an operator step."""
        options = {"uri": f"{self.address}/audit", "ca_file": str((certs_dir(world) / "ca.crt").resolve())}
        with world.cluster.client(timeout_s=30.0) as client:
            client.logical.write("sys/audit/chaos", {"type": "http", "options": options})
        return {"device": "chaos"}

    def answer(self, path: str, body: bytes) -> tuple[int, object]:  # noqa: ARG002
        with self._lock, self._file.open("ab") as file:
            file.write(body)
        return 200, {}


class KubernetesApi(Service):
    """Reviews every token as that of the service account shop/web. what: names its certificate and its faults."""

    def __init__(self, what: str) -> None:
        super().__init__()
        self.what = what

    def answer(self, path: str, body: bytes) -> tuple[int, object]:  # noqa: ARG002
        user = {"username": "system:serviceaccount:shop:web", "uid": "1"}
        return 201, {"status": {"authenticated": True, "audiences": ["holdfast"], "user": user}}


def certs_dir(world: World) -> Path:
    """Return the directory of the cluster's CA and node certificates."""
    node = next(iter(world.cluster.nodes.values()))
    return Path(yaml.safe_load(node.config_file.read_text())["cluster"]["tls"]["ca_file"]).parent


def holdfastd(*arguments: str, environment: Mapping[str, str] | None = None) -> None:
    """Run a command of holdfastd. Raises FaultError."""
    result = subprocess.run(
        [*daemon_command(), *arguments], capture_output=True, text=True, check=False, env=environment
    )
    if result.returncode != 0:
        raise FaultError(f"holdfastd {arguments[0]} failed: {result.stderr.strip()[:500]}")


def _own_address(world: World) -> str:
    """Return the address at which nodes reach this process: the source address of its route to them."""
    node = next(iter(world.cluster.nodes.values()))
    host, _, port = node.api_address.rpartition(":")
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        probe.connect((host, int(port)))  # sends nothing
        return str(probe.getsockname()[0])

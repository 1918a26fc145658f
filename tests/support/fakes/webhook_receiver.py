"""An HTTPS receiver of notifications on loopback, with keep-alive connections and a CA of its own."""

import ssl
import tempfile
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from support.fakes.stub_http_server import ReceivedRequest

from holdfast.server.certificates.pki import create_ca, issue_node


@dataclass
class WebhookReceiver:
    """answer: returns the status of a response. headers: those of every response."""

    ca_cert: str
    host: str = ""
    answer: Callable[[ReceivedRequest], int] = lambda _: 200
    headers: dict[str, str] = field(default_factory=dict)
    requests: list[ReceivedRequest] = field(default_factory=list)
    connections: int = 0

    @property
    def url(self) -> str:
        return f"https://{self.host}"


@contextmanager
def webhook_receiver(*names: str) -> Iterator[WebhookReceiver]:
    """names: those of its certificate, besides localhost."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        create_ca(folder, "receiver")
        files = issue_node(folder, "receiver", ["localhost", *names])
        with receiver_at(("localhost", 0), folder / "ca.crt", files.cert_file, files.key_file) as receiver:
            yield receiver


@contextmanager
def receiver_at(address: tuple[str, int], ca_file: Path, cert_file: Path, key_file: Path) -> Iterator[WebhookReceiver]:
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(cert_file, key_file)
    receiver = WebhookReceiver(ca_file.read_text())

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True

        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers["Content-Length"]))
            request = ReceivedRequest(self.command, self.path, self.headers, body)
            receiver.requests.append(request)
            self.send_response(receiver.answer(request), "the receiver's own words")
            self.send_header("Location", f"{receiver.url}/moved")
            self.send_header("Content-Length", "0")
            for name, value in receiver.headers.items():
                self.send_header(name, value)
            self.end_headers()

        def log_message(self, *_: object) -> None:
            pass

    class Server(ThreadingHTTPServer):
        def verify_request(self, *_: object) -> bool:
            receiver.connections += 1
            return True

        def handle_error(self, *_: object) -> None:
            """A sender may reject the certificate, or be killed."""

    with Server(address, Handler) as server:
        server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
        receiver.host = f"{address[0]}:{server.server_port}"
        thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01})
        thread.start()
        try:
            yield receiver
        finally:
            server.shutdown()
            thread.join()

"""Helpers for the tests that compare a secrets engine in Vault with its import."""

import json
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from support.vault.vault_snapshots import Api


def differences(vault: Api, cluster: Api, path: str, *ignored: str) -> dict[str, tuple[Any, Any]]:
    """Return the fields of Vault's response that the cluster reports differently. All empty values are equal."""
    expected, actual = vault.read(path), cluster.read(path)
    return {
        name: (value, actual.get(name))
        for name, value in expected.items()
        if name not in ignored and _normalize(value) != _normalize(actual.get(name))
    }


def _normalize(value: Any) -> Any:
    if isinstance(value, dict):
        return {name: _normalize(item) for name, item in value.items() if _normalize(item) is not None} or None
    if isinstance(value, str) and value[:2] == "20" and value[10:11] == "T":
        return datetime.fromisoformat(value)
    return (value.strip() if isinstance(value, str) else value) or None


def create_token(vault: Api, mount: str, **parameters: Any) -> str:
    """Return a token that may use everything in a mount, and create child tokens."""
    rule = '{ capabilities = ["create", "read", "update"] }'
    policy = f'path "{mount}/*" {rule}\npath "auth/token/create" {rule}'
    vault.write(f"sys/policies/acl/{mount}", policy=policy)
    return str(vault.write("auth/token/create", policies=[mount], **parameters)["auth"]["client_token"])


def raw_prefix(vault: Api, mount: str) -> str:
    """Return the path at which Vault serves the storage of a mount."""
    return f"sys/raw/logical/{vault.read('sys/mounts')[f'{mount}/']['uuid']}"


def read_raw(vault: Api, path: str) -> Any:
    return json.loads(vault.read(path)["value"])


def write_raw(vault: Api, path: str, record: Any) -> None:
    """Store a record as an older Vault, or one with access to a cloud, would have."""
    vault.write(path, value=json.dumps(record))


def lease_exists(api: Api, lease_id: str) -> bool:
    return api.request("PUT", "sys/leases/lookup", {"lease_id": lease_id}).ok


@dataclass
class RecordingServer:
    """An HTTP server. `requests` has the method and path of each request."""

    url: str = ""
    requests: list[tuple[str, str]] = field(default_factory=list)

    def paths(self, method: str) -> list[str]:
        return [path for used, path in self.requests if used == method]


@contextmanager
def recording_server(respond: Callable[[str, str], Any]) -> Iterator[RecordingServer]:
    """Run a loopback server. `respond` returns the JSON response for a method and path, or None for 204."""
    recording = RecordingServer()

    class Handler(BaseHTTPRequestHandler):
        def _serve(self) -> None:
            self.rfile.read(int(self.headers.get("Content-Length") or 0))
            recording.requests.append((self.command, self.path))
            response = respond(self.command, self.path)
            content = b"" if response is None else json.dumps(response).encode()
            self.send_response(200 if content else 204)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(content)))
            self.end_headers()
            self.wfile.write(content)

        do_GET = do_PUT = do_POST = do_DELETE = _serve  # noqa: N815

        def log_message(self, format: str, *args: Any) -> None:  # noqa: A002
            """Log nothing."""

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        recording.url = f"http://127.0.0.1:{server.server_port}"
        thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.05})
        thread.start()
        try:
            yield recording
        finally:
            server.shutdown()
            thread.join()

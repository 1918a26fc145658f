"""A fake of Azure Key Vault's secrets API, over TLS on loopback.

No implementation runs locally, so the responses follow our reading of the documentation. Azure's own client validates
them.
"""

import contextlib
import json
import ssl
import threading
from collections.abc import Iterator
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit

from holdfast.client.local.node import LOOPBACK
from holdfast.server.certificates.pki import create_ca, issue_node

TOKEN = "token-of-amy"
PAGE = 3


@dataclass
class KeyVault:
    """The state of the fake vault.

    secrets: the versions by name, oldest first, each with `value` and its other API fields.
    others: the names in the other collections, such as `keys`; None if listing one is forbidden.
    busy: how many of the next requests get status 429.
    """

    address: str
    ca_file: Path
    secrets: dict[str, list[dict[str, Any]]] = field(default_factory=dict)
    busy: int = 0
    others: dict[str, list[str] | None] = field(default_factory=dict)

    def put(self, name: str, value: str, created: int, *, enabled: bool = True, **more: Any) -> None:
        """Add a version. more: contentType, tags, managed, and nbf and exp of its attributes."""
        versions = self.secrets.setdefault(name, [])
        attributes = {"enabled": enabled, "created": created, "updated": created, "recoveryLevel": "Recoverable"}
        attributes |= {member: more.pop(member) for member in ("nbf", "exp") if member in more}
        path = f"{self.address}/secrets/{name}/{len(versions):032x}"
        versions.append({"value": value, "id": path, "attributes": attributes, **more})

    def answer(self, path: str, skip: int) -> tuple[int, Any]:
        """The status and the body for a path."""
        collection, *rest = path.strip("/").split("/")
        match rest:
            case [] if collection != "secrets":
                if (names := self.others.get(collection, [])) is None:
                    return 403, {"error": {"code": "Forbidden"}}
                kind = collection.removeprefix("deleted")
                found = [{"kid" if kind == "keys" else "id": f"{self.address}/{kind}/{name}"} for name in names]
            case []:
                found = [{**known[-1], "id": f"{self.address}/secrets/{name}"} for name, known in self.secrets.items()]
            case [name, "versions"] if name in self.secrets:
                found = self.secrets[name][::-1]
            case [name, *version] if name in self.secrets:
                [one] = [one for one in self.secrets[name] if one["id"].endswith("/".join(version))][-1:]
                if one["attributes"]["enabled"]:
                    return 200, one
                return 403, {"error": {"code": "Forbidden", "innererror": {"code": "SecretDisabled"}}}
            case _:
                return 404, {"error": {"code": "SecretNotFound", "message": "not found"}}
        items = [{name: value for name, value in one.items() if name != "value"} for one in found[skip : skip + PAGE]]
        more = f"{self.address}{path}?api-version=7.6&$skiptoken={skip + PAGE}" if skip + PAGE < len(found) else None
        return 200, {"value": items, "nextLink": more}


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    vault: KeyVault

    def do_GET(self) -> None:
        place = urlsplit(self.path)
        headers = {}
        if self.headers.get("Authorization") != f"Bearer {TOKEN}":
            status, body = 401, {"error": {"code": "Unauthorized"}}
            resource = self.vault.address.replace("127.0.0.1", "0.0.1")  # the client wants the domain above the vault's
            headers["WWW-Authenticate"] = f'Bearer authorization="https://login.invalid/tenant", resource="{resource}"'
        elif self.vault.busy:
            self.vault.busy -= 1
            status, body, headers["Retry-After"] = 429, {"error": {"code": "Throttled"}}, "0"
        else:
            status, body = self.vault.answer(place.path, int(parse_qs(place.query).get("$skiptoken", ["0"])[0]))
        encoded = json.dumps(body).encode()
        self.send_response(status)
        for name, value in {"Content-Type": "application/json", "Content-Length": str(len(encoded)), **headers}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(encoded)

    def log_message(self, format: str, *args: object) -> None:  # noqa: A002  (the base's name)
        pass


@contextlib.contextmanager
def key_vault(folder: Path) -> Iterator[KeyVault]:
    """Run a server without secrets. folder: holds its certificate."""
    create_ca(folder, "key-vault")
    files = issue_node(folder, "key-vault", ["localhost"], [LOOPBACK], 30)
    server = ThreadingHTTPServer((LOOPBACK, 0), type("Handler", (_Handler,), {}))
    server.daemon_threads = True
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(files.cert_file, files.key_file)
    server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
    vault = KeyVault(f"https://{LOOPBACK}:{server.server_address[1]}", folder / "ca.crt")
    server.RequestHandlerClass.vault = vault  # type: ignore[attr-defined]
    threading.Thread(target=server.serve_forever, daemon=True).start()
    try:
        yield vault
    finally:
        server.shutdown()
        server.server_close()

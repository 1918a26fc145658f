"""A minimal client of Vault's HTTP API: one HTTP/1.1 connection, and no retries."""

import http.client
import json
import select
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from holdfast.common.tls import client_context
from holdfast.proto.errors import NotFound

TIMEOUT_S = 30.0


class HttpError(Exception):
    """A response with an error status. body: its JSON object, or an empty one."""

    def __init__(self, status: int, payload: bytes = b"") -> None:
        super().__init__(f"HTTP status {status}")
        self.status = status
        self.body: dict[str, Any] = json.loads(payload) if payload.startswith(b"{") else {}


class VaultConnection:
    """A keep-alive connection. Like urllib3, it reconnects if it finds the connection closed before a request.

    ca_file: None for plain HTTP.
    """

    def __init__(self, address: str, ca_file: Path | None, timeout_s: float = TIMEOUT_S) -> None:
        self._http = (
            http.client.HTTPConnection(address, timeout=timeout_s)
            if ca_file is None
            else http.client.HTTPSConnection(address, timeout=timeout_s, context=client_context(cafile=str(ca_file)))
        )

    def request(self, path: str, token: str, body: Mapping[str, Any] | None = None) -> dict[str, Any]:
        """Send a request and return its response. Raises as `send` and `receive`."""
        if self._http.sock is not None and select.select([self._http.sock], [], [], 0)[0]:
            self.close()
        self.send(path, token, body)
        return self.receive()

    def send(self, path: str, token: str, body: Mapping[str, Any] | None = None) -> None:
        """Send a GET, or a POST if there is a body. Raises OSError."""
        method, payload = ("GET", None) if body is None else ("POST", json.dumps(body).encode())
        try:
            self._http.request(method, f"/v1/{path}", payload, {"X-Vault-Token": token} if token else {})
        except OSError:
            self.close()
            raise

    def receive(self) -> dict[str, Any]:
        """Return the response to the last request. Raises NotFound, HttpError, OSError and HTTPException."""
        try:
            with self._http.getresponse() as response:
                payload = response.read()
        except OSError, http.client.HTTPException:
            self.close()
            raise
        if response.status == http.HTTPStatus.NOT_FOUND:
            raise NotFound("nothing exists at this path")
        if response.status >= http.HTTPStatus.MULTIPLE_CHOICES:
            raise HttpError(response.status, payload)
        return dict(json.loads(payload or b"{}"))

    def close(self) -> None:
        """Close the connection. The next request opens another."""
        self._http.close()

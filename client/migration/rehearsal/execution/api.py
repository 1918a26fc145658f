"""Sends requests through Vault's HTTP API, as applications do. Some defaults differ from those of gRPC."""

import json
import ssl
from collections.abc import Mapping
from typing import Any
from urllib.parse import quote

from holdfast.common import http, json_codec
from holdfast.proto.errors import Unavailable

_LIMITS = http.Limits(120.0, 256 * 1024 * 1024, 120.0)


class Rejected(Exception):
    """The node responded with an error."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(message or f"HTTP status {status}")
        self.status = status


class Api:
    """One connection. Unlike `JsonApi`, it never repeats a request, and keeps the message of an error."""

    def __init__(self, url: str, token: str, tls: ssl.SSLContext | None) -> None:
        self._connection = http.Connection(url, tls=tls)
        self._token = token

    def close(self) -> None:
        """Close the connection."""
        self._connection.close()

    def send(self, method: str, path: str, data: Mapping[str, Any] | None = None, token: str | None = None) -> Any:
        """Return the JSON of a response. token: replaces the root token. Raises Rejected and Unavailable."""
        headers = {"X-Vault-Token": self._token if token is None else token}
        if method == "PATCH":
            headers["Content-Type"] = "application/merge-patch+json"
        body = None if data is None else json.dumps(data).encode()
        try:
            response = self._connection.request(
                method, f"/v1/{quote(path)}", limits=_LIMITS, body=body, headers=headers
            )
        except http.HttpError as error:
            raise Unavailable(f"it did not respond: {error}") from None
        document = json_codec.loads(response.body) if response.body.startswith(b"{") else {}
        if response.status not in (200, 204):
            raise Rejected(response.status, "; ".join(document.get("errors") or ()))
        return document

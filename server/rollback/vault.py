"""The HTTP API of the target, which is Vault or OpenBao. Its responses are never logged."""

import asyncio
import json
import shutil
import ssl
from collections.abc import Callable, Mapping
from functools import partial
from typing import IO, Any
from urllib.parse import quote, urlencode

from holdfast.common import http, json_codec
from holdfast.common.migration.versions import Version
from holdfast.proto.errors import Unavailable

_LIMITS = http.Limits(total_s=300, bytes_max=256 * 1024 * 1024)
_DOWNLOAD_LIMITS = http.Limits(total_s=3600, bytes_max=1024 * 1024)
_RATE_LIMITED = 429
_UNAVAILABLE = frozenset({412, _RATE_LIMITED, 472, 473, 502, 503, 504})
_RATE_LIMIT_ATTEMPTS = 60


class Rejected(Exception):
    """Vault did not accept a request. The message quotes Vault only if the request had no secret."""

    def __init__(self, status: int, reason: str) -> None:
        super().__init__(f"Vault returned status {status}" + (f" ({reason})" if reason else ""))
        self.status = status


class Vault:
    """A client that follows no redirect, because it sends a root token. Paths begin with their namespace."""

    def __init__(self, address: str, token: str, tls: ssl.SSLContext | None) -> None:
        self.address = address.rstrip("/")
        self._headers = {"X-Vault-Token": token, "X-Vault-Request": "true", "User-Agent": "holdfast-rollback"}
        self._tls = tls
        self._connections: list[http.Connection] = []
        self._idle: list[http.Connection] = []

    def close(self) -> None:
        """Close the connections."""
        for connection in self._connections:
            connection.close()

    async def read(self, path: str, **query: object) -> dict[str, Any] | None:
        """Return the data at a path, or None if there is none. Raises Rejected and Unavailable."""
        try:
            data: dict[str, Any] | None = (await self.send("GET", path, query=query)).get("data")
        except Rejected as error:
            if error.status != 404:
                raise
            return None
        return data

    async def names(self, path: str) -> list[str]:
        """List the keys below a path."""
        return list((await self.read(path, list="true") or {}).get("keys") or ())

    async def status(self) -> dict[str, Any]:
        """Return the seal status, which has the version, the cluster ID and the type of storage."""
        return await self.send("GET", "sys/seal-status")

    async def version(self) -> Version:
        """Return the product and its version."""
        return Version.from_health(await self.send("GET", "sys/health", query={"standbyok": "true"}))

    async def download(self, path: str, output: IO[bytes]) -> None:
        """Write the body of a response to a file as it arrives. Raises Rejected and Unavailable."""
        response = await self._request("GET", f"/v1/{path}", consume=lambda body: shutil.copyfileobj(body, output))
        if response.status != 200:
            raise Rejected(response.status, "")

    async def query_ocsp(self, mount_path: str, request: bytes) -> bytes:
        """Return the response of a PKI mount's OCSP responder. Raises Unavailable."""
        target = f"/v1/{quote(mount_path)}ocsp"
        return (await self._request("POST", target, request, content_type="application/ocsp-request")).body

    async def has_raw_storage(self) -> bool:
        """Return whether `sys/raw` is enabled."""
        try:
            return bool(await self.names("sys/raw/core"))
        except Rejected:
            return False

    async def parameters(self, path: str) -> frozenset[str]:
        """Return the parameters that Vault declares for a write to a path."""
        document = (await self.send("GET", path, query={"help": 1})).get("openapi") or {}
        schemas = document.get("components", {}).get("schemas", {})
        requests = [schema for name, schema in schemas.items() if name.endswith("Request")]
        for item in document.get("paths", {}).values():  # before Vault 1.11, the schemas are inline
            content = item.get("post", {}).get("requestBody", {}).get("content", {})
            requests += [body["schema"] for body in content.values()]
        return frozenset(name for schema in requests for name in schema.get("properties", ()))

    async def send(
        self,
        method: str,
        path: str,
        data: Mapping[str, Any] | None = None,
        *,
        query: Mapping[str, object] | None = None,
        secret: bool = False,
    ) -> dict[str, Any]:
        """Return the JSON of a response. Raises Rejected, or Unavailable if the request's outcome is unknown."""
        target = f"/v1/{quote(path)}" + (f"?{urlencode(query)}" if query else "")
        body = None if data is None else json_codec.dumps(data).encode()
        response = await self._request(method, target, body)
        try:
            content = json.loads(response.body or b"{}") or {}  # recovery mode answers "null"
        except ValueError:
            content = None
        if not isinstance(content, dict):
            raise Unavailable(f"{self.address} did not return JSON (status {response.status}): use Vault's address")
        if response.status >= 400:
            reason = "" if secret else " ".join(" ".join(map(str, content.get("errors") or ())).split())
            raise Rejected(response.status, reason[:500])
        return content

    async def _request(
        self,
        method: str,
        target: str,
        body: bytes | None = None,
        *,
        content_type: str = "application/json",
        consume: Callable[[IO[bytes]], None] | None = None,
    ) -> http.Response:
        headers = self._headers | {"Content-Type": content_type}
        limits = _DOWNLOAD_LIMITS if consume else _LIMITS
        exchange = partial(self._exchange, method, target, limits=limits, body=body, headers=headers, consume=consume)
        attempts = 1
        while (response := await exchange()).status == _RATE_LIMITED:
            if (attempts := attempts + 1) > _RATE_LIMIT_ATTEMPTS:
                break
            await asyncio.sleep(1)
        if response.status in _UNAVAILABLE or 300 <= response.status < 400:
            raise Unavailable(
                f"{self.address} returned status {response.status}: use the address of Vault's active, unsealed node"
            )
        return response

    async def _exchange(self, method: str, target: str, **options: Any) -> http.Response:
        try:
            if not self._idle:
                self._connections.append(http.Connection(self.address, tls=self._tls))
            connection = self._idle.pop() if self._idle else self._connections[-1]
            response = await asyncio.to_thread(connection.request, method, target, **options)
        except http.HttpError as error:
            raise Unavailable(f"no response from Vault at {self.address}: {error}") from None
        self._idle.append(connection)
        return response

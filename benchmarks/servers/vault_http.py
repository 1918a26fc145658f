"""A running server that implements Vault's HTTP API."""

import json
import ssl
import time
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from holdfast.benchmarks.servers.contract import ServerError, UnsupportedFeature
from holdfast.benchmarks.servers.fixtures import prepare
from holdfast.benchmarks.servers.http_calls import HttpCalls
from holdfast.benchmarks.wire.contract import Connection
from holdfast.benchmarks.wire.http1 import Http1Connection
from holdfast.benchmarks.wire.http2 import Http2Connection
from holdfast.benchmarks.wire.tls import context
from holdfast.client import ClientConfig

_TIMEOUT_S = 30.0


class VaultHttp:
    def __init__(
        self, name: str, url: str, token: str, ca_file: Path | None, pids: Sequence[int], *, http1: bool = False
    ) -> None:
        """Prepare the server.

        url: the address of the active node.
        token: must be allowed to create policies, mounts, auth methods and tokens.
        """
        parts = urllib.parse.urlsplit(url)
        if parts.scheme not in ("http", "https") or not parts.hostname:
            raise ServerError(f"{name} needs an address such as https://127.0.0.1:8200")
        if parts.scheme == "http" and not http1:
            raise ServerError(f"{name} is contacted without TLS, which requires HTTP/1.1: use vault-http1")
        self.name = name
        self._address = f"{parts.hostname}:{parts.port or 8200}"
        self._http1 = http1
        self._pids = pids
        self._tls = context(ca_file, "http/1.1" if http1 else "h2") if parts.scheme == "https" else None
        admin = _Paths(f"{parts.scheme}://{parts.netloc}", token, ca_file)
        admin.mount_kv()
        self.calls = HttpCalls(prepare(admin))

    def pids(self) -> Sequence[int]:
        return self._pids

    def connect(self, count: int, concurrency: int) -> list[Connection]:
        if self._http1 or self._tls is None:
            return [Http1Connection(self._address, self._tls) for _ in range(max(count, concurrency))]
        return [Http2Connection(self._address, self._tls) for _ in range(count)]

    def connect_everywhere(self, count: int) -> list[Connection]:
        raise UnsupportedFeature(f"other node to open {count} connections to: its standby nodes pass requests on")

    def sdk(self) -> ClientConfig:
        raise UnsupportedFeature("Holdfast Python SDK")

    def close(self) -> None:
        """Leave the server running."""


class _Paths:
    def __init__(self, url: str, token: str, ca_file: Path | None) -> None:
        self._url, self._token = url, token
        trust = ssl.create_default_context(cafile=str(ca_file) if ca_file else None)
        handlers = (urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=trust))
        self._opener = urllib.request.build_opener(*handlers)

    def write(self, path: str, data: dict[str, Any]) -> dict[str, Any]:
        return self._send("POST", path, json.dumps(data).encode())

    def read(self, path: str) -> dict[str, Any]:
        return self._send("GET", path, None)

    def mount_kv(self) -> None:
        """Mount KV version 2 at `secret/` unless that mount exists."""
        mounts = self.read("sys/mounts")
        if "secret/" in (mounts.get("data") or mounts):
            return
        self.write("sys/mounts/secret", {"type": "kv", "options": {"version": "2"}})
        deadline = time.monotonic() + _TIMEOUT_S
        while True:  # a new mount returns errors until its setup completes
            try:
                self.read("secret/config")
                return
            except ServerError:
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.1)

    def _send(self, method: str, path: str, body: bytes | None) -> dict[str, Any]:
        headers = {"X-Vault-Token": self._token, "Content-Type": "application/json"}
        request = urllib.request.Request(f"{self._url}/v1/{path}", body, headers, method=method)  # noqa: S310
        try:
            with self._opener.open(request, timeout=_TIMEOUT_S) as response:
                return dict(json.loads(response.read() or b"{}"))
        except urllib.error.HTTPError as error:
            error.close()
            raise ServerError(f"{method} /v1/{path} returned HTTP status {error.code}") from None
        except (OSError, ValueError) as error:
            raise ServerError(f"{method} /v1/{path} failed: {error}") from None

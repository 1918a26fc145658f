"""Sends the requests of a test of Vault's HTTP API through the SDK, and so through gRPC."""

import json
from collections.abc import Mapping
from typing import Any
from urllib.parse import parse_qsl

import requests
from support.processes.running import Running
from support.vault.vault_snapshots import Api

from holdfast.client import errors
from holdfast.client.results import LogicalResponse

_OPERATIONS = {"GET": "read", "LIST": "list", "POST": "write", "PATCH": "patch", "DELETE": "delete"}
_VAULT_STATUS = {401: 403, 409: 400, 412: 400, 501: 405}


class GrpcApi(Api):
    """Presents each result with the status and the envelope that it has on Vault's API with Vault mode off."""

    def __init__(self, running: Running) -> None:
        super().__init__(f"https://{running.cluster.nodes[0].api_address}", running.token, running.cluster.ca_file)
        self.client = running.client()
        self._running = running

    def close(self) -> None:
        self.client.close()
        super().close()

    def request(
        self,
        method: str,
        path: str,
        body: Any = None,
        *,
        token: str | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> requests.Response:
        assert headers is None, "gRPC has no HTTP headers"
        path, _, query = path.partition("?")
        parameters = dict(parse_qsl(query)) or body
        try:
            if token is None:
                return _present(getattr(self.client.logical, _OPERATIONS[method])(path, parameters))
            with self._running.client(token=token) as client:
                return _present(getattr(client.logical, _OPERATIONS[method])(path, parameters))
        except errors.HoldfastError as error:
            return _response(_VAULT_STATUS.get(error.http_status, error.http_status), {"errors": [error.message]})


def _present(result: LogicalResponse) -> requests.Response:
    if result.data is None and result.auth is None and not result.warnings:
        return _response(204, None)
    if result.data is not None and result.data.keys() == {"content_type", "body"}:
        return _response(200, json.loads(result.data["body"]))
    envelope = {"data": result.data, "auth": result.auth, "warnings": result.warnings}
    return _response(200, (result.data or {}) | envelope | {"lease_duration": result.lease_duration_s})


def _response(status: int, body: Any) -> requests.Response:
    response = requests.Response()
    response.status_code = status
    response._content = b"" if body is None else json.dumps(body).encode()
    return response
